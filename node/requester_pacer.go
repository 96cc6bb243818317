package node

// batchSize is the number of requests that a node re-examines in one pacing interval.
const batchSize = 256

// pacer spreads the periodic work for requests over time (R56).
//
// When a member fails or returns, every request must be re-examined. Doing that for thousands of
// locks in one step would delay KeepAlives and their answers. More members would then look failed,
// which causes more of the same work, until the leases expire.
type pacer struct {
	timer
	intervalEnd Instant    // When the current pacing interval ends.
	used        int        // The number of requests scheduled in the current interval.
	backlog     []*request // The requests that wait for a later interval, oldest first.

	// A pass visits all requests, from the last to the first. It misses none when a request ends,
	// because the last request then moves to a lower index.
	unvisited int  // The number of requests that the current pass has yet to visit.
	repeat    bool // Another pass must follow the current one.
}

// schedulePaced schedules a request to be examined in this step. If the request holds or has lost
// its lock, and batchSize requests have already been scheduled in the current pacing interval,
// schedulePaced postpones the request to a later interval.
func (rt *requestTable) schedulePaced(r *request) {
	p := &rt.pacer
	paced := r.state == requestHolding || r.entry.expired
	switch {
	case r.entry.postponed, r.entry.scheduled:
	case !paced, len(p.backlog) == 0 && rt.takeFromBatch():
		rt.schedule(r)
	default:
		r.entry.postponed = true
		p.backlog = append(p.backlog, r)
		rt.env.timers.setEarlier(p, p.intervalEnd)
	}
}

// scheduleAllPaced schedules all requests to be examined, as fast as the pacing allows.
func (rt *requestTable) scheduleAllPaced() {
	rt.pacer.repeat = true
	rt.scheduleNextBatch()
}

// takeFromBatch reports whether one more request may be examined in the current pacing interval,
// and counts that request.
func (rt *requestTable) takeFromBatch() bool {
	p := &rt.pacer
	if rt.env.now >= p.intervalEnd {
		p.intervalEnd = rt.env.now.Add(rt.env.timing.pacing)
		p.used = 0
	}
	p.used++
	return p.used <= batchSize
}

// scheduleNextBatch schedules as many requests as the current interval allows. The backlog and the
// pass take turns, so that neither can starve the other.
func (rt *requestTable) scheduleNextBatch() {
	p := &rt.pacer
	for p.continuesPass(len(rt.requests)) || len(p.backlog) > 0 {
		if !rt.takeFromBatch() {
			rt.env.timers.setEarlier(p, p.intervalEnd)
			return
		}
		passIsNext := len(p.backlog) == 0 || p.used%2 == 0
		if p.unvisited > 0 && passIsNext {
			p.unvisited--
			rt.schedule(rt.requests[p.unvisited])
			continue
		}
		if r := p.backlog[0]; r.entry.postponed { // The flag is cleared if the request has ended.
			r.entry.postponed = false
			rt.schedule(r)
		}
		p.backlog = p.backlog[1:]
	}
	p.backlog = nil
}

// continuesPass reports whether a pass over the given number of requests is in progress. It begins
// the next pass if one is due.
func (p *pacer) continuesPass(requests int) bool {
	p.unvisited = min(p.unvisited, requests)
	if p.unvisited == 0 && p.repeat {
		p.unvisited = requests
		p.repeat = false
	}
	return p.unvisited > 0
}
