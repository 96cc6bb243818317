package node

import "iter"

// A member keeps a lockState for each slot of a semaphore, beside that of the lock itself. Each
// slot therefore has its own queue, limits and high-water mark, and a waiter for one slot costs the
// other slots nothing. This file connects those states, because an exclusive request for the lock
// conflicts with the requests for all of its slots (R1).

// related yields the other states whose requests may conflict with those of l: the slots of a lock,
// or the lock of a slot. The loop must not create or forget a state.
func (mb *member) related(l *lockState) iter.Seq[*lockState] {
	return func(yield func(*lockState) bool) { mb.eachRelated(l, yield) }
}

func (mb *member) eachRelated(l *lockState, yield func(*lockState) bool) {
	switch l.parsed.Role {
	case RoleSlot:
		if whole := mb.locks[l.parsed.Lock]; whole != nil {
			yield(whole)
		}
	case RoleLock:
		for _, name := range mb.lockNames[l.name] {
			if part := mb.locks[name]; part.parsed.Role == RoleSlot && !yield(part) {
				return
			}
		}
	case RoleShare, RoleTurn:
	}
}

// conflicts reports whether two requests exclude each other (R1).
func (q *queuedRequest) conflicts(other *queuedRequest) bool {
	return q.parsedName().Conflicts(other.parsedName())
}

// parsedName returns the structure of the request's name, except for the number of a share.
func (q *queuedRequest) parsedName() LockName {
	if q.shared {
		return LockName{Lock: q.lock.name, Role: RoleShare}
	}
	return q.lock.parsed
}

// conflictingGrant returns the grant of a related state that conflicts with q, or nil. Several
// grants of one state are all shares, which conflict with no slot.
func (mb *member) conflictingGrant(l *lockState, q *queuedRequest) *queuedRequest {
	if len(l.grants) > 0 && l.grants[0].conflicts(q) {
		return l.grants[0]
	}
	return nil
}

// conflictingGrants returns the grants of all related states that conflict with q.
func (mb *member) conflictingGrants(q *queuedRequest) []*queuedRequest {
	var grants []*queuedRequest
	for l := range mb.related(q.lock) {
		if g := mb.conflictingGrant(l, q); g != nil {
			grants = append(grants, g)
		}
	}
	return grants
}

// conflictingWaiter returns the first waiter of a related state that conflicts with q and whose
// node is not suspected, or nil.
func (mb *member) conflictingWaiter(l *lockState, q *queuedRequest) *queuedRequest {
	for _, w := range l.queue {
		if w.conflicts(q) && mb.isLive(w) {
			return w
		}
	}
	return nil
}

// conflictAhead returns a request of a related state for which q must wait, or nil. That request
// conflicts with q, and either has a grant (R1) or is an earlier waiter (R58).
func (mb *member) conflictAhead(q *queuedRequest) *queuedRequest {
	for l := range mb.related(q.lock) {
		if g := mb.conflictingGrant(l, q); g != nil { // R1: grants must not conflict.
			return g
		}
		// R58: conflicting requests stay in order.
		if w := mb.conflictingWaiter(l, q); w != nil && w.before(q) {
			return w
		}
	}
	return nil
}

// hasConflictingWaiter reports whether a waiter of a related state conflicts with q.
func (mb *member) hasConflictingWaiter(q *queuedRequest) bool {
	for l := range mb.related(q.lock) {
		if mb.conflictingWaiter(l, q) != nil {
			return true
		}
	}
	return false
}
