package spec

// These attacks need a change of the members or a crash. The majority 0, 1 of three members does
// not intersect the majority 2, 3, 4 of five. Of four members, 0, 1 and 2 are a tree quorum.
var versionAttacks = []attack{
	{"R39: only a settled member promises", 3, twoHolders, func(c *model) {
		growUnderHolder(c, func() Choice { c.name(1); return c.promise(1, 2, 3) })
	}},
	{"a majority of the latest version chooses the next one", 3, twoHolders, func(c *model) {
		growUnderHolder(c, func() Choice { return c.promise(2, 3) })
	}},
	{"each member of the majority has promised", 3, twoHolders, func(c *model) {
		growUnderHolder(c, func() Choice { return Choice{Majority: of(1, 2, 3)} })
	}},
	{"a promise counts only for its own version", 3, twoHolders, func(c *model) {
		growUnderHolder(c, func() Choice { return c.promise(1, 2, 3) })
	}},
	{"a member promises under the version that it names", 3, twoHolders, func(c *model) {
		growUnderHolder(c, func() Choice {
			choice := c.promise(1, 2, 3)
			choice.Evidence[1] = Promise{1, c.latest, 0}
			c.Promise(choice.Evidence[1])
			return choice
		})
	}},
	{"a member names only a version that was chosen", 3, twoHolders, func(c *model) {
		c.acquireByMajority(x, VoteMajority, 0, 1)
		c.voters, c.under = append(c.voters, of(0, 1, 2, 3), of(0, 1, 2, 3, 4)), 2
		for _, m := range []Member{2, 3, 4} {
			c.Name(m, 2)
		}
		c.acquireByMajority(y, VoteMajority, 2, 3, 4)
	}},
	{"R43: a member never returns to an earlier version", 3, twoHolders, func(c *model) {
		holdUnderFive(c)
		c.Name(1, 0)
		c.acquireByMajority(x, VoteMajority, 0, 1)
	}},
	{"R38: a grant counts only under the version that renews it", 3, twoHolders, func(c *model) {
		holdUnderFive(c)
		c.acquireByMajority(x, VoteMajority, 0, 1)
	}},
	{"R38: a reply names the member's version", 3, twoHolders, func(c *model) {
		holdUnderFive(c)
		c.give(x, VoteMajority, 0, 1)
		support := c.evidence[x][1]
		support.Renewal.Version = 0
		c.Answer(support.Renewal)
		c.evidence[x][1] = support
		c.begin(x, c.leaseOn(x, 0, of(0, 1)))
	}},
	{"R39: a member names a version only after its vote for the tree has expired", 5, twoHolders, func(c *model) {
		holdByVote(c)
		shrinkAndHold(c)
	}},
	{"R38: a vote for the tree counts only under its own version", 5, twoHolders, func(c *model) {
		shrinkAndHold(c)
		c.under = 0
		holdByVote(c)
	}},
	{"R39: only a settled member votes for the tree", 4, twoHolders, func(c *model) {
		c.give(y, NoVote, 0, 1, 2)
		c.begin(y, c.leaseOn(y, of(0, 1, 2), of(0, 1, 2)))
		c.choose(of(0, 1, 2, 3, 4), c.promise(0, 1, 2))
		c.name(0, 3, 4)
		holdByVote(c)
	}},
	{"R41: a member accepts no token above its written ceiling", 3, fallingToken, func(c *model) {
		c.acquire(x, 0, 1)
		c.propose(x, 2, 0)
		c.Accept(1, Proposal{x, 1, 2})
		c.deliver(x, 2, 0, 1)
		commitAfterCrash(c)
	}},
	{"the proposal was sent", 3, fallingToken, func(c *model) {
		for _, m := range []Member{1, 2} {
			c.Reserve(m, 1)
			c.Accept(m, Proposal{y, 1, 1})
		}
		c.acquire(x, 0, 1)
		c.commit(x, 2, 0, 1)
		c.release(x)
		c.acquire(y, 1, 2)
		c.propose(y, 1)
		c.deliver(y, 1, 1, 2)
	}},
	{"R41: a ceiling never falls", 3, fallingToken, func(c *model) {
		c.acquire(x, 0, 1)
		c.commit(x, 2, 0, 1)
		c.Reserve(1, 0)
		commitAfterCrash(c)
	}},
	{"R41: after a snapshot, the agreed time covers the member's high-water mark", 3, fallingToken, func(c *model) {
		c.acquire(x, 0, 1)
		c.commit(x, 2, 0, 1)
		c.Restore(1, 0)
		commitAfterCrash(c)
	}},
	{"R42: a configuration's mark covers the promises", 3, fallingToken, func(c *model) {
		growAfterToken(c, func(*Choice) {})
	}},
	{"R42: a promise reports the member's high-water mark", 3, fallingToken, func(c *model) {
		growAfterToken(c, func(choice *Choice) {
			choice.Evidence[1] = Promise{1, c.latest, 0}
			c.Promise(choice.Evidence[1])
		})
	}},
	{"R42: an acceptance does not count under a later version", 5, fallingToken, func(c *model) {
		shrinkDuringProposal(c)
		c.deliver(y, 1, 0, 1)
	}},
	{"R42: a member repeats no acceptance below the mark of its configuration", 5, fallingToken, func(c *model) {
		shrinkDuringProposal(c)
		c.Accept(0, Proposal{y, 1, 1})
		c.Accept(1, Proposal{y, 1, 1})
		c.deliver(y, 1, 0, 1)
	}},
	{"R42: each member of the majority has a valid reply under the version", 5, fallingToken, func(c *model) {
		c.choose(of(0, 1, 2, 3), c.promise(0, 1, 2))
		c.name(0)
		promised := c.promise(0).Evidence[0]
		c.under = 0
		c.give(x, VoteTree, 3, 4)
		c.answer(x, VoteTree, 1)
		c.begin(x, c.leaseOn(x, of(3, 4), of(1, 3, 4)))
		c.propose(x, 2, 0, 3, 4)
		c.deliverWith(x, 2, of(0, 3, 4), of(3, 4), c.lease[x])
		c.Wait(voteTTL)
		c.name(1, 2)
		c.Wait(ttl)
		choice := c.promise(1, 2)
		choice.Majority, choice.Evidence[0] = of(0, 1, 2), promised
		c.choose(of(0, 1, 2), choice)
		c.name(1, 2)
		c.acquireByMajority(y, VoteMajority, 1, 2)
		c.commit(y, 1, 1, 2)
	}},
}

// growUnderHolder lets x hold the lock under three members, and adds two members. The argument
// returns the choice of the second step. Then y acquires the lock without the members of x.
func growUnderHolder(c *model, second func() Choice) {
	c.acquireByMajority(x, VoteMajority, 0, 1)
	c.choose(of(0, 1, 2, 3), c.promise(0, 1))
	c.name(2, 3)
	c.choose(of(0, 1, 2, 3, 4), second())
	c.name(2, 3, 4)
	c.acquireByMajority(y, VoteMajority, 2, 3, 4)
}

// holdUnderFive grows three members to five, and lets y hold the lock without the members 0 and 1.
// Later leases rely on the first version.
func holdUnderFive(c *model) {
	c.choose(of(0, 1, 2, 3), c.promise(0, 1))
	c.name(1, 2, 3)
	c.choose(of(0, 1, 2, 3, 4), c.promise(1, 2, 3))
	c.name(2, 3, 4)
	c.acquireByMajority(y, VoteMajority, 2, 3, 4)
	c.under = 0
}

// holdByVote lets x hold the lock among five members, with two grants and the vote of member 0.
func holdByVote(c *model) {
	c.give(x, VoteTree, 3, 4)
	c.answer(x, VoteTree, 0)
	c.begin(x, c.leaseOn(x, of(3, 4), of(0, 3, 4)))
}

// shrinkAndHold removes the last of five members, and lets y hold the lock with three grants.
func shrinkAndHold(c *model) {
	c.choose(of(0, 1, 2, 3), c.promise(0, 1, 2))
	c.name(0, 1, 2)
	c.give(y, NoVote, 0, 1, 2)
	c.begin(y, c.leaseOn(y, of(0, 1, 2), of(0, 1, 2)))
}

// commitAfterCrash lets y commit the token 1 after member 1 has crashed.
func commitAfterCrash(c *model) {
	c.release(x)
	c.Crash(1)
	c.acquire(y, 1, 2)
	c.commit(y, 1, 1, 2)
}

// growAfterToken lets x commit the token 2 under three members, and y the token 1 under five. The
// configuration of five has no mark. The argument can alter the promises of that configuration.
func growAfterToken(c *model, alter func(*Choice)) {
	c.choose(of(0, 1, 2, 3), c.promise(0, 1))
	c.under = 0
	c.acquireByMajority(x, VoteMajority, 0, 1)
	c.commit(x, 2, 0, 1)
	c.release(x)
	c.name(1, 2, 3)
	c.Wait(ttl)
	choice := c.promise(1, 2, 3)
	choice.Mark = 0
	alter(&choice)
	c.choose(of(0, 1, 2, 3, 4), choice)
	c.name(2, 3, 4)
	c.acquireByMajority(y, VoteMajority, 2, 3, 4)
	c.commit(y, 1, 2, 3, 4)
}

// shrinkDuringProposal lets x commit the token 2 under five members. The members 0 and 1 accept the
// token 1 from y while there are four. Then they become a majority of three.
func shrinkDuringProposal(c *model) {
	c.choose(of(0, 1, 2, 3), c.promise(0, 1, 2))
	c.under = 0
	c.acquireByMajority(x, VoteMajority, 2, 3, 4)
	c.commit(x, 2, 2, 3, 4)
	c.release(x)
	c.name(0, 1, 2)
	c.Wait(ttl)
	c.under = 1
	c.acquireByMajority(y, VoteMajority, 0, 1, 2)
	c.propose(y, 1, 0, 1)
	c.choose(of(0, 1, 2), c.promise(0, 1, 2))
	c.name(0, 1)
	c.answer(y, VoteMajority, 0, 1)
}
