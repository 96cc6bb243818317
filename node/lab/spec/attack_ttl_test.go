package spec

import "testing"

const shortTTL = ttl / 10

// In these attacks, the request of x has its own TTL.
var ownTTLAttacks = []attack{
	{"R72: a grant times out only after a silence of its own TTL", 3, twoHolders, func(c *model) {
		holdBriefly(c)
		c.TimeOut(c.evidence[x][1].Grant)
		c.acquire(y, 1, 2)
	}},
	{"R72: a grant is valid for its own TTL from the echo that has extended it", 3, twoHolders, func(c *model) {
		overtakeGrant(c)
		c.begin(x, c.shortLease(x, 0, 1))
	}},
	{"R72: a grant that has expired is not extended", 3, twoHolders, func(c *model) {
		overtakeGrant(c)
		c.extend(x, 1)
		c.begin(x, c.shortLease(x, 0, 1))
	}},
	{"R72: only a reply of the same process extends a grant", 3, twoHolders, func(c *model) {
		c.ownTTL[x] = shortTTL
		c.give(x, VoteTree, 1)
		c.Wait(shortTTL - 1)
		c.give(x, VoteTree, 0)
		c.Extend(c.evidence[x][1].Grant, c.evidence[x][0].Renewal)
		c.Wait(1)
		c.TimeOut(c.evidence[x][1].Grant)
		c.acquire(y, 1, 2)
		c.begin(x, c.shortLease(x, 0, 1))
	}},
	{"R72: a grant that has timed out is not repeated", 3, twoHolders, func(c *model) {
		c.ownTTL[x] = shortTTL
		c.give(x, VoteTree, 1)
		c.Wait(shortTTL)
		c.TimeOut(c.evidence[x][1].Grant)
		c.give(x, VoteTree, 0)
		c.answer(x, VoteTree, 1)
		c.Give(c.evidence[x][1].Grant)
		c.begin(x, c.shortLease(x, 0, 1))
		c.acquire(y, 1, 2)
	}},
}

// In these attacks, member 1 restarts while its grants and votes are valid.
var restartAttacks = []attack{
	{"R13: during its startup wait, a member grants only what was reclaimed from it", 3, twoHolders, func(c *model) {
		c.acquire(x, 0, 1)
		c.Start(Process{1, 2}, c.now)
		c.acquireWithoutVotes(y, 1, 2)
	}},
	{"R13: a requester reclaims only a grant that is still valid", 3, twoHolders, func(c *model) {
		c.give(y, VoteTree, 1)
		c.Wait(ttl)
		c.EndSession(c.link(1, y), 1)
		c.acquire(x, 0, 1)
		c.Start(Process{1, 2}, c.now)
		c.reclaim(y, Process{1, 2})
		c.acquireWithoutVotes(y, 1, 2)
	}},
	{"R13: a requester reclaims a grant only from a process that has started", 3, twoHolders, func(c *model) {
		c.give(y, VoteTree, 1)
		c.reclaim(y, Process{1, 2})
		c.Wait(ttl)
		c.EndSession(c.link(1, y), 1)
		c.acquire(x, 0, 1)
		c.Start(Process{1, 2}, c.now)
		c.acquireWithoutVotes(y, 1, 2)
	}},
	{"R47: only a member's current process grants", 3, twoHolders, func(c *model) {
		early := Grant{Link{Process{1, 2}, y.Requester}, Exclusive, 0, 1, 1, 0}
		c.Give(early)
		c.acquire(x, 0, 1)
		c.Start(early.From, c.now)
		c.evidence[y][1] = Support{Grant: early}
		c.answer(y, NoVote, 1)
		c.give(y, NoVote, 2)
		c.begin(y, c.leaseOn(y, of(1, 2), of(1, 2)))
	}},
	{"R13: a requester reclaims only a vote for the majority that is still valid", 7, twoHolders, func(c *model) {
		holdBeforeTheRestart(c)
		c.ReclaimVote(Process{2, 2}, c.leaseOn(x, 0, 0))
		c.acquireByMajority(y, VoteMajority, 2, 4, 5, 6)
	}},
	{"R13: a requester reclaims a vote only from a process that has started", 7, twoHolders, func(c *model) {
		c.answer(y, VoteMajority, 2)
		c.ReclaimVote(Process{2, 2}, c.leaseOn(y, 0, 0))
		c.Wait(ttl)
		holdBeforeTheRestart(c)
		c.acquireByMajority(y, VoteMajority, 2, 4, 5, 6)
	}},
	{"R13: during its startup wait, a member casts only a vote that was reclaimed from it", 7, twoHolders, func(c *model) {
		c.acquireByMajority(y, VoteMajority, 2, 4, 5, 6)
		c.Start(Process{2, 2}, c.now)
		c.give(x, VoteTree, 0, 1, 3)
		c.answer(x, VoteTree, 2)
		c.begin(x, c.leaseOn(x, of(0, 1, 3), of(0, 1, 2, 3)))
	}},
	{"R13: a member renews under no later version during its startup wait", 5, twoHolders, func(c *model) {
		c.give(y, VoteTree, 0)
		holdByVote(c)
		c.choose(of(0, 1, 2, 3), c.promise(0, 1, 2))
		c.Start(Process{0, 2}, c.now)
		c.under = 0
		c.reclaim(y, Process{0, 2})
		c.under = 1
		c.name(0, 1, 2)
		c.acquireWithoutVotes(y, 0, 1, 2)
	}},
}

// holdBeforeTheRestart lets x hold the lock with the vote of member 2, which then restarts. The
// successor may grant to y, because y has reclaimed the grant of the predecessor.
func holdBeforeTheRestart(c *model) {
	c.give(y, VoteTree, 2)
	c.give(x, VoteTree, 0, 1, 3)
	c.answer(x, VoteTree, 2)
	c.begin(x, c.leaseOn(x, of(0, 1, 3), of(0, 1, 2, 3)))
	c.Start(Process{2, 2}, c.now)
	c.reclaim(y, Process{2, 2})
}

// shortLease returns a lease on the grants of the members that lasts for half of shortTTL.
func (c *model) shortLease(r Owner, members ...Member) Lease {
	l := c.leaseOn(r, of(members...), of(members...))
	l.Deadline = c.now + shortTTL/2
	return l
}

// extend extends the requester's grants with the latest replies of the members.
func (c *model) extend(r Owner, members ...Member) {
	for _, m := range members {
		c.Extend(c.evidence[r][m].Grant, c.evidence[r][m].Renewal)
	}
}

// reclaim asks a process for the grant that the requester has from the same member.
func (c *model) reclaim(r Owner, p Process) { c.Reclaim(p, r, c.leaseOn(r, 0, 0)) }

// acquireWithoutVotes is like acquire, for members that may not vote.
func (c *model) acquireWithoutVotes(r Owner, members ...Member) {
	c.give(r, NoVote, members...)
	c.begin(r, c.leaseOn(r, of(members...), of(members...)))
}

// holdBriefly lets x hold the lock with its own TTL.
func holdBriefly(c *model) {
	c.ownTTL[x] = shortTTL
	c.give(x, VoteTree, 0, 1)
	c.begin(x, c.shortLease(x, 0, 1))
}

// overtakeGrant delays the grant of member 1 to x until it has timed out and y holds the lock. A
// later reply of the same session reaches x first.
func overtakeGrant(c *model) {
	c.ownTTL[x] = shortTTL
	c.give(x, VoteTree, 1)
	c.Wait(shortTTL)
	c.TimeOut(c.evidence[x][1].Grant)
	c.acquire(y, 1, 2)
	c.answer(x, VoteTree, 1)
	c.give(x, VoteTree, 0)
}

func TestLeaseWithItsOwnTTLIsRenewedAndTimesOut(t *testing.T) {
	c := newModel(t, 3)
	holdBriefly(c)
	for range 8 {
		c.Wait(shortTTL / 4)
		c.answer(x, VoteTree, 0, 1)
		c.extend(x, 0, 1)
		c.Renew(x, c.shortLease(x, 0, 1))
	}
	c.Wait(shortTTL)
	c.TimeOut(c.evidence[x][1].Grant)
	c.acquire(y, 1, 2)
	if c.Err() != nil || c.outcome() != safe {
		t.Errorf("the run ends with %s and the error %v", c.outcome(), c.Err())
	}
}

func TestLeaseOutlastsTwoRestartsInARow(t *testing.T) {
	c := newModel(t, 3)
	c.acquire(x, 0, 1)
	for _, p := range []Process{{1, 2}, {1, 3}} {
		c.Wait(voteTTL / 2)
		c.Start(p, c.now)
		c.reclaim(x, p)
		c.give(x, NoVote, 1)
		c.answer(x, VoteTree, 0)
		c.Renew(x, c.leaseOn(x, of(0, 1), of(0, 1)))
	}
	if c.Err() != nil || !c.Holds(x) {
		t.Errorf("the run ends with the error %v; x holds: %v", c.Err(), c.Holds(x))
	}
}

func TestVoteForTheMajorityLastsAsLongAsAGrant(t *testing.T) {
	c := newModel(t, 5)
	c.give(x, VoteMajority, 0, 1, 2)
	l := c.leaseOn(x, 0, of(0, 1, 2))
	l.Deadline = c.now + ttl
	if c.begin(x, l); c.Err() != nil {
		t.Fatal(c.Err())
	}
	c.Wait(ttl - 1)
	if c.answer(y, VoteTree, 0); c.Err() == nil {
		t.Error("a member may vote for the tree while its vote for the majority is valid")
	}
}
