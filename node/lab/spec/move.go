package spec

// This file states how a member moves a grant from a waiter to a holder (R73). The owner of a moved
// grant is not notified, so it must be unable to count that grant:
//
//  1. A lease counts a movable grant only if the lease began before the grant's offer ended (Grants).
//  2. A member moves the grant only if a conflicting owner has held the lock since then (Move).
//  3. The two leases cannot have overlapped, so any lease of the grant's owner began too late.
//
// For this rule, a lease lasts for as long as its request holds the lock without a gap. That includes
// the turns of several local callers, and the time for which the lock is cached (R51).

// Claim is a holder's statement that it held the lock at a time.
type Claim struct {
	By Owner
	At Time
}

// moves is the state of movable grants.
type moves struct {
	movable   map[Grant]bool // Every message with this grant has called it movable.
	offerEnds map[Grant]Time // No lease that begins from this time on counts a movable grant.
	moved     map[Grant]bool
	began     map[Owner]Time // When the latest lease began.
	claims    map[Claim]bool // All claims that were ever sent.
}

// Offer precedes each step Give whose message calls the grant movable.
func (s *Lock) Offer(g Grant) {
	s.require("R73: a grant that was sent as not movable stays so", !s.grants[g] || s.movable[g])
	s.require("R73: a grant that was moved is not offered again", !s.moved[g])
	s.movable[g] = true
	s.offerEnds[g] = max(s.offerEnds[g], s.echoed[g.Link]+s.VoteTTL)
}

// Fix precedes each other step Give. A member also takes it when it learns that the owner holds the
// lock.
func (s *Lock) Fix(g Grant) {
	s.require("R73: a grant that was moved is not repeated", !s.moved[g])
	s.movable[g] = false
}

// ClaimLock sends a holder's Request.
func (s *Lock) ClaimLock(o Owner) {
	s.require("R73: only a holder claims the lock", s.Holds(o))
	s.claims[Claim{o, s.now}] = true
}

// Move ends a grant without its owner's consent.
func (s *Lock) Move(g Grant, c Claim) {
	rival := c.By != ownerOf(g) && conflict(c.By.Share, g.Share)
	s.require("R73: a member moves only a movable grant", s.movable[g])
	s.require("R73: a member moves a grant only for the claim of a conflicting owner", s.claims[c] && rival)
	s.require("R73: a member moves a grant only for a claim from after its offer", s.offerEnds[g] <= c.At)
	s.moved[g] = true
}

// isOffered reports whether a lease of a grant's owner has begun in time to count the grant, or would
// do so if it began now.
func (s *Lock) isOffered(g Grant, o Owner) bool {
	beganInTime := s.Holds(o) && s.began[o] < s.offerEnds[g]
	return !s.movable[g] || s.now < s.offerEnds[g] || beganInTime
}

func ownerOf(g Grant) Owner { return Owner{g.To, g.Share} }
