package node

import "github.com/treequorum/dmutex/quorum"

// The failure detector decides which members a requester contacts. A wrong decision costs time, but
// it never violates mutual exclusion: only the unexpired replies that a requester has received
// decide who holds a lock.

// peerTimer fires when KeepAlives are due or a reply is overdue.
type peerTimer struct{ timer }

// isUp reports whether the member is worth sending requests to (R21).
func (sh *shared) isUp(p *peer) bool {
	return !p.failed && !p.notReady && !p.mismatch && !p.behind && sh.answeredWithin(p, sh.timing.grantValidity)
}

// answeredWithin reports whether the member has answered a message that was sent less than d ago.
// A member whose replies keep arriving may still be too slow for that.
func (sh *shared) answeredWithin(p *peer, d Duration) bool {
	return p.id == sh.self || sh.now < p.lastEcho().Add(d)
}

// answeringWithin returns the members in s that have answered a message that was sent less than d
// ago.
func (sh *shared) answeringWithin(s quorum.Set, d Duration) quorum.Set {
	return s.Filter(func(i int) bool { return sh.answeredWithin(&sh.peers[i], d) })
}

// suspected reports whether the member has not replied for a whole lease TTL (R22). Such a member
// may still receive this node's messages. If this node kept sending KeepAlives, the member would
// keep grants that this node cannot use and that no other node can get.
func (sh *shared) suspected(p *peer) bool {
	return p.id != sh.self && sh.now >= p.lastReply.Add(sh.timing.ttl)
}

// upSet returns the members that are up.
func (sh *shared) upSet() quorum.Set { return sh.peersWhere(sh.isUp) }

// lateSet returns the members that have just missed a reply deadline. One lost packet is enough for
// that, so they are probably still running.
func (sh *shared) lateSet() quorum.Set {
	return sh.peersWhere(func(p *peer) bool { return sh.now < p.lateUntil && !p.notReady })
}

// updateUp checks whether the member has gone up or down. A change makes all requests reconsider
// which members they contact.
func (sh *shared) updateUp(p *peer) {
	if p.outdated && p.failed { // R71: the member may have been silent for the whole rest.
		p.lastReply = min(p.lastReply, sh.now.Add(-sh.timing.ttl))
	}
	p.behind = sh.isBehind(p)
	up := sh.isUp(p)
	if up == p.up {
		return
	}
	p.up = up
	p.upChangedAt = sh.now
	sh.reexamine = true
	if p.id == sh.self {
		return
	}
	switch {
	case up:
		sh.emit(Event{Type: EventPeerUp, Peer: p.name})
	case p.starting:
		sh.emit(Event{Type: EventPeerStarting, Peer: p.name})
	default:
		sh.emit(Event{Type: EventPeerDown, Peer: p.name})
	}
}

// awaitReply starts the reply timeout for a message that was sent at the given time.
func (sh *shared) awaitReply(p *peer, sent Instant) {
	p.awaitingSince = sent
	p.graceUntil = 0
	sh.timers.setEarlier(&sh.peerTimer, sh.replyDeadline(p))
}

// replyDeadline returns when the reply to the oldest unanswered message is overdue (R21).
func (sh *shared) replyDeadline(p *peer) Instant {
	return max(p.awaitingSince, sh.reconnectedBy).Add(sh.timing.replyTimeoutFor(p.roundTrip))
}

// replyTimeoutFor returns how long a reply may take. The timeout includes a margin above the
// round-trip time, because false alarms are expensive: they can make the members switch from tree
// quorums to the majority fallback, and that switch can cost holders their locks.
func (tm *timing) replyTimeoutFor(roundTrip Duration) Duration {
	return max(roundTrip+roundTrip/4, tm.replyTimeout)
}

// checkReplyTimeout marks a member as failed if its reply is overdue (R21), and returns when to
// check again. If this node is running late, the reply may have arrived without being read, so the
// member gets one extension.
func (sh *shared) checkReplyTimeout(p *peer) Instant {
	by := max(sh.replyDeadline(p), p.graceUntil)
	switch {
	case sh.now < by:
		return by
	case sh.late && p.graceUntil == 0:
		p.graceUntil = sh.now.Add(sh.timing.stallGrace)
		return p.graceUntil
	}
	p.failed = true
	p.lateUntil = sh.now.Add(sh.timing.retransmission)
	sh.stats.Substitutions++
	return forever
}

// setMismatch records whether the member runs with incompatible settings (R29).
func (sh *shared) setMismatch(p *peer, differs bool) {
	if differs {
		p.mismatchAt = sh.now
	}
	if differs == p.mismatch {
		return
	}
	p.mismatch = differs
	sh.reexamine = true
	if differs {
		sh.emit(Event{Type: EventPeerMismatch, Peer: p.name})
	}
	sh.updateUp(p)
}

// isStarting reports whether a member responds but must not grant locks yet.
func (sh *shared) isStarting(p *peer) bool {
	// A node without a configuration ignores the replies of voters, so they count as failed.
	failed := p.failed && sh.latest().Committed()
	return p.starting && !failed && !sh.suspected(p)
}

// untilQuorumStarts returns the time until so many members have ended their startup waits that a
// quorum is up. It returns zero if a quorum is up already, or if too few members are starting. The
// first start of a cluster needs all members.
func (sh *shared) untilQuorumStarts() Duration {
	ready := sh.upSet()
	var wait Duration
	suffices := func() bool {
		if sh.latest().Committed() {
			return sh.hasQuorum(ready)
		}
		return ready.Len() == len(sh.peers)
	}
	for !suffices() {
		var next *peer
		for i := range sh.peers {
			p := &sh.peers[i]
			earlier := next == nil || p.reported.readyAt < next.reported.readyAt
			if !ready.Has(i) && sh.isStarting(p) && earlier {
				next = p
			}
		}
		if next == nil {
			return 0
		}
		ready = ready.With(next.id)
		wait = max(0, next.reported.readyAt.Sub(sh.now))
	}
	return wait
}
