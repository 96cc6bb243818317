package node

import "cmp"

// All members have the same lease TTL (R29). A client learns that TTL from their messages, and uses
// it unless the client has a shorter one of its own (R72).
//
// A shorter TTL is safe because it only makes the client stop relying on a reply sooner. The
// startup wait, the pause between votes and the settling depend on the members' TTL, and therefore
// cover the replies to every client. Only the session timeout follows the client's TTL.

// provisionalTTL paces a client without a TTL until it has heard from a member. Such a client has
// no grant yet, so safety does not depend on this value.
const provisionalTTL = 3 * Second

// LeaseTTL returns the TTL of this node's leases, and the TTL of the members. Both are provisional
// at a client that has not heard from a member yet.
func (n *Node) LeaseTTL() (own, members Duration) { return n.timing.ttl, n.timing.membersTTL }

// deriveTiming derives the durations from the settings, and from what a client has learned.
func (sh *shared) deriveTiming() {
	t := newTiming(cmp.Or(sh.cfg.LeaseTTL, sh.learnedTTL, provisionalTTL), sh.cfg.Drift)
	t.membersTTL = max(t.ttl, sh.learnedTTL)
	t.versionSwitch = newTiming(t.membersTTL, sh.cfg.Drift).versionSwitch // The members set this pace.
	sh.timing = t
}

// setMembersTTL makes a client use what it has learned about the members' TTL.
func (sh *shared) setMembersTTL(ttl Duration) {
	sh.learnedTTL = ttl
	sh.deriveTiming()
	sh.membership.SetTTL(int64(sh.timing.ttl))
	sh.valueMachine.SetTTL(int64(sh.timing.ttl))
}

// checkTTL records the lease TTL of a message, and reports whether it is compatible with this
// node's (R29, R72). The argument namesake is the voter with the sender's name, or nil.
func (rq *requester) checkTTL(namesake *peer, m *Message) bool {
	if namesake != nil {
		namesake.ttl = m.TTL
	}
	switch {
	case rq.membership.CanVote() && namesake == nil && m.Directory == 0: // The sender is a client.
		return m.TTL <= rq.timing.ttl
	case rq.membership.CanVote():
		return m.TTL == rq.timing.ttl
	case namesake == nil: // No reply of this sender counts (R37).
		return true
	}
	rq.learnTTL(m.TTL)
	// The members that a client knows may all have been replaced, so it accepts a configuration from
	// a node with any TTL.
	return m.Membership != nil || rq.acceptsMemberTTL(m.TTL)
}

// learnTTL makes a client follow the TTL that a member has just reported, if more members report
// that TTL than the current one. One misconfigured member thus does not affect the client (R72).
func (rq *requester) learnTTL(ttl Duration) {
	if ttl == 0 || ttl == rq.learnedTTL {
		return
	}
	if rq.learnedTTL != 0 && rq.countReports(ttl) <= rq.countReports(rq.learnedTTL) {
		return
	}
	rq.setMembersTTL(ttl)
	rq.reexamine = true
	rq.timers.setEarlier(&rq.peerTimer, rq.now) // It was set for the previous TTL.
	for i := range rq.peers {
		if other := &rq.peers[i]; other.mismatch && rq.acceptsMemberTTL(other.ttl) {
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

// acceptsMemberTTL reports whether a client may use the replies of a member with the given TTL.
func (sh *shared) acceptsMemberTTL(ttl Duration) bool {
	return ttl == sh.learnedTTL && sh.timing.ttl <= ttl
}

// timeoutOf returns how long a member keeps a session without a message (R10, R72).
func (st *sessionTable) timeoutOf(s *session) Duration {
	return withDrift(s.ttl, st.cfg.Drift)
}
