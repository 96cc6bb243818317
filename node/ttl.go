package node

import "cmp"

// All members have the same lease TTL, and a client learns it from their messages (R29).

// LeaseTTL returns the TTL of the members, or zero at a client that has not heard from one yet.
func (n *Core) LeaseTTL() Duration { return n.env.membersTTL() }

func (env *environment) membersTTL() Duration {
	if env.membership.CanVote() {
		return env.timing.ttl
	}
	return env.learnedTTL
}

// deriveTiming derives the durations from the settings, and from what a client has learned. A
// client has no grant before it has learned the TTL, so safety does not depend on its own setting.
func (env *environment) deriveTiming() {
	t := newTiming(cmp.Or(env.learnedTTL, env.cfg.LeaseTTL, MaxPace), env.cfg.Drift)
	env.timing = t
	env.pacedTiming = newTiming(t.pace, env.cfg.Drift)
}

// setMembersTTL makes a client use what it has learned about the members' TTL.
func (rq *requester) setMembersTTL(ttl Duration) {
	rq.env.learnedTTL = ttl
	rq.env.deriveTiming()
	rq.env.membership.SetTTL(int64(rq.env.timing.ttl))
	rq.env.valueMachine.SetTTL(int64(rq.env.timing.ttl), int64(rq.env.timing.pace))
	for _, r := range rq.table.short {
		r.ttl.timing = rq.env.newOwnTiming(r.ttl.duration)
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
	case rq.env.membership.CanVote():
		return m.TTL == rq.env.timing.ttl
	case namesake == nil: // No reply of this sender counts (R37).
		return true
	}
	rq.learnTTL(m.TTL)
	// The members that a client knows may all have been replaced, so it accepts a configuration from
	// a node with any TTL.
	return m.Membership != nil || m.TTL == rq.env.learnedTTL
}

// learnTTL makes a client follow the TTL that a member has just reported, if more members report
// that TTL than the current one. One misconfigured member thus does not affect the client (R29).
func (rq *requester) learnTTL(ttl Duration) {
	if ttl == rq.env.learnedTTL {
		return
	}
	if rq.env.learnedTTL != 0 && rq.env.countReports(ttl) <= rq.env.countReports(rq.env.learnedTTL) {
		return
	}
	rq.setMembersTTL(ttl)
	rq.env.reexamine = true
	rq.env.timers.setEarlier(&rq.env.peerTimer, rq.env.now) // It was set for the previous TTL.
	for i := range rq.env.peers {
		if other := &rq.env.peers[i]; other.mismatch && other.ttl == ttl {
			rq.env.setMismatch(other, false)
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
