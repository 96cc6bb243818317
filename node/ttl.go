package node

import "cmp"

// All members have the same lease TTL, and a client learns it from their messages (R29).

// LeaseTTL returns the TTL of the members, or zero at a client that has not heard from one yet.
func (n *Core) LeaseTTL() Duration { return n.membersTTL() }

func (sh *shared) membersTTL() Duration {
	if sh.membership.CanVote() {
		return sh.timing.ttl
	}
	return sh.learnedTTL
}

// deriveTiming derives the durations from the settings, and from what a client has learned. A
// client has no grant before it has learned the TTL, so safety does not depend on its own setting.
func (sh *shared) deriveTiming() {
	t := newTiming(cmp.Or(sh.learnedTTL, sh.cfg.LeaseTTL, MaxPace), sh.cfg.Drift)
	sh.timing = t
	sh.pacedTiming = newTiming(t.pace, sh.cfg.Drift)
}

// setMembersTTL makes a client use what it has learned about the members' TTL.
func (rq *requester) setMembersTTL(ttl Duration) {
	rq.learnedTTL = ttl
	rq.deriveTiming()
	rq.membership.SetTTL(int64(rq.timing.ttl))
	rq.valueMachine.SetTTL(int64(rq.timing.ttl), int64(rq.timing.pace))
	for _, r := range rq.short {
		r.ownTiming = rq.newOwnTiming(r.ttl)
	}
}

// checkTTL records the lease TTL of a message, and reports whether it is compatible with this
// node's (R29). The argument namesake is the voter with the sender's name, or nil.
func (rq *requester) checkTTL(namesake *peer, m *Message) bool {
	if namesake != nil {
		namesake.ttl = m.TTL
	}
	switch {
	case m.TTL == 0: // The sender is a client.
		return true
	case rq.membership.CanVote():
		return m.TTL == rq.timing.ttl
	case namesake == nil: // No reply of this sender counts (R37).
		return true
	}
	rq.learnTTL(m.TTL)
	// The members that a client knows may all have been replaced, so it accepts a configuration from
	// a node with any TTL.
	return m.Membership != nil || m.TTL == rq.learnedTTL
}

// learnTTL makes a client follow the TTL that a member has just reported, if more members report
// that TTL than the current one. One misconfigured member thus does not affect the client (R29).
func (rq *requester) learnTTL(ttl Duration) {
	if ttl == rq.learnedTTL {
		return
	}
	if rq.learnedTTL != 0 && rq.countReports(ttl) <= rq.countReports(rq.learnedTTL) {
		return
	}
	rq.setMembersTTL(ttl)
	rq.reexamine = true
	rq.timers.setEarlier(&rq.peerTimer, rq.now) // It was set for the previous TTL.
	for i := range rq.peers {
		if other := &rq.peers[i]; other.mismatch && other.ttl == ttl {
			rq.setMismatch(other, false)
			rq.heartbeat.keepAliveSoon()
		}
	}
}

// countReports returns the number of members whose latest message carried the given TTL.
func (pt *peerTable) countReports(ttl Duration) (count int) {
	for i := range pt.peers {
		if pt.peers[i].ttl == ttl {
			count++
		}
	}
	return count
}
