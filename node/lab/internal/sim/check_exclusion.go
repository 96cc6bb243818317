package sim

import (
	"fmt"
	"slices"

	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/quorum"
)

// claim is a lease as its holder sees it. It lasts until the core reports its end, or until its
// deadline passes on the holder's own clock. A pause does not end a claim.
type claim struct {
	target
	name string // The internal name of the lock, share or slot.
	who  string
	// The claim is no lease, but the report of a request that it holds the lock.
	announced bool
	call      node.CallID
	cluster   uint64 // The ID of the cluster that has granted the lease.
	clock     *clock
	deadline  node.Instant      // The deadline when the core last ran.
	late      func() bool       // Reports whether the holder was unable to notice the deadline.
	counts    func() quorum.Set // Returns the members whose grants the holder counts.
}

// live reports whether the holder may believe at t that it holds.
func (c *claim) live(t moment) bool { return c.clock.read(t) < c.deadline }

// exclusion checks that no two conflicting callers hold a lock at the same instant (I1), and that a
// holder is notified of its loss before a conflicting lease begins (I2).
type exclusion struct {
	claims map[string][]*claim
	// Reports whether an overlap is outside the failure model. It may be nil.
	doubt  func(a, b *claim) bool
	grace  node.Duration // The true time by which a running node may be late for a timer.
	excuse func(Excuse) bool
}

// begin records that a holder has acquired a lock, and checks that no other holder has the lock.
func (x *exclusion) begin(t moment, c *claim) *Violation {
	v := x.check(t, c)
	x.claims[c.lock] = append(x.claims[c.lock], c)
	return v
}

func (x *exclusion) end(c *claim) {
	all := x.claims[c.lock]
	if i := slices.Index(all, c); i >= 0 {
		x.claims[c.lock] = slices.Delete(all, i, i+1)
	}
}

// renewed records a new deadline for a lease. It reports a violation if the previous deadline had
// already passed.
func (x *exclusion) renewed(t moment, c *claim, deadline node.Instant) *Violation {
	passed := !c.live(t)
	was := c.deadline
	c.deadline = deadline
	if !passed {
		return nil
	}
	if v := x.check(t, c); v != nil {
		return v
	}
	return &Violation{
		Kind: "revived",
		At:   node.Duration(t),
		Text: fmt.Sprintf(
			"%s call %d holds %s until %d, though its clock shows %d and its deadline %d had passed",
			c.who, c.call, c.lock, deadline, c.clock.read(t), was),
	}
}

// check reports a violation if another holder still believes that it has the lock of c, or if that
// holder's deadline has passed and it was not notified.
func (x *exclusion) check(t moment, c *claim) *Violation {
	if !c.live(t) {
		return &Violation{
			Kind: "exclusion",
			At:   node.Duration(t),
			Text: fmt.Sprintf(
				"%s call %d acquired %s until %d, but its clock already shows %d",
				c.who, c.call, c.lock, c.deadline, c.clock.read(t)),
		}
	}
	for _, o := range x.claims[c.lock] {
		switch {
		case o == c, !o.conflicts(c.target), c.announced && o.who == c.who:
		case o.cluster != c.cluster && x.excuse(excuseSecondCluster):
		case o.live(t) && x.doubt != nil && x.doubt(c, o) && x.excuse(excuseDuplicateHolders):
		case o.live(t):
			return &Violation{
				Kind: "exclusion",
				At:   node.Duration(t),
				Text: fmt.Sprintf(
					"%s call %d holds %s, and so does %s call %d, whose clock shows %d and deadline %d",
					c.who, c.call, c.lock, o.who, o.call, o.clock.read(t), o.deadline),
			}
		case x.noticeMayBePending(t, o) && x.excuse(excuseLateNotice):
		default:
			return &Violation{
				Kind: "notified",
				At:   node.Duration(t),
				Text: fmt.Sprintf(
					"%s call %d holds %s, and %s call %d, whose deadline %d has passed at %d, was not notified",
					c.who, c.call, c.lock, o.who, o.call, o.deadline, o.clock.read(t)),
			}
		}
	}
	return nil
}

// noticeMayBePending reports whether the holder of an expired claim may still be unaware of the
// expiry at time t.
func (x *exclusion) noticeMayBePending(t moment, c *claim) bool {
	return c.late() || t <= c.clock.when(c.deadline).add(x.grace)
}

// checkKind checks that a call has acquired what it asked for. No slot exceeds its caller's limit
// and no slot has two holders, so a semaphore never has more holders than the highest limit.
func (s *callers) checkKind(c *call) {
	held := targetOf(c.held)
	want := targetOf(c.lock) // The final probe requests slots by their internal names.
	want.shared = c.shared
	if c.limit > 0 {
		want.slot = min(max(1, held.slot), c.limit)
	}
	if held != want {
		s.report(&Violation{
			Kind: "exclusion",
			Text: fmt.Sprintf("%s call %d for %s (shared %v, limit %d) has acquired %q",
				c.who.name, c.id, c.lock, c.shared, c.limit, c.held),
		})
	}
	if c.shared {
		s.stats.Shares++
	} else if c.limit > 0 {
		s.stats.Slots++
	}
}

// beginClaim is called when a core reports that a call has acquired its lock.
func (s *sim) beginClaim(c *call, deadline node.Instant) {
	p := c.who
	c.claim = &claim{
		target:   targetOf(c.held),
		name:     c.held,
		who:      p.name,
		call:     c.id,
		cluster:  p.cluster(),
		clock:    &p.clock,
		deadline: deadline,
		late:     func() bool { return p.paused },
		counts:   func() quorum.Set { return p.counts(c.held) },
	}
	p.claims = append(p.claims, c.claim)
	p.acquired = true
	s.holderLog.latest[c.request] = c
	s.report(s.exclusion.begin(s.now, c.claim))
	c.lease = s.tokens.lease(c.held)
}

func (s *sim) endClaim(c *call) {
	s.exclusion.end(c.claim)
	s.watchers.noteHeld(c)
	if i := slices.Index(c.who.claims, c.claim); i >= 0 {
		c.who.claims = slices.Delete(c.who.claims, i, i+1)
	}
}

// watchClaims reads and checks the current deadlines of all leases of a node that has just run.
func (s *sim) watchClaims(p *process, now node.Instant) {
	for _, c := range p.claims {
		if until, held := p.core.Deadline(now, c.call); held && until != c.deadline {
			p.participant.renew(c.name, until)
			p.reportedDeadline(c.call, until)
			s.report(s.exclusion.renewed(s.now, c, until))
		}
	}
}
