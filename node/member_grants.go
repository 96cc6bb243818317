package node

import (
	"slices"

	"github.com/treequorum/dmutex/node/internal/mutant"
)

// lockState is a member's state for one lock. Its timer repeats Validate and Inquire while requests
// wait.
type lockState struct {
	timer
	name  string
	grant *queuedRequest // The request that has the grant (R1), or nil.
	grantState
	queue []*queuedRequest // The waiting requests, in the order of R2.
}

// grantState is the state that belongs to the current grant. It is reset for each new grant.
type grantState struct {
	number uint64 // The grant number.
	// When the granted node's lease began. If that is unknown, when the grant was given.
	since     Instant
	holds     bool    // The granted node has reported that it holds the lock.
	validated Instant // When the latest Validate was sent, or zero.
	inquired  Instant // When the latest Inquire was sent, or zero.
}

// lockState returns the state of a lock, and creates it if necessary. It returns nil if the member
// already has too many locks.
func (mb *member) lockState(name string) *lockState {
	l := mb.locks[name]
	if l == nil {
		if len(mb.locks) >= mb.cfg.Limits.Locks { // R32
			return nil
		}
		l = &lockState{name: name}
		mb.locks[name] = l
	}
	return l
}

// handleRequest grants, queues or refuses a request.
func (mb *member) handleRequest(s *session, m *Message) {
	quarantined := mb.quarantined
	mb.mutants.Override(mutant.QuarantineHolding, &quarantined, quarantined && !m.Holding)
	switch {
	case mb.closed:
		mb.notReady(s, m, ReasonShuttingDown)
		return
	case quarantined: // R13
		mb.countRule(13)
		mb.notReady(s, m, ReasonQuarantined)
		return
	}
	q := s.requests[m.Lock]
	// Ignore a delayed Request, whose process has been replaced (R12) or whose ID has already been
	// released (R3).
	if mb.isSuperseded(s) || m.ID.Incarnation != s.key.inc || s.hasEnded(m.Lock, m.ID.Counter) {
		mb.countRule(3)
		return
	}
	// R32: one node must not fill the lock table.
	if q == nil && !m.Holding && len(s.requests) >= mb.cfg.Limits.Calls {
		mb.countRule(32)
		mb.notReady(s, m, ReasonQueueFull)
		return
	}
	l := mb.lockState(m.Lock)
	if q != nil && m.ID.Counter <= q.id {
		mb.handleRepeatedRequest(l, q, m)
		return
	}
	if q != nil { // R5
		mb.countRule(5)
		mb.observeEnd(l, q, EndSuperseded)
		mb.remove(l, q)
	}
	// R32: a holder is always admitted, because it may need this grant to keep its lease.
	if l == nil || l.grant != nil && len(l.queue) >= mb.cfg.Limits.Queue && !m.Holding {
		mb.countRule(32)
		mb.notReady(s, m, ReasonQueueFull)
		return
	}
	mb.admit(l, s, m)
}

// admit queues a new request, and grants it if the lock is free.
func (mb *member) admit(l *lockState, s *session, m *Message) {
	q := &queuedRequest{
		session: s, id: m.ID.Counter, time: m.RequestTime, holding: m.Holding, info: m.callerInfo(),
		queuedAt: mb.now,
	}
	s.requests[m.Lock] = q
	mb.insert(l, q)
	if l.queue[len(l.queue)-1] != q { // R2
		mb.countRule(2)
	}
	mb.mutateGrant(l)
	if l.grant == nil {
		mb.grantNext(l)
	} else {
		mb.validateSoon(l)
	}
	switch {
	case l.grant != q:
		mb.observe(Event{
			Type: EventQueued, Peer: s.key.name, Lock: l.name, ID: q.requestID(),
			OwnerID: l.grant.requestID(), Owner: l.grant.session.key.name,
		})
		mb.sendQueued(l, q)
		mb.inquire(l, q)
	case m.Holding:
		mb.noteHolder(l, m)
	}
}

// handleRepeatedRequest replies to a Request whose ID is the known one (R4) or an older one (R3).
// The reply always refers to the known ID. If that request has ended, its requester responds with a
// Release.
func (mb *member) handleRepeatedRequest(l *lockState, q *queuedRequest, m *Message) {
	if m.ID.Counter < q.id {
		mb.countRule(3)
	} else { // R4
		mb.countRule(4)
		mb.reposition(l, q, m.RequestTime, m.Holding || q.holding && q.time == m.RequestTime)
	}
	if l.grant == nil {
		return // The lock is free because its waiters were silent. member.serve grants it next.
	}
	if l.grant != q {
		mb.sendQueued(l, q)
		mb.inquire(l, q)
		return
	}
	if m.Holding && m.ID.Counter == q.id {
		mb.noteHolder(l, m)
	}
	mb.sendGrant(l)
}

// noteHolder records the label, PID and start time of the Lock call that holds the lock, for
// display. These can change under one grant, because a node may pass the lock between its own Lock
// calls.
func (mb *member) noteHolder(l *lockState, m *Message) {
	l.holds, l.grant.info, l.since = true, m.callerInfo(), max(0, mb.now.Add(-m.Since))
}

// grantNext grants a free lock to the next request in its queue, under a new grant number (R1). If
// all waiting nodes are silent or disconnected, the lock stays free until one of them is heard or
// another request arrives (R2). A lock without a grant and without a queue is forgotten.
func (mb *member) grantNext(l *lockState) {
	if l.grant != nil {
		return
	}
	if len(l.queue) == 0 {
		mb.timers.stop(l)
		delete(mb.locks, l.name)
		return
	}
	next := mb.nextLive(l)
	if mb.mutants.Has(mutant.SuspectGranted) {
		next = max(0, next)
	}
	if next < 0 {
		mb.timers.stop(l)
		l.grantState = grantState{}
		for _, q := range l.queue {
			q.session.skipped = true
		}
		return
	}
	l.grant = mb.dequeue(l, next)
	mb.grantNumber++
	mb.countRule(1)
	l.grantState = grantState{number: mb.grantNumber, since: mb.now, holds: l.grant.holding}
	mb.sendGrant(l)
	mb.observe(Event{
		Type: EventGranted, Peer: l.grant.session.key.name, Lock: l.name, ID: l.grant.requestID(),
	})
	if len(l.queue) > 0 {
		mb.timers.set(l, mb.now.Add(mb.timing.retry))
	} else {
		mb.timers.stop(l)
	}
}

// sendGrant sends the current grant to its owner.
func (mb *member) sendGrant(l *lockState) {
	mb.reply(l.grant.session, &Message{
		Type: MsgGrant, Lock: l.name, ID: l.grant.requestID(), Number: l.number,
		HighWater: mb.highWater.of(l.name),
	})
}

// sendQueued notifies a waiter of its position and of the owner of the grant.
func (mb *member) sendQueued(l *lockState, q *queuedRequest) {
	q.ahead = slices.Index(l.queue, q) + 1
	mb.reply(q.session, &Message{
		Type: MsgQueued, Lock: l.name, ID: q.requestID(), Ahead: uint32(q.ahead),
		Owner: l.grant.session.key.name, RequestTime: l.grant.time, OwnerHolds: l.holds,
		Label: l.grant.info.label, PID: l.grant.info.pid, Since: mb.now.Sub(l.since),
		OwnerDisconnected: l.grant.session.disconnected,
	})
}

// notifyFront notifies a waiter that has just moved up to the front of a long queue (R53). The
// waiter then sends KeepAlives more often, because it will need recent replies from a majority of
// members when its turn comes.
func (mb *member) notifyFront(l *lockState) {
	if l.grant == nil || len(l.queue) < frontOfQueue {
		return
	}
	if q := l.queue[frontOfQueue-1]; q.ahead > frontOfQueue &&
		mb.now > q.queuedAt.Add(mb.timing.retry) {
		mb.sendQueued(l, q)
	}
}

// inquire asks the owner to yield the grant if q has priority over the granted request (R6).
// Without this, two requesters could each keep part of a quorum and wait for each other forever.
func (mb *member) inquire(l *lockState, q *queuedRequest) {
	if mb.mutants.Has(mutant.NoInquire) {
		return
	}
	if !mb.before(q, l.grant) || l.inquired != 0 && mb.now < l.inquired.Add(mb.timing.retry) {
		return
	}
	l.inquired = mb.now
	mb.countRule(6)
	mb.reply(l.grant.session, &Message{
		Type: MsgInquire, Lock: l.name, ID: l.grant.requestID(), Number: l.number,
		Contender: q.session.key.name, RequestTime: q.time,
		Label: q.info.label, PID: q.info.pid, Since: mb.now.Sub(q.queuedAt),
	})
}

// validateSoon starts to poll the owner of a grant when a request has to wait behind it (R9).
// Polling frees a grant whose Release was lost, and it shows the owner that other nodes are
// waiting.
func (mb *member) validateSoon(l *lockState) {
	if l.validated == 0 || mb.now >= l.validated.Add(mb.timing.retry) {
		mb.validate(l)
	}
	if l.pos == 0 {
		mb.timers.set(l, mb.now.Add(mb.timing.retry))
	}
}

// validate asks the owner of the grant for the state of its request.
func (mb *member) validate(l *lockState) {
	l.validated = mb.now
	mb.countRule(9)
	mb.reply(l.grant.session, &Message{
		Type: MsgValidate, Lock: l.name, ID: l.grant.requestID(), Number: l.number,
	})
}

// pollOwner repeats Validate and Inquire while requests are waiting.
func (mb *member) pollOwner(l *lockState) {
	if mb.mutateSilence(l) {
		return
	}
	mb.validate(l)
	if next := mb.nextLive(l); next >= 0 {
		mb.inquire(l, l.queue[next])
	}
	mb.timers.set(l, mb.now.Add(mb.timing.retry))
}

// handleYield takes a grant back and queues its request again. The Yield must carry the number of
// the current grant, so that a late duplicate cannot revoke a newer grant (R7).
func (mb *member) handleYield(s *session, m *Message) {
	l := mb.locks[m.Lock]
	if l == nil || l.grant == nil || l.grant.session != s || l.grant.requestID() != m.ID {
		return
	}
	current := l.number == m.Number
	mb.mutants.Override(mutant.NoYieldNumbers, &current, true)
	if !current {
		return
	}
	mb.countRule(7)
	q := l.grant
	mb.observeEnd(l, q, EndYielded)
	mb.insert(l, q)
	l.grant = nil
	// Send the yielding node its position and the new owner of the grant, which may differ from the
	// node that the Inquire named.
	if mb.grantNext(l); l.grant != q {
		mb.sendQueued(l, q)
	}
}

// handleRelease ends a request ID permanently, whatever its grant number is (R8). It remembers the
// ID even if the request is unknown, because the Release may have overtaken the Request.
func (mb *member) handleRelease(s *session, m *Message) {
	if m.ID.Incarnation != s.key.inc {
		return
	}
	mb.countRule(8)
	s.rememberEnded(mb, m.Lock, m.ID.Counter)
	q := s.requests[m.Lock]
	matches := q != nil && q.id == m.ID.Counter
	mb.mutants.Override(mutant.ReleaseEndsAny, &matches, q != nil)
	if matches {
		mb.endQueued(mb.locks[m.Lock], q, EndReleased)
	}
}

// handleValidateReply updates or ends a request according to its requester's report (R9). A missing
// reply never frees a grant, because the owner may be partitioned and still hold the lock.
func (mb *member) handleValidateReply(s *session, m *Message) {
	l, q := mb.locks[m.Lock], s.requests[m.Lock]
	if q == nil || q.requestID() != m.ID {
		return
	}
	switch m.State {
	case StateEnded:
		s.rememberEnded(mb, m.Lock, q.id)
		mb.endQueued(l, q, EndStale)
	case StateHolding:
		if l.grant == q && l.number == m.Number {
			mb.noteHolder(l, m)
		}
	case StateWaiting:
		mb.reposition(l, q, m.RequestTime, false)
	}
}

// endQueued removes a granted or waiting request, and grants the lock to the next waiter if it is
// free.
func (mb *member) endQueued(l *lockState, q *queuedRequest, end EndReason) {
	mb.observeEnd(l, q, end)
	mb.remove(l, q)
	mb.grantNext(l)
	mb.notifyFront(l)
	if len(l.queue) == 0 {
		mb.timers.stop(l)
	}
}

// observeEnd emits EventEnded for a request or a grant that is about to end.
func (mb *member) observeEnd(l *lockState, q *queuedRequest, end EndReason) {
	mb.observe(Event{
		Type: EventEnded, Peer: q.session.key.name, Lock: l.name, ID: q.requestID(), End: end,
		WasGranted: l.grant == q,
	})
}
