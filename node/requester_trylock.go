package node

import "cmp"

// tryDeadline returns when a TryLock fails.
func (c *caller) tryDeadline() Instant { return min(c.tryUntil, cmp.Or(c.busyAt, c.tryUntil)) }

// firstTry returns the first TryLock that waits for the request, or nil.
func (r *request) firstTry() *caller {
	if r.state != requestHolding {
		for _, c := range r.local.queue {
			if c.try {
				return c
			}
		}
	}
	return nil
}

// updateTryDeadlines sets the deadlines of the TryLock calls that wait for a request (R26). It
// returns the earliest one, or forever.
func (rq *requester) updateTryDeadlines(r *request) Instant {
	earliest := forever
	for _, c := range r.local.queue {
		if !c.try {
			continue
		}
		if rq.env.awaitsDials() { // The time of a TryLock runs once the members are connected.
			c.tryUntil = 0
			continue
		}
		if c.tryUntil == 0 {
			// The TryLock may have to wait for a grant that a far node yields, so the round trips
			// are not only those to its own quorum.
			wait := 2*rq.env.maxRoundTrip(r.targets.Union(rq.env.upSet())) + rq.env.timing.replyTimeout
			c.tryUntil = max(rq.env.now, rq.env.rest.reconnectedBy).Add(wait)
		}
		earliest = min(earliest, c.tryDeadline())
	}
	return earliest
}

// failTries selects the TryLock calls, which fail as soon as another local caller has the
// lock (R26).
func failTries(c *caller) FailureReason {
	if c.try {
		return FailBusy
	}
	return ""
}

// failExpiredTries fails the TryLock calls whose time is up.
func (ct *callTable) failExpiredTries(r *request) {
	if r.firstTry() == nil {
		return
	}
	others := r.targets // The members that report no holder. A spare member may have missed a Release.
	for i := range r.targets.All() {
		if pr := &r.progress[i]; pr.queued && pr.ownerHolds && ct.validity.grantExpiry(r, i) <= ct.env.now {
			others = others.Without(i)
		}
	}
	held := others != r.targets && !ct.env.treeOf(r, ct.env.latest()).Contains(ct.env.latest().ranks(others))
	behind := false // Another local caller is ahead of this one.
	ct.fail(r.local, func(c *caller) FailureReason {
		if c.try {
			ct.updateTryGrace(c, held)
		}
		if c.try && c.tryUntil != 0 && ct.env.now >= c.tryDeadline() && !ct.env.awaitsDials() {
			if behind || r.queued() {
				return FailBusy
			}
			return ct.failureReason(r)
		}
		behind = true
		return ""
	})
}

// updateTryGrace makes a TryLock wait briefly before it fails when a member reports that another
// node holds the lock. That node may have unlocked before the TryLock began, and its Release may
// still be in flight (R26).
func (ct *callTable) updateTryGrace(c *caller, held bool) {
	switch {
	case !held:
		c.busyAt = 0
	case c.busyAt == 0:
		c.busyAt = ct.env.now.Add(ct.env.timing.tryGrace)
	}
}
