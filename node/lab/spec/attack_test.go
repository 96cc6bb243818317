package spec

import (
	"slices"
	"testing"
)

// attack is a run that violates a theorem, and that only one condition or assumption prevents.
type attack struct {
	waived  string
	members int
	outcome string
	run     func(c *model)
}

// Of three members, any two are a tree quorum. Of five, the members 3 and 4 are a tree quorum that
// does not intersect the majority 0, 1, 2. Of seven, the members 0, 1 and 3 are a tree quorum.
var lockAttacks = []attack{
	{"R1: a member grants only after its exclusive grant has ended", 3, twoHolders, func(c *model) {
		c.acquire(x, 0, 1)
		c.acquire(y, 1, 2)
	}},
	{"a process is born after its predecessor's last reply", 3, twoHolders, func(c *model) {
		c.acquire(x, 0, 1)
		c.Start(Process{1, 2}, c.now-ttl)
		c.acquire(y, 1, 2)
	}},
	{"R8: a grant counts only for its own request", 3, twoHolders, func(c *model) {
		c.give(x, VoteTree, 0, 1)
		l := c.leaseOn(x, of(0, 1), of(0, 1))
		l.Request = 2
		c.begin(x, l)
		c.EndRequest(x, 1)
		c.acquire(y, 1, 2)
	}},
	{"R10: a session with a grant ends only after one TTL of silence", 3, twoHolders, func(c *model) {
		c.acquire(x, 0, 1)
		c.EndSession(c.link(1, x), 1)
		c.acquire(y, 1, 2)
	}},
	{"R10: a grant belongs to the current session", 3, twoHolders, func(c *model) {
		c.EndSession(c.link(1, x), 1)
		c.answer(x, VoteTree, 1)
		c.give(x, VoteTree, 0)
		c.EndSession(c.link(1, x), 2)
		c.evidence[x][1] = Support{Grant{c.link(1, x), Exclusive, 1, 1, 1, 0}, c.evidence[x][1].Renewal, Reply{}}
		c.Give(c.evidence[x][1].Grant)
		c.begin(x, c.leaseOn(x, of(0, 1), of(0, 1)))
		c.acquire(y, 1, 2)
	}},
	{"R10: a reply belongs to the current session", 3, twoHolders, func(c *model) {
		loseSession(c)
		reply := Reply{c.link(1, x), 0, c.now, VoteTree, 0}
		c.Answer(reply)
		c.evidence[x][1] = Support{c.evidence[x][1].Grant, reply, reply}
		c.begin(x, c.leaseOn(x, of(0, 1), of(0, 1)))
	}},
	{"R19, R34: a lease begins only with a quorum", 3, twoHolders, func(c *model) {
		c.acquire(x, 0, 1)
		c.begin(y, c.leaseOn(y, 0, 0))
	}},
	{"R11: a later session does not renew a grant", 3, twoHolders, func(c *model) {
		loseSession(c)
		c.answer(x, VoteTree, 1)
		c.begin(x, c.leaseOn(x, of(0, 1), of(0, 1)))
	}},
	{"R17: only the process that gave a grant renews it", 3, twoHolders, func(c *model) {
		loseSession(c)
		c.evidence[x][1] = Support{Grant: c.evidence[x][1].Grant, Renewal: c.evidence[x][0].Renewal}
		c.begin(x, c.leaseOn(x, of(0, 1), of(0, 1)))
	}},
	{"R11: a grant counts only for the member that gave it", 3, twoHolders, func(c *model) {
		c.give(x, VoteTree, 0)
		c.evidence[x][1] = c.evidence[x][0]
		c.begin(x, c.leaseOn(x, of(0, 1), of(0, 1)))
		c.acquire(y, 1, 2)
	}},
	{"R11: a vote counts only for the member that cast it", 5, twoHolders, func(c *model) {
		c.give(x, VoteTree, 3, 4)
		c.evidence[x][0] = c.evidence[x][3]
		c.begin(x, c.leaseOn(x, of(3, 4), of(0, 3, 4)))
		c.acquireByMajority(y, VoteMajority, 0, 1, 2)
	}},
	{"R12: a grant counts only for the requester that received it", 3, twoHolders, func(c *model) {
		c.acquire(x, 0, 1)
		c.begin(y, c.leaseOn(x, of(0, 1), of(0, 1)))
	}},
	{"R14: a member changes its vote only after the previous vote has expired", 5, twoHolders, func(c *model) {
		c.give(x, VoteTree, 3, 4)
		c.answer(x, VoteTree, 0)
		c.begin(x, c.leaseOn(x, of(3, 4), of(0, 3, 4)))
		c.acquireByMajority(y, VoteMajority, 0, 1, 2)
	}},
	{"R14: a vote counts only for its own kind of quorum", 5, twoHolders, func(c *model) {
		c.give(x, VoteTree, 3, 4)
		c.answer(x, VoteMajority, 0)
		c.begin(x, c.leaseOn(x, of(3, 4), of(0, 3, 4)))
		c.acquireByMajority(y, VoteMajority, 0, 1, 2)
	}},
	{"R14: a vote is valid for its TTL from the echo", 7, twoHolders, func(c *model) {
		c.give(x, VoteTree, 0, 1, 3)
		c.answer(x, VoteTree, 2)
		c.Wait(voteTTL)
		c.begin(x, c.leaseOn(x, of(0, 1, 3), of(0, 1, 2, 3)))
		c.acquireByMajority(y, VoteMajority, 2, 4, 5, 6)
	}},
	{"R17: a grant is valid for one TTL from the echo", 3, twoHolders, func(c *model) {
		c.give(x, VoteTree, 0, 1)
		c.Wait(ttl)
		c.EndSession(c.link(1, x), 1)
		c.acquire(y, 1, 2)
		c.begin(x, c.leaseOn(x, of(0, 1), of(0, 1)))
	}},
	{"R18: a grant that was returned never counts again", 3, twoHolders, func(c *model) {
		c.give(x, VoteTree, 0, 1)
		c.Yield(c.link(1, x).From, x, 1, c.number)
		c.acquire(y, 1, 2)
		c.begin(x, c.leaseOn(x, of(0, 1), of(0, 1)))
	}},
	{"R18: a holder does not yield", 3, twoHolders, func(c *model) {
		c.acquire(x, 0, 1)
		c.Yield(c.link(1, x).From, x, 1, c.number)
		c.acquire(y, 1, 2)
	}},
	{"R19, R34: a lease is renewed only with a quorum", 3, twoHolders, func(c *model) {
		c.acquire(x, 0, 1)
		c.Renew(x, Lease{Request: 1, Deadline: c.now + 2*ttl})
		c.Wait(ttl)
		c.EndSession(c.link(1, x), 1)
		c.acquire(y, 1, 2)
	}},
	{"R19: the granting members are a tree quorum", 3, twoHolders, holdBySingleGrant},
	{"assumeTreeQuorumsIntersect", 3, twoHolders, func(c *model) {
		if c.waived == "assumeTreeQuorumsIntersect" {
			c.IsTreeQuorum = func(_ Version, q Quorum) bool { return q != 0 }
		}
		holdBySingleGrant(c)
	}},
	{"R19: each member of the tree quorum grants", 3, twoHolders, func(c *model) {
		c.acquire(x, 0, 1)
		c.answer(y, VoteTree, 1, 2)
		c.begin(y, c.leaseOn(y, of(1, 2), of(1, 2)))
	}},
	{"R19: a majority grants or votes for the tree", 5, twoHolders, func(c *model) {
		c.acquire(x, 3, 4)
		c.acquireByMajority(y, VoteMajority, 0, 1, 2)
	}},
	{"R25: the callers of one requester take turns", 3, twoHolders, func(c *model) {
		c.acquire(x, 0, 1)
		c.begin(x, c.leaseOn(x, of(0, 1), of(0, 1)))
	}},
	{"R34: each member of the majority grants", 3, twoHolders, func(c *model) {
		c.acquireByMajority(x, VoteMajority, 0, 1)
		c.answer(y, VoteMajority, 1, 2)
		c.begin(y, c.leaseOn(y, 0, of(1, 2)))
	}},
	{"R34: each member of the majority votes for the majority", 5, twoHolders, func(c *model) {
		c.give(x, VoteTree, 3, 4)
		c.answer(x, VoteTree, 0)
		c.begin(x, c.leaseOn(x, of(3, 4), of(0, 3, 4)))
		c.acquireByMajority(y, VoteTree, 0, 1, 2)
	}},
	{"R54: a request does not end before its lease", 3, twoHolders, func(c *model) {
		c.acquire(x, 0, 1)
		c.EndRequest(x, 1)
		c.acquire(y, 1, 2)
	}},
	{"R20: a lease is not renewed after its deadline", 3, fallingToken, func(c *model) {
		c.acquire(x, 0, 1)
		c.propose(x, 1, 0, 1)
		c.Wait(ttl)
		c.EndSession(c.link(1, x), 1)
		c.acquire(y, 1, 2)
		c.commit(y, 2, 1, 2)
		c.release(y)
		c.give(x, VoteTree, 1, 2)
		c.Renew(x, c.leaseOn(x, of(1, 2), of(1, 2)))
		c.answer(x, VoteTree, 0)
		c.deliver(x, 1, 0, 1)
	}},
	{"the grant was sent", 3, twoHolders, func(c *model) {
		c.give(x, VoteTree, 0)
		c.evidence[x][1] = Support{Grant: Grant{c.link(1, x), Exclusive, 0, 1, 1, 0}}
		c.answer(x, VoteTree, 1)
		c.begin(x, c.leaseOn(x, of(0, 1), of(0, 1)))
		c.acquire(y, 1, 2)
	}},
	{"the renewal was sent", 3, twoHolders, func(c *model) {
		c.give(x, VoteTree, 0, 1)
		c.Wait(ttl)
		c.EndSession(c.link(1, x), 1)
		c.acquire(y, 1, 2)
		c.answer(x, VoteTree, 0)
		forged := c.evidence[x][1]
		forged.Renewal.Echo = c.now
		c.evidence[x][1] = forged
		c.begin(x, c.leaseOn(x, of(0, 1), of(0, 1)))
	}},
	{"the vote was sent", 5, twoHolders, func(c *model) {
		c.give(x, VoteTree, 3, 4)
		c.evidence[x][0] = Support{Voted: Reply{c.link(0, x), 0, c.now, VoteTree, 0}}
		c.begin(x, c.leaseOn(x, of(3, 4), of(0, 3, 4)))
		c.acquireByMajority(y, VoteMajority, 0, 1, 2)
	}},
	{"assumeVotesAreShorter", 5, twoHolders, func(c *model) {
		if c.waived == "assumeVotesAreShorter" {
			c.VoteTTL = 2 * ttl
		}
		c.Wait(ttl)
		c.answer(x, VoteTree, 0)
		c.Wait(ttl)
		c.Start(Process{0, 2}, c.now-ttl)
		c.give(x, VoteTree, 3, 4)
		c.begin(x, c.leaseOn(x, of(3, 4), of(0, 3, 4)))
		c.acquireByMajority(y, VoteMajority, 0, 1, 2)
	}},
	{"R20: only a holder commits a token", 3, fallingToken, func(c *model) {
		overtakeProposal(c)
		c.give(x, VoteTree, 0, 1)
		c.deliver(x, 1, 0, 1)
	}},
	{"R27: a lease commits only its own latest proposal", 3, fallingToken, func(c *model) {
		overtakeProposal(c)
		c.acquire(x, 0, 1)
		c.deliver(x, 1, 0, 1)
	}},
	{"R27: a request never proposes the same token twice", 3, fallingToken, func(c *model) {
		overtakeProposal(c)
		c.acquire(x, 0, 1)
		c.propose(x, 1)
		c.deliver(x, 1, 0, 1)
	}},
	{"R27: a member accepts only tokens above its high-water mark", 3, fallingToken, func(c *model) {
		handOffAfterToken(c)
		c.commit(y, 1, 1, 2)
	}},
	{"R27: each member of the majority has accepted the token", 3, fallingToken, func(c *model) {
		handOffAfterToken(c)
		c.propose(y, 1, 2)
		c.deliver(y, 1, 1, 2)
	}},
	{"R27: the accepting members are a majority", 5, fallingToken, func(c *model) {
		c.acquireByMajority(y, VoteMajority, 0, 1, 2)
		c.commit(y, 2, 0, 1, 2)
		c.Wait(ttl)
		holdByVote(c)
		c.propose(x, 1, 3, 4)
		c.deliverWith(x, 1, of(3, 4), of(3, 4), c.lease[x])
	}},
}

// These attacks need a reader.
var shareAttacks = []attack{
	{"R1: a member grants exclusively only after its grants to readers have ended", 3, twoHolders, func(c *model) {
		c.acquire(readerX, 0, 1)
		c.acquire(y, 1, 2)
	}},
	{"R57: a grant counts only for its own share", 3, twoHolders, func(c *model) {
		c.acquire(readerY, 1, 2)
		c.give(readerX, VoteTree, 0, 1)
		c.begin(x, c.leaseOn(readerX, of(0, 1), of(0, 1)))
	}},
	{"R57: a reader commits no token", 3, fallingToken, func(c *model) {
		c.acquire(readerX, 0, 1)
		c.acquire(readerY, 1, 2)
		c.propose(readerX, 1, 0, 1)
		c.commit(readerY, 2, 1, 2)
		c.deliver(readerX, 1, 0, 1)
	}},
}

var attacks = slices.Concat(lockAttacks, shareAttacks, ownTTLAttacks, moveAttacks, restartAttacks, versionAttacks, earlyAttacks)

// loseSession lets the grant of member 1 to x end with its session. Then y acquires the lock, and x
// gets the grant of member 0.
func loseSession(c *model) {
	c.give(x, VoteTree, 1)
	c.Wait(ttl)
	c.EndSession(c.link(1, x), 1)
	c.acquire(y, 1, 2)
	c.give(x, VoteTree, 0)
}

// holdBySingleGrant lets y begin a lease beside that of x, with one grant and one further vote.
func holdBySingleGrant(c *model) {
	c.acquire(x, 0, 1)
	c.give(y, VoteTree, 2)
	c.answer(y, VoteTree, 1)
	c.begin(y, c.leaseOn(y, of(2), of(1, 2)))
}

// overtakeProposal lets a majority accept the token 1 from x. Before x learns that, y acquires the
// lock, commits the token 2 and releases the lock.
func overtakeProposal(c *model) {
	c.acquire(x, 0, 1)
	c.propose(x, 1, 0, 1)
	c.release(x)
	c.acquire(y, 1, 2)
	c.commit(y, 2, 1, 2)
	c.release(y)
}

// releaseAfterToken lets x commit the token 2 without member 2, and release the lock.
func releaseAfterToken(c *model) {
	c.acquire(x, 0, 1)
	c.commit(x, 2, 0, 1)
	c.release(x)
}

// handOffAfterToken gives the lock to y after releaseAfterToken.
func handOffAfterToken(c *model) {
	releaseAfterToken(c)
	c.acquire(y, 1, 2)
}

// The solver shows that the proof fails without a condition. These runs show that a theorem itself
// is false without it.
func TestAttacks(t *testing.T) {
	for _, a := range attacks {
		t.Run(a.waived, func(t *testing.T) {
			c := newModel(t, a.members)
			if a.run(c); c.Err() == nil {
				t.Error("the specification allows the attack")
			}
			c = newModel(t, a.members)
			c.waived = a.waived
			if a.run(c); c.Err() != nil {
				t.Fatalf("another condition prevents the attack: %v", c.Err())
			}
			if got := c.outcome(); got != a.outcome {
				t.Errorf("the attack ends with %s, want %s", got, a.outcome)
			}
		})
	}
}
