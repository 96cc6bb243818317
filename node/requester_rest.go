package node

import "slices"

// A client that holds, requests and watches nothing has no state at the members, so its KeepAlives
// renew nothing. They only keep its view of the members fresh. Such a client rests: it skips most
// rounds of KeepAlives, and sends a round as soon as it has work again (R71).
//
// Safety does not depend on resting, because a skipped KeepAlive has the same effect as a lost one.

// connectRoundTrips is the number of round trips in which a node connects to a member: one each for
// TCP, TLS and the transport's hello.
const connectRoundTrips = 3

// rest is the state of a client's rest (R71).
type rest struct {
	resting    bool    // The latest round of KeepAlives was skipped.
	idleRounds uint64  // The number of rounds that were due while the client could rest.
	awakeUntil Instant // The client does not rest before this time.
	// When the connections that were closed during the latest rest should be open again, or zero.
	reconnectedBy Instant
}

// sendOrSkipKeepAlives handles a round of KeepAlives that is due. Each client sends at its own
// position in the cycle of rounds, so clients that have started together do not send together.
func (hb *heartbeat) sendOrSkipKeepAlives() {
	if !hb.mayRest() {
		hb.sendKeepAlives()
		return
	}
	hb.idleRounds++
	// A resting client still sends one round in each cycle, so that it follows changes of the members.
	cycle := uint64(max(1, hb.timing.rest/hb.timing.keepAliveIdle))
	if hb.idleRounds%cycle == mix(hb.cfg.seed(), 0)%cycle {
		hb.sendKeepAlives()
		return
	}
	hb.skipKeepAlives()
}

// mayRest reports whether this node is a client without work, whose view of the members is worth
// keeping (R71).
func (hb *heartbeat) mayRest() bool {
	switch {
	case hb.membership.CanVote(), len(hb.table.requests) > 0, hb.askedMajority:
		return false
	case hb.now < max(hb.activeUntil, hb.awakeUntil):
		return false
	case !hb.latest().Committed(), hb.changing(), !hb.hasQuorum(hb.upSet()):
		return false
	}
	return !slices.ContainsFunc(hb.peers, hb.isInTransition)
}

// isInTransition reports whether a member is neither clearly up nor clearly down. Its state may
// then change soon, or is known only as long as the member keeps reporting it.
func (sh *shared) isInTransition(p peer) bool {
	if sh.isUp(&p) {
		return p.awaitingSince != 0
	}
	answers := !sh.suspected(&p) || p.mismatch || sh.now < p.reported.until
	return answers || p.up || sh.now < p.upChangedAt.Add(sh.timing.activeLinger)
}

// skipKeepAlives skips one round. The members that are up count as if they had repeated their
// latest replies, except that no grant or vote is renewed.
func (hb *heartbeat) skipKeepAlives() {
	hb.lastKeepAlive = hb.now
	hb.resting = true
	for i := range hb.peers {
		p := &hb.peers[i]
		p.outdated = true
		if !hb.isUp(p) {
			continue
		}
		p.lastReply = hb.now
		p.reported.until = hb.now.Add(hb.timing.ttl)
		if _, known := hb.wallClockOf(p); known {
			p.wallAt = hb.now
		}
	}
}

// endRest prepares for a round of KeepAlives. A member may have restarted during a rest, so its
// reply may have to wait for a new connection.
func (sh *shared) endRest() {
	if sh.resting {
		sh.resting = false
		sh.reconnectedBy = sh.now.Add(connectRoundTrips * sh.maxDistance(sh.upSet()))
	}
}

// wake ends a rest because the node has work (R71). It must precede the messages of that work, so
// that the members' clocks and votes arrive no later than their replies.
func (hb *heartbeat) wake() {
	hb.stayAwake()
	for i := range hb.peers {
		hb.peers[i].forgetKeptClock()
	}
	if hb.resting {
		hb.sendKeepAlives()
	}
}

// forgetKeptClock discards a reading of the member's wall clock that a rest has kept. The expiry of
// values needs a recent reading.
func (p *peer) forgetKeptClock() {
	if p.outdated {
		p.wallAt = 0
	}
}

// stayAwake prevents a rest for the next two lease TTLs.
func (sh *shared) stayAwake() { sh.awakeUntil = sh.now.Add(sh.timing.activeLinger) }

// isOutdated reports whether this node rests, or has just woken and still expects the first reply
// of some member. A suspected member needs two round trips for that reply (R22). Without a quorum,
// the node waits for a lease TTL, because the members may have become slow during the rest.
func (sh *shared) isOutdated() bool {
	if !slices.ContainsFunc(sh.peers, func(p peer) bool { return p.outdated }) {
		return false
	}
	wait := sh.timing.ttl
	if up := sh.upSet(); sh.hasQuorum(up) {
		wait = 2 * sh.timing.replyTimeoutFor(sh.maxRoundTrip(up))
	}
	return sh.resting || sh.now < sh.reconnectedBy.Add(wait)
}
