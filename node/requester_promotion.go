package node

import (
	"cmp"
	"slices"
)

// An operator can promote a waiting caller, so that it acquires the lock next (R69). The caller
// keeps a negative timestamp, which its request carries for as long as that caller is the first
// one.

// promoted reports whether the request carries the timestamp of a promoted caller.
func (r *request) promoted() bool { return r.time < 0 }

// promotion returns the timestamp of the first waiting caller if it was promoted, and otherwise
// zero.
func (l *localLock) promotion() Timestamp {
	if len(l.queue) == 0 {
		return 0
	}
	return l.queue[0].promotion
}

// promoteCaller promotes the first caller on a host that waits for l, and reports whether there is
// one. The argument at is the time of the operator's request.
func (rq *requester) promoteCaller(l *localLock, host string, at Timestamp) bool {
	i := slices.IndexFunc(l.queue, func(c *caller) bool {
		return !c.try && cmp.Or(c.info.host, rq.env.cfg.Name) == host
	})
	if i < 0 {
		return false
	}
	l.queue[i].promotion = min(l.queue[i].promotion, -at)
	slices.SortStableFunc(l.queue, func(a, b *caller) int { return cmp.Compare(a.promotion, b.promotion) })
	if l.req.state != requestHolding {
		rq.followPromotion(l.req)
	}
	rq.table.schedule(l.req)
	return true
}

// followPromotion gives a waiting request the place of its first caller.
func (rq *requester) followPromotion(r *request) {
	switch promotion := r.local.promotion(); {
	case promotion < min(0, r.time):
		r.usualTime = max(r.usualTime, r.time)
		r.time = promotion
		for i := range r.progress {
			r.progress[i].ahead = 0 // The members must report the new place.
		}
	case r.time < promotion: // The promoted caller has left, and the other callers return to their own place.
		r.time = cmp.Or(promotion, r.usualTime, rq.env.clock.nextTimestamp(rq.env.now))
		rq.table.withdraw(r)
	}
}

// confirmFirst reports whether a quorum of members is up, and each member that is up has granted
// the request or has no waiter ahead of it. It repeats the Request to the other members, because a
// member reports a position only in reply to a Request.
func (rq *requester) confirmFirst(r *request) bool {
	up := rq.env.upSet()
	first := rq.env.hasQuorum(up)
	for i := range up.All() {
		pr := &r.progress[i]
		next := pr.queued && pr.ahead == 1
		if !next && rq.validity.grantExpiry(r, i) <= rq.env.now {
			first = false
			pr.resend = true
		}
	}
	return first
}
