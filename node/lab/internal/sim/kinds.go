package sim

import (
	"slices"
	"strconv"

	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/quorum"
)

// KindOptions describe the callers that want something other than one exclusive lock. A run without
// them draws no random number for them.
type KindOptions struct {
	Shared    float64 // The share of calls that are readers.
	Semaphore float64 // The share of the other calls that want a slot of a semaphore.
	Limit     int     // The highest limit of a semaphore.
	Disagree  float64 // The share of those calls that use any limit up to the highest one.
	Several   float64 // The share of callers that go on to acquire the next lock in sorted order.
	Watchers  float64 // The probability that a node watches a lock at a given time.
	// Steady states that all leases are short, so that each wait without faults has a bound.
	Steady bool
}

// drawKind decides whether a call is a reader, a caller of a semaphore, or neither.
func (s *callers) drawKind(c *call) {
	switch opt := &s.opt.Kinds; {
	case opt.Shared > 0 && chance(s.rand, opt.Shared):
		c.shared = true
	case opt.Semaphore > 0 && chance(s.rand, opt.Semaphore):
		c.limit = opt.Limit
		if chance(s.rand, opt.Disagree) {
			c.limit = 1 + s.rand.IntN(opt.Limit)
		}
	}
}

// acquireNext sometimes makes the caller of a new lease acquire a later lock too. The caller keeps
// the earlier lease until that call has ended.
func (s *callers) acquireNext(outer *call) {
	if s.opt.Kinds.Several == 0 || outer.probe {
		return
	}
	names := s.lockNames
	later := names[1+slices.Index(names, outer.lock):]
	if len(later) == 0 || !chance(s.rand, s.opt.Kinds.Several) {
		return
	}
	p := outer.who
	s.after(0, func() {
		p.awake(outer.life, func() {
			if s.calls[outer.id] != outer || outer.unclaimed {
				return
			}
			s.stats.Nested++
			outer.inner = s.newCall(p, p.spareSlot(), pick(s.rand, later...))
			outer.inner.nested = true
			s.begin(outer.inner)
		})
	})
}

// spareSlot returns a slot that belongs to no simulated application.
func (p *process) spareSlot() int {
	for i := p.sim.opt.Calls.Slots; i < len(p.slots); i++ {
		if p.slots[i].call == nil && !p.slots[i].last {
			return i
		}
	}
	p.slots = append(p.slots, slot{})
	return len(p.slots) - 1
}

// LockNames returns the names that callers use, in the order in which they acquire several locks.
// They are lock0, lock1 and so on. With Unrotated, the sequence skips the names whose quorum trees
// are rotated among the initial members, or among up to seven.
func (o *Options) LockNames() []string {
	const upToSeven = 420 // The least common multiple of 1 to 7.
	period := upToSeven
	for period%max(1, o.Members) != 0 {
		period += upToSeven
	}
	names := make([]string, 0, o.Locks)
	for i := 0; len(names) < o.Locks; i++ {
		if name := "lock" + strconv.Itoa(i); !o.Unrotated || quorum.Rotation(name, period) == 0 {
			names = append(names, name)
		}
	}
	return names
}

// slotName returns the internal name of a semaphore's slot. Slots are numbered from one.
func slotName(lock string, number int) string {
	return node.LockName{Lock: lock, Role: node.RoleSlot, Number: number}.Encode()
}

// lockAndSlots returns a lock's name, followed by the internal names of all slots that a run may
// use.
func (o *Options) lockAndSlots(lock string) []string {
	names := []string{lock}
	for i := range o.Kinds.Limit {
		names = append(names, slotName(lock, i+1))
	}
	return names
}

func queueName(lock string) string { return node.LockName{Lock: lock, Role: node.RoleTurn}.Encode() }

// target is what the request with an internal name competes for. The checkers do not use the
// core's own definition of a conflict.
type target struct {
	lock   string // The user's name, or the internal name of a semaphore's queue.
	shared bool
	slot   int // The slot of a semaphore, or zero.
}

func targetOf(name string) target {
	parsed, _ := node.ParseLockName(name)
	if parsed.Role == node.RoleTurn {
		return target{lock: name}
	}
	return target{parsed.Lock, parsed.Role == node.RoleShare, parsed.Slot()}
}

func (t target) isExclusive() bool { return !t.shared && t.slot == 0 }

// conflicts reports whether two requests exclude each other.
func (t target) conflicts(o target) bool {
	sameSlot := t.slot > 0 && t.slot == o.slot
	overlap := t.isExclusive() || o.isExclusive() || sameSlot
	return t.lock == o.lock && overlap
}
