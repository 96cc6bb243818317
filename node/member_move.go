package node

import "slices"

// A waiter that dies cannot yield, and its grant would outlast the lease of a holder that needs it.
// A member therefore moves such a grant to the holder (R73).
//
// A lease can begin with a movable grant only within T/3(1-d) of the echo in the Grant. The member
// moves that grant only to a conflicting request that has held the lock after that time. The owner
// did not hold the lock then, and it is too late for the owner to begin a lease with the grant.
//
// The member cannot verify the holder's claim, and a client may lie. The owner therefore keeps a
// reservation, which only other such claims can pass. A liar then gains a grant for itself, but
// cannot pass the grant of a true holder on to a third node.

// moveState is what a member needs to move the grant of a request (R73).
type moveState struct {
	permitted bool    // The latest Request permits a movable grant.
	movableAt Instant // From this time on, no lease begins with the latest grant. Zero means never.
	staleAt   Instant // The same moment or a later one, on the clock of the request's node.
	reserved  bool    // The grant was moved, and the request gets the next one.
}

// offer records that a Grant is about to be sent, and reports whether it is movable. A grant that
// was once sent as not movable stays so.
func (mb *member) offer(q *queuedRequest) (movable bool) {
	if q.movableAt == 0 || !q.permitted || q.holds {
		q.movableAt = 0
		return false
	}
	window := Duration(ceilDiv(int64(mb.timeoutOf(q)), 3))
	q.movableAt = q.session.lastHeard.Add(window) // The member had received the echo by lastHeard.
	q.staleAt = max(q.staleAt, q.session.sent.Add(window))
	return true
}

// moveGrants grants the request of a holder, if only movable grants and reservations are in its way.
// The Request echoes a time on this member's clock, after which its sender still held the lock.
func (mb *member) moveGrants(q *queuedRequest, m *Message) {
	isClaim := m.Holding && m.ID.Counter == q.id && m.ToIncarnation == mb.env.inc && m.Echo <= mb.env.now
	if !isClaim || q.reserved {
		return
	}
	rivals := mb.rivalsOf(q)
	mayBeCounted := func(g *queuedRequest) bool { return g.movableAt == 0 || m.Echo < g.movableAt }
	if len(rivals) == 0 || slices.ContainsFunc(rivals, mayBeCounted) { // R73: a rival may hold the lock.
		return
	}
	moved := slices.DeleteFunc(rivals, (*queuedRequest).waits)
	for _, g := range moved {
		mb.emitEnded(g, EndMoved)
		mb.revoke(g)
		g.reserved = true
		mb.enqueue(g.lock, g)
	}
	mb.grant(q.lock, mb.dequeue(q.lock, slices.Index(q.lock.queue, q)))
	for _, g := range moved {
		mb.sendQueued(g.lock, g)
	}
}

// rivalsOf returns the requests that conflict with q, and that have a grant or a reservation.
func (mb *member) rivalsOf(q *queuedRequest) []*queuedRequest {
	var rivals []*queuedRequest
	add := func(l *lockState) {
		rivals = append(rivals, l.grants...)
		for _, w := range l.queue {
			if !w.reserved { // Reservations come first.
				break
			}
			rivals = append(rivals, w)
		}
	}
	add(q.lock)
	for l := range mb.related(q.lock) {
		add(l)
	}
	return slices.DeleteFunc(rivals, func(g *queuedRequest) bool { return !g.conflicts(q) })
}

// endReservation returns a request to its usual place in the queue, if a Request shows that its node
// still waited when it was too late to begin a lease with the moved grant.
func (mb *member) endReservation(q *queuedRequest, m *Message) {
	if q.reserved && !m.Holding && m.Sent >= q.staleAt {
		mb.dequeue(q.lock, slices.Index(q.lock.queue, q))
		q.reserved = false
		mb.enqueue(q.lock, q)
	}
}
