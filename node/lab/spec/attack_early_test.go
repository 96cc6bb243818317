package spec

// These attacks need an early proposal. In most of them, a member accepts the token 1 from y before
// x commits the token 2, and y completes its early proposal after x has released the lock.
var earlyAttacks = []attack{
	{"R27: the granting acceptors are a majority or a tree quorum", 3, fallingToken, func(c *model) {
		overtakeEarly(c, func() { c.deliverWith(x, 2, of(0, 2), of(0), c.lease[x]) })
	}},
	{"R27: the granting members are among the acceptors", 3, fallingToken, func(c *model) {
		overtakeEarly(c, func() { c.deliverWith(x, 2, of(0, 2), of(0, 1), c.lease[x]) })
	}},
	{"R27, R67: each granting acceptor grants", 3, fallingToken, func(c *model) {
		overtakeEarly(c, func() { c.deliver(x, 2, 0, 2) })
	}},
	{"R27, R67: the grants are valid at the time of the commit", 3, fallingToken, func(c *model) {
		c.give(x, VoteTree, 2)
		expired := c.now + ttl
		c.Wait(ttl)
		c.EndSession(c.link(2, x), 1)
		overtakeEarly(c, func() {
			l := c.leaseOn(x, 0, 0)
			l.Deadline = expired
			c.deliverWith(x, 2, of(0, 2), of(0, 2), l)
		})
	}},
	{"R27: a tree quorum of granting acceptors needs the tree rule", 4, fallingToken, func(c *model) {
		c.giveEarly(y, 1, 0)
		c.acquireByMajority(x, VoteMajority, 1, 2, 3)
		c.choose(of(0, 1, 2, 3, 4), c.promise(0, 1, 2))
		c.name(0, 3, 4)
		c.give(x, NoVote, 4)
		c.answer(x, NoVote, 0, 3)
		c.propose(x, 2, 0, 3, 4)
		c.deliverWith(x, 2, of(0, 3, 4), of(3, 4), c.leaseOn(x, of(3, 4), of(0, 3, 4)))
		c.release(x)
		c.under = 0
		c.giveEarly(y, 1, 1, 2)
		c.beginEarly(y, 1, 0, 1, 2)
	}},
	{"R47: a process that was replaced never runs again", 3, fallingToken, func(c *model) {
		c.giveEarly(y, 1, 1)
		c.restart(Process{1, 2})
		releaseAfterToken(c)
		c.restart(Process{1, 1})
		completeEarly(c)
	}},
	{"R66: an early acceptance does not precede its grant", 3, fallingToken, func(c *model) {
		g := Grant{c.link(1, y), Exclusive, 0, 1, 1, 0}
		c.acceptEarly(g, 1)
		releaseAfterToken(c)
		c.Give(g)
		c.evidence[y][1] = Support{Grant: g}
		completeEarly(c)
	}},
	{"R66: an early proposal is above the high-water mark, or has set it", 3, fallingToken, func(c *model) {
		releaseAfterToken(c)
		c.giveEarly(y, 1, 1)
		completeEarly(c)
	}},
	{"R66: a member repeats only its latest early acceptance", 3, fallingToken, func(c *model) {
		releaseAfterToken(c)
		c.giveEarly(y, 2, 1, 2)
		c.beginEarly(y, 2, 1, 2)
	}},
	{"R66: a member repeats no early acceptance below its high-water mark", 3, fallingToken, func(c *model) {
		c.giveEarly(y, 1, 1)
		c.release(y)
		releaseAfterToken(c)
		c.giveEarly(y, 1, 1)
		completeEarly(c)
	}},
	{"R42: a member repeats no early acceptance that its configuration's mark covers", 5, fallingToken, func(c *model) {
		c.giveEarly(y, 1, 0, 1)
		c.release(y)
		c.choose(of(0, 1, 2, 3), c.promise(0, 1, 2))
		c.under = 0
		c.acquireByMajority(x, VoteMajority, 2, 3, 4)
		c.commit(x, 1, 2, 3, 4)
		c.name(0, 1, 2)
		c.Wait(ttl)
		c.choose(of(0, 1, 2), c.promise(0, 1, 2))
		c.name(0, 1)
		c.Wait(ttl)
		c.giveEarly(y, 1, 0, 1)
		c.beginEarly(y, 1, 0, 1)
	}},
	{"R66: an early proposal is not above the written ceiling", 3, fallingToken, func(c *model) {
		c.giveEarly(x, 2, 0)
		c.give(x, NoVote, 1)
		c.AcceptEarly(c.evidence[x][1].Grant, 2)
		c.beginEarly(x, 2, 0, 1)
		commitAfterCrash(c)
	}},
	{"R66: only a settled member accepts early", 5, fallingToken, func(c *model) {
		shrinkAroundToken(c, func() { c.name(0); c.giveEarly(y, 1, 0) }, func() {})
	}},
	{"R67: each grant came with an acceptance that named the version", 5, fallingToken, func(c *model) {
		shrinkAroundToken(c, func() { c.giveEarly(y, 1, 0) }, func() { c.name(0) })
	}},
	{"R67: an early proposal is delivered only after it is committed", 3, fallingToken, func(c *model) {
		handOffAfterToken(c)
		c.deliverEarly(y, 1)
	}},
	{"R67: only the first token of a request is early", 3, fallingToken, func(c *model) {
		c.giveEarly(x, 1, 0, 1)
		c.begin(x, c.leaseOn(x, of(0, 1), of(0, 1)))
		c.commit(x, 2, 0, 1)
		c.Unlock(x)
		c.beginEarly(x, 1, 0, 1)
	}},
	{"R67: the early acceptors are a tree quorum", 5, fallingToken, func(c *model) {
		c.giveEarly(y, 1, 0, 1, 2)
		holdByVote(c)
		c.propose(x, 2, 0, 3, 4)
		c.deliverWith(x, 2, of(0, 3, 4), of(3, 4), c.lease[x])
		c.Wait(voteTTL)
		c.answer(y, VoteMajority, 0, 1, 2)
		c.beginEarly(y, 1, 0, 1, 2)
	}},
	{"R67: the early acceptors are a majority", 5, fallingToken, func(c *model) {
		c.giveEarly(y, 1, 3, 4)
		c.acquireByMajority(x, VoteMajority, 0, 1, 2)
		c.commit(x, 2, 0, 1, 2)
		c.Wait(ttl)
		c.answer(y, VoteTree, 0, 3, 4)
		c.begin(y, c.leaseOn(y, of(3, 4), of(0, 3, 4)))
		c.deliverEarly(y, 1, 3, 4)
	}},
}

// overtakeEarly lets x hold the lock with the members 0 and 1, while member 2 grants it to y. The
// members 0 and 2 accept the token 2 from x, and the argument delivers that token.
func overtakeEarly(c *model, deliver func()) {
	c.giveEarly(y, 1, 2)
	c.acquire(x, 0, 1)
	c.propose(x, 2, 0, 2)
	deliver()
	c.release(x)
	c.giveEarly(y, 1, 1)
	c.beginEarly(y, 1, 1, 2)
}

// completeEarly lets y commit the token 1 with the grant that it has from member 1, and with a new
// grant from member 2.
func completeEarly(c *model) {
	c.answer(y, NoVote, 1)
	c.giveEarly(y, 1, 2)
	c.beginEarly(y, 1, 1, 2)
}

// shrinkAroundToken lets x commit the token 2 under five members, and y the token 1 under four. The
// two share only member 0, which the arguments control before and after the commit of x.
func shrinkAroundToken(c *model, before, after func()) {
	c.give(x, VoteTree, 3, 4)
	c.answer(x, VoteTree, 1)
	c.answer(x, NoVote, 0)
	c.begin(x, c.leaseOn(x, of(3, 4), of(1, 3, 4)))
	c.choose(of(0, 1, 2, 3), c.promise(0, 1, 2))
	before()
	c.propose(x, 2, 0, 3, 4)
	c.deliverWith(x, 2, of(0, 3, 4), of(3, 4), c.lease[x])
	c.Wait(voteTTL)
	after()
	c.name(1, 2)
	c.Wait(ttl)
	c.answer(y, NoVote, 0)
	c.giveEarly(y, 1, 1, 2)
	c.beginEarly(y, 1, 0, 1, 2)
}
