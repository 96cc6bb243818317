package node

// batchSize is the number of held locks that a node re-examines in one pacing interval.
const batchSize = 256

// pacer spreads the periodic work for held locks over time (R56).
//
// When a member fails or returns, every held lock must be re-examined. Doing that for thousands of
// locks in one step would delay KeepAlives and their answers. More members would then look failed,
// which causes more of the same work, until the leases expire.
type pacer struct {
	timer
	intervalEnd Instant    // When the current pacing interval ends.
	used        int        // The number of held locks scheduled in the current interval.
	backlog     []*request // The requests that wait for a later interval, oldest first.
}

// markPaced schedules a request to be examined in this step. If the request holds its lock and
// batchSize held locks have already been scheduled in the current pacing interval, markPaced
// postpones the request to a later interval.
func (rt *requestTable) markPaced(r *request) {
	p := &rt.pacer
	switch {
	case r.postponed, r.marked:
	case r.state != requestHolding, len(p.backlog) == 0 && rt.takeFromBatch():
		rt.mark(r)
	default:
		r.postponed = true
		p.backlog = append(p.backlog, r)
		rt.schedulePacer()
	}
}

// takeFromBatch reports whether one more held lock may be examined in the current pacing interval,
// and counts that lock.
func (rt *requestTable) takeFromBatch() bool {
	p := &rt.pacer
	if rt.now >= p.intervalEnd {
		p.intervalEnd = rt.now.Add(rt.timing.pacing)
		p.used = 0
	}
	p.used++
	return p.used <= batchSize
}

// markNextBatch schedules as many postponed requests as the current interval allows.
func (rt *requestTable) markNextBatch() {
	p := &rt.pacer
	for ; len(p.backlog) > 0 && rt.takeFromBatch(); p.backlog = p.backlog[1:] {
		// The flag is cleared if the request ended in the backlog.
		if r := p.backlog[0]; r.postponed {
			r.postponed = false
			rt.mark(r)
		}
	}
	if len(p.backlog) > 0 {
		rt.schedulePacer()
	}
}

// schedulePacer sets the timer for the next batch. A postponed request may have no timer of its
// own, so the pacer also wakes the node when the first lease expires (R20).
func (rt *requestTable) schedulePacer() {
	next := rt.pacer.intervalEnd
	if rt.earliestDeadline > rt.now {
		next = min(next, rt.earliestDeadline)
	}
	rt.timers.setEarlier(&rt.pacer, next)
}
