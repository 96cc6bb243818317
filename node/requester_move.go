package node

// A member may move a grant to a holder, so a waiter counts a movable grant only for a limited time
// (R73). member_move.go has the member's side, and explains the rule.

// permitsMovable reports whether a Request lets a member give a movable grant. On a slow link, such a
// grant could be too old when it arrives.
func (rq *requester) permitsMovable(r *request, p *peer) bool {
	isSlow := r.progress[p.id].tooOld || p.roundTrip >= rq.slowRoundTrip(r)
	return r.state == requestWaiting && !isSlow
}

// heldAfter returns a time on a member's clock after which the request still holds its lock, or zero
// if it does not hold the lock.
func (r *request) heldAfter(p *peer) Instant {
	if r.state != requestHolding {
		return 0
	}
	return p.lastAckSent
}

// acceptsGrant reports whether a Grant is recent enough to count, and records until when a lease may
// begin with it.
func (rq *requester) acceptsGrant(r *request, pr *progress, m *Message) bool {
	usableUntil := forever
	if m.Movable {
		usableUntil = min(m.Echo, rq.env.now).Add(rq.env.timingOf(r).treeVoteValidity)
	}
	switch {
	case pr.number == m.Number && pr.inc == m.FromIncarnation:
		pr.usableUntil = max(pr.usableUntil, usableUntil)
	case usableUntil <= rq.env.now: // R73: the member may have moved the grant since.
		pr.resend = pr.resend || !pr.tooOld
		pr.tooOld = true
		rq.table.schedule(r)
		return false
	default:
		pr.usableUntil = usableUntil
		pr.tooOld = false
	}
	return true
}

// dropOldGrants forgets the movable grants with which a waiter may no longer begin a lease (R73).
// It then also forgets those that may be too old when the new ones arrive. Otherwise the grants could
// take turns at being too old for ever.
func (rq *requester) dropOldGrants(r *request) {
	for i := range r.progress {
		if pr := &r.progress[i]; pr.number != 0 && pr.usableUntil <= rq.env.now {
			r.dropGrantsUntil(rq.env.now.Add(rq.slowRoundTrip(r)))
			return
		}
	}
}

// dropGrantsUntil forgets the grants with which no lease may begin after a time, and requests them again.
func (r *request) dropGrantsUntil(t Instant) {
	for i := range r.progress {
		if pr := &r.progress[i]; pr.number != 0 && pr.usableUntil <= t {
			pr.number = 0
			pr.resend = true
		}
	}
}

// slowRoundTrip returns the round trip from which a request permits no movable grant.
func (rq *requester) slowRoundTrip(r *request) Duration {
	return rq.env.timingOf(r).treeVoteValidity / 2
}
