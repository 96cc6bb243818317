package spec

// In these attacks, member 1 moves its grant from x to y.
var moveAttacks = []attack{
	{"R73: a lease counts a movable grant only if it began during the offer", 3, twoHolders, func(c *model) {
		c.offer(x, 1)
		moveFromWaiter(c)
		overlapAfterMove(c)
	}},
	{"R73: a grant that was moved is not offered again", 3, twoHolders, func(c *model) {
		c.offer(x, 1)
		moveFromWaiter(c)
		c.answer(x, VoteTree, 1)
		c.Offer(c.evidence[x][1].Grant)
		overlapAfterMove(c)
	}},
	{"R73: a grant that was moved is not repeated", 3, twoHolders, func(c *model) {
		c.offer(x, 1)
		moveFromWaiter(c)
		c.Fix(c.evidence[x][1].Grant)
		overlapAfterMove(c)
	}},
	{"R73: a member moves only a movable grant", 3, twoHolders, func(c *model) {
		c.give(x, VoteTree, 1)
		moveFromWaiter(c)
		overlapAfterMove(c)
	}},
	{"R73: a grant that was sent as not movable stays so", 3, twoHolders, func(c *model) {
		c.give(x, VoteTree, 1)
		c.Wait(voteTTL)
		c.acquire(y, 0, 2)
		claim := Claim{y, c.now}
		c.ClaimLock(y)
		c.release(y)
		c.give(x, VoteTree, 0)
		c.begin(x, c.leaseOn(x, of(0, 1), of(0, 1)))
		c.Offer(c.evidence[x][1].Grant)
		c.Move(c.evidence[x][1].Grant, claim)
		c.acquire(y, 1, 2)
	}},
	{"R73: only a holder claims the lock", 3, twoHolders, func(c *model) {
		holdBeyondOffer(c)
		c.ClaimLock(y)
		c.Move(c.evidence[x][1].Grant, Claim{y, c.now})
		c.acquire(y, 1, 2)
	}},
	{"R73: a member moves a grant only for the claim of a conflicting owner", 3, twoHolders, func(c *model) {
		holdBeyondOffer(c)
		c.ClaimLock(x)
		c.Move(c.evidence[x][1].Grant, Claim{x, c.now})
		c.acquire(y, 1, 2)
	}},
	{"R73: a member moves a grant only for a claim from after its offer", 3, twoHolders, func(c *model) {
		c.acquire(y, 0, 2)
		claim := Claim{y, c.now}
		c.ClaimLock(y)
		c.release(y)
		holdBeyondOffer(c)
		c.Move(c.evidence[x][1].Grant, claim)
		c.acquire(y, 1, 2)
	}},
}

// offer makes a member give a movable grant.
func (c *model) offer(r Owner, m Member) {
	c.answer(r, VoteTree, m)
	c.Offer(Grant{c.link(m, r), r.Share, c.session[c.link(m, r)], 1, c.number + 1, 0})
	c.give(r, VoteTree, m)
}

// moveFromWaiter lets y hold the lock after the offer to x, get the grant of member 1, and unlock.
func moveFromWaiter(c *model) {
	c.Wait(voteTTL)
	c.acquire(y, 0, 2)
	c.ClaimLock(y)
	c.Move(c.evidence[x][1].Grant, Claim{y, c.now})
	c.release(y)
}

// overlapAfterMove lets x begin a lease with the moved grant, and y with a new one.
func overlapAfterMove(c *model) {
	c.give(x, VoteTree, 0)
	c.begin(x, c.leaseOn(x, of(0, 1), of(0, 1)))
	c.acquire(y, 1, 2)
}

// holdBeyondOffer lets x begin a lease with a movable grant, and waits until the offer has ended.
func holdBeyondOffer(c *model) {
	c.offer(x, 1)
	c.give(x, VoteTree, 0)
	l := c.leaseOn(x, of(0, 1), of(0, 1))
	l.Deadline = c.now + ttl
	c.begin(x, l)
	c.Wait(voteTTL)
}
