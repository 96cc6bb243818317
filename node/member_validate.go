package node

import (
	"cmp"
	"slices"
)

// A Release may be lost, so a member asks the owner of a grant whether it still needs the grant
// (R9). Only the reply "ended" frees the grant.

// validate asks the owner of a grant for the state of its request.
func (mb *member) validate(g *queuedRequest) {
	g.validated = mb.env.now
	g.knowsWatch = mb.watchTable.watchOf(g.lock) != nil
	mb.reply(g.session, &Message{
		Type:    MsgValidate,
		Lock:    g.name,
		ID:      g.requestID(),
		Number:  g.number,
		Watched: g.knowsWatch,
	})
}

// handleValidateReply updates or ends a request according to its requester's report (R9). A missing
// reply never frees a grant, because the owner may be partitioned and still hold the lock.
func (mb *member) handleValidateReply(s *session, m *Message) {
	q := s.requests[m.Lock]
	if q == nil || q.requestID() != m.ID {
		return
	}
	switch m.State {
	case StateEnded:
		s.rememberEnded(mb, m.Lock, q.id)
		mb.endQueued(q, EndStale)
		if l := q.lock; l.isShared() && len(l.queue) > 0 { // Many Releases may have been lost together.
			mb.validateOldest(l.grants, 1, mb.env.timing.retry)
		}
	case StateHolding:
		if q.isGranted() && q.number == m.Number {
			mb.noteHolder(q, m)
		}
	case StateWaiting:
		mb.reposition(q, m.RequestTime, false)
	}
}

// validateSoon validates the grants behind which a new request has to wait (R9). That frees a grant
// whose Release was lost, and it shows the owner that other nodes are waiting. The argument first
// reports whether the request is the first waiter of its queue.
func (mb *member) validateSoon(q *queuedRequest, first bool) {
	grants := mb.grantsAhead(q)
	if first {
		mb.validateEachOwner(q.lock)
		mb.validateOldest(grants, maxValidates, mb.env.timing.retry)
	} else if len(grants) == 1 { // If there are several grants, the next poll validates them.
		mb.validateOldest(grants, 1, mb.env.timing.retry)
	}
}

// validateIfOvertaking validates a new grant while other requests wait (R9). The request has got no
// Queued, so its node would not otherwise know that the lock is contended.
func (mb *member) validateIfOvertaking(q *queuedRequest) {
	if len(q.lock.queue) > 0 || mb.hasConflictingWaiter(q) {
		mb.validate(q)
	}
}

// validateEachOwner validates one grant of each node, among the grants that were sent neither
// Queued nor Validate (R9). The node then stops caching all of its shares of the lock, so its new
// readers queue behind the writer (R52).
func (mb *member) validateEachOwner(l *lockState) {
	notified := make(map[*session]bool)
	for _, g := range l.grants {
		// A request that was sent Queued is already contended.
		if g.validated == 0 && !g.waited && !g.hasLongLease() && !notified[g.session] {
			notified[g.session] = true
			mb.validate(g)
		}
	}
}

// maxValidates bounds the Validates of one poll of a lock (R9). A lock can have thousands of
// shares, whose Validates would overflow the send queues.
const maxValidates = 32

// validateOldest validates at most the given number of grants, starting with the grant whose latest
// Validate is the oldest. It skips the grants that were validated within the given time.
//
// It also skips long leases (R9). The member knows their holders, no local caller follows them
// (R63), and a KeepAlive reveals a lost Release (R8).
func (mb *member) validateOldest(grants []*queuedRequest, most int, within Duration) {
	grants = slices.DeleteFunc(slices.Clone(grants), (*queuedRequest).hasLongLease)
	for range min(most, len(grants)) {
		g := slices.MinFunc(grants, func(a, b *queuedRequest) int { return cmp.Compare(a.validated, b.validated) })
		if g.validated != 0 && mb.env.now < g.validated.Add(within) {
			return
		}
		mb.validate(g)
	}
}

// needsPoll reports whether the owners of a lock's grants must be polled (R9). That is so
// while the lock is contended. It is also so while a Grant to a waiter may have been lost, because
// a standby rarely repeats its Request.
func (mb *member) needsPoll(l *lockState) bool {
	return mb.isContended(l) || slices.ContainsFunc(l.grants, (*queuedRequest).mayMissGrant)
}

// pollOwners repeats Validate and Inquire. It also reports a disconnected owner to the next waiter,
// which may not have been next when the connection ended.
func (mb *member) pollOwners(l *lockState) {
	// Shares and slots may pass an exclusive request whose node has fallen silent (R2).
	mb.grantNext(l)
	if !mb.needsPoll(l) {
		return
	}
	mb.validateOldest(l.grants, maxValidates, 0)
	if next := mb.nextLive(l); next >= 0 {
		q := l.queue[next]
		// The polls of all slots find the same exclusive grant, which needs only one Validate.
		mb.validateOldest(mb.conflictingGrants(q), maxValidates, mb.env.timing.retry)
		mb.inquire(l, q)
		// R21: the waiter can substitute this member.
		if owner := mb.ownerFor(q); owner != nil && owner.session.disconnected {
			mb.sendQueued(l, q)
		}
	}
	mb.env.timers.set(l, mb.env.now.Add(mb.env.timing.retry))
}
