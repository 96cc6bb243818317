package node

// A member ends the grant of a request with its own TTL sooner than the session (R72).
// requester_ttl.go has the requester's side.

// timeoutOf returns the silence after which the grant of a request ends (R10, R72).
func (mb *member) timeoutOf(q *queuedRequest) Duration {
	if q.ttl == 0 {
		return mb.env.timing.sessionTimeout
	}
	return withDrift(q.ttl, mb.env.cfg.Drift)
}

// setSilenceTimer makes the timer of a session fire in time for the timeout of a grant.
func (mb *member) setSilenceTimer(q *queuedRequest) {
	s := q.session
	if timeout := mb.timeoutOf(q); timeout < s.timeout {
		s.timeout = timeout
		mb.env.timers.setEarlier(s, s.lastHeard.Add(timeout))
	}
}

// endSilentGrants ends the granted requests of a session that has been silent for longer than their
// TTLs allow. Their IDs are not remembered as ended, so the requester may repeat them.
func (mb *member) endSilentGrants(s *session) {
	silence := mb.env.now.Sub(s.lastHeard)
	if silence < s.timeout {
		return
	}
	s.timeout = mb.env.timing.sessionTimeout
	var ended []*queuedRequest
	for _, q := range s.grants() {
		if silence >= mb.timeoutOf(q) { // R72: the request's own TTL has passed.
			ended = append(ended, q)
		} else {
			mb.setSilenceTimer(q)
		}
	}
	mb.holderLog.requestsTimedOut(ended)
	mb.endRequests(ended, EndTimedOut)
}
