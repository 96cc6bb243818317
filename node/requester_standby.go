package node

// A standby is a request that has waited behind other requests for some time, such as that of a
// candidate in a leader election. It may wait for days, so it is quiet: its node sends KeepAlives
// as if it were idle (R53). The votes that those KeepAlives bring may be about to expire when the
// lock becomes free. A standby therefore requests grants from all members (R65), because the grants
// of a majority need no votes.
//
// Safety does not depend on any of this, because a rarer message is the same as a lost one.

// noteStandby makes a waiting request a standby once it has been contended for long enough (R53).
// The node then stops the frequent KeepAlives that follow the end of an earlier request.
func (rq *requester) noteStandby(r *request) {
	if r.contention.standby || !r.contended() || rq.env.now < r.contention.since.Add(rq.env.timingOf(r).standbyAfter) {
		return
	}
	r.contention.standby = true
	rq.heartbeat.activeUntil = 0
}

// isQuiet reports whether the request is a standby that only waits for other requests to end (R53).
// It needs prompt replies again if a tree quorum is not up, or as soon as one member grants it.
func (r *request) isQuiet() bool {
	if !r.contention.standby || r.state != requestWaiting || r.fallback.wanted || r.quorumLoss.since != 0 {
		return false
	}
	for i := range r.targets.All() {
		if pr := &r.progress[i]; !pr.queued && pr.room != roomExhausted {
			return false
		}
	}
	return true
}

// quietRetryAt returns when a quiet standby repeats a Request that it sent at the given time.
//
// The retries follow a cycle on the wall clock, so all members get theirs together with one round
// of KeepAlives. Each request has its own phase, which is a multiple of timing.alignment. A member
// thus handles many retries in one wakeup, and a wakeup costs more than a message does.
func (rq *requester) quietRetryAt(r *request, sent Instant) Instant {
	tm := rq.env.timingOf(r)
	step := uint64(tm.alignment)
	steps := uint64(tm.quietRetry) / step
	cycle := steps * step
	phase := mix(rq.env.cfg.seed(), r.id.Counter) % steps * step
	// With the additional step, a small correction of the wall clock repeats no retry.
	latest := sent.Add(Duration(cycle + step))
	return latest - Instant((uint64(int64(latest)+rq.env.clock.wallOffset)+phase)%cycle)
}

// awaitsMajority reports whether a standby or a promoted request postpones a lease with the given
// deadlines, because the lease relies on votes that might expire before the remaining grants arrive
// (R53). The request would lose its place in that case (R23).
func (rq *requester) awaitsMajority(r *request, d deadlines) bool {
	keepsPlace := r.contention.standby || r.promoted()
	if !keepsPlace || d.until >= rq.env.now.Add(rq.env.timingOf(r).voteMargin) {
		return false
	}
	granting := rq.validity.validGrants(r, rq.env.now)
	if d.tree < d.until { // The lease relies on votes for the majority, which some members may no longer renew.
		granting = granting.Filter(func(i int) bool { return rq.env.peers[i].vote == VoteMajority })
	}
	return granting.Len() < rq.env.latest().majority()
}
