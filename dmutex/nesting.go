package dmutex

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/treequorum/dmutex/node"
)

// nestedWaitTTLs is the number of lease TTLs after which a wait under another lock causes a
// warning. It is well above the time for which a crashed holder blocks a lock.
const nestedWaitTTLs = 3

// enclosingLeases returns the leases that are still held and to which ctx belongs, innermost first.
// Each lease keeps the context of its own Lock call, which leads to the leases that enclose it.
func enclosingLeases(ctx context.Context) []*leaseState {
	var all []*leaseState
	for lease, ok := LeaseFrom(ctx); ok; lease, ok = LeaseFrom(lease.values) {
		if lease.group != nil {
			all = append(all, lease.group.leases...)
		} else {
			all = append(all, lease.leaseState)
		}
	}
	return slices.DeleteFunc(all, (*leaseState).hasEnded)
}

// lockNested is Lock for a caller that already holds the given leases.
func (m *Mutex) lockNested(ctx context.Context, held []*leaseState) (*Lease, error) {
	if m.isBlockedBy(held) {
		return nil, fmt.Errorf("%w: the context of this call belongs to a lease that already holds lock %q; "+
			"locks are not reentrant, so continue without locking again", ErrDeadlock, m.name)
	}
	threshold := nestedWaitTTLs * m.node.ttl.get()
	defer time.AfterFunc(threshold, func() {
		m.node.step(func(*loop) { m.warnOfNestedWait(enclosingLeases(ctx), threshold) })
	}).Stop()
	return m.lock(ctx, false)
}

// isBlockedBy reports whether the leases conflict with every request that this handle could make.
func (m *Mutex) isBlockedBy(held []*leaseState) bool {
	isBlocked := func(wanted node.LockName) bool {
		return slices.ContainsFunc(held, func(l *leaseState) bool {
			return l.node == m.node && wanted.Conflicts(l.part(l.name, l.slot))
		})
	}
	for slot := 1; slot <= max(1, m.opts.limit); slot++ {
		if !isBlocked(m.opts.part(m.name, slot)) {
			return false
		}
	}
	return true
}

// part returns the part of a lock that a caller of this kind holds. The argument slot matters only
// for a semaphore.
func (k kind) part(lock string, slot int) node.LockName {
	switch {
	case k.shared:
		return node.LockName{Lock: lock, Role: node.RoleShare}
	case k.limit > 0:
		return node.LockName{Lock: lock, Role: node.RoleSlot, Number: slot}
	}
	return node.LockName{Lock: lock}
}

// warnOfNestedWait warns of a possible deadlock, unless the caller no longer holds any lease.
func (m *Mutex) warnOfNestedWait(held []*leaseState, waited time.Duration) {
	if len(held) == 0 {
		return
	}
	advice := "if another caller acquires these locks in the opposite order, both wait forever; " +
		"acquire them in the same order everywhere, as dmutex.LockAll does"
	if held[0].name == m.name {
		advice = "if the callers ahead wait for the first lease to end, all wait forever; " +
			"do not acquire a lock again while holding it"
	}
	m.node.events.emit(Event{
		Kind: EventWarning, Lock: m.name, Label: m.opts.label, Waited: waited,
		Message: fmt.Sprintf("possible deadlock: a caller that holds lock %q has waited for lock %q for %v: %s",
			held[0].name, m.name, waited, advice),
	})
}
