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
	hb.env.rest.idleRounds++
	// A resting client still sends one round in each cycle, so that it follows changes of the
	// members.
	cycle := uint64(max(1, hb.env.timing.rest/hb.env.timing.keepAliveIdle))
	if hb.env.rest.idleRounds%cycle == mix(hb.env.cfg.seed(), 0)%cycle {
		hb.sendKeepAlives()
		return
	}
	hb.skipKeepAlives()
}

// mayRest reports whether this node is a client without work, whose view of the members is worth
// keeping (R71).
func (hb *heartbeat) mayRest() bool {
	switch {
	case hb.env.membership.CanVote(), len(hb.table.requests) > 0, hb.askedMajority:
		return false
	case hb.env.now < max(hb.activeUntil, hb.env.rest.awakeUntil):
		return false
	case !hb.env.latest().Committed(), hb.env.changing(), !hb.env.hasQuorum(hb.env.upSet()):
		return false
	}
	return !slices.ContainsFunc(hb.env.peers, hb.env.isInTransition)
}

// isInTransition reports whether a member is neither clearly up nor clearly down. Its state may
// then change soon, or is known only as long as the member keeps reporting it.
func (env *environment) isInTransition(p peer) bool {
	if env.isUp(&p) {
		return p.awaitingSince != 0
	}
	answers := !env.suspected(&p) || p.mismatch || env.now < p.reported.until
	return answers || p.up || env.now < p.upChangedAt.Add(env.timing.activeLinger)
}

// skipKeepAlives skips one round. The members that are up count as if they had repeated their
// latest replies, except that no grant or vote is renewed.
func (hb *heartbeat) skipKeepAlives() {
	hb.lastKeepAlive = hb.env.now
	hb.env.rest.resting = true
	for i := range hb.env.peers {
		p := &hb.env.peers[i]
		p.outdated = true
		if !hb.env.isUp(p) {
			continue
		}
		p.lastReply = hb.env.now
		p.reported.until = hb.env.now.Add(hb.env.timing.ttl)
		if _, known := hb.env.wallClockOf(p); known {
			p.wallAt = hb.env.now
		}
	}
}

// endRest prepares for a round of KeepAlives. A member may have restarted during a rest, so its
// reply may have to wait for a new connection.
func (env *environment) endRest() {
	if env.rest.resting {
		env.rest.resting = false
		env.rest.reconnectedBy = env.now.Add(connectRoundTrips * env.maxDistance(env.upSet()))
	}
}

// wake ends a rest because the node has work (R71). It must precede the messages of that work, so
// that the members' clocks and votes arrive no later than their replies.
func (hb *heartbeat) wake() {
	hb.env.stayAwake()
	for i := range hb.env.peers {
		hb.env.peers[i].forgetKeptClock()
	}
	if hb.env.rest.resting {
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
func (env *environment) stayAwake() { env.rest.awakeUntil = env.now.Add(env.timing.activeLinger) }

// isOutdated reports whether this node rests, or has just woken and still expects the first reply
// of some member. A suspected member needs two round trips for that reply (R22). Without a quorum,
// the node waits for a lease TTL, because the members may have become slow during the rest.
func (env *environment) isOutdated() bool {
	if !slices.ContainsFunc(env.peers, func(p peer) bool { return p.outdated }) {
		return false
	}
	wait := env.timing.ttl
	if up := env.upSet(); env.hasQuorum(up) {
		wait = 2 * env.timing.replyTimeoutFor(env.maxRoundTrip(up))
	}
	return env.rest.resting || env.now < env.rest.reconnectedBy.Add(wait)
}
