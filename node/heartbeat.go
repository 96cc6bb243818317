package node

import (
	"slices"

	"github.com/treequorum/dmutex/node/internal/mutant"
	"github.com/treequorum/dmutex/quorum"
)

// heartbeat sends the KeepAlives that renew this node's session at each member. One session covers
// all locks, so an idle lease costs no messages of its own. KeepAlives also carry the request for
// majority votes (R33).
type heartbeat struct {
	*shared
	table    *requestTable
	validity *validity

	lastKeepAlive Instant // When KeepAlives were last sent.
	votesWanted   int     // The number of requests that want majority votes.
	treeLostAt    Instant // When a request last found no tree quorum among the members that are up.
	askedMajority bool    // The latest KeepAlives requested majority votes.
}

// startRequester opens a session at every member.
func (rq *requester) startRequester() {
	rq.heartbeat.sendKeepAlives()
	rq.timers.set(&rq.peerTimer, rq.now.Add(rq.timing.keepAliveIdle))
}

// checkPeers sends the KeepAlives that are due and detects members whose replies are overdue.
func (rq *requester) checkPeers() {
	if !rq.stopped && rq.isReplaced() {
		rq.stopReplaced()
	}
	every := rq.heartbeat.interval()
	if rq.now >= rq.heartbeat.lastKeepAlive.Add(every) {
		rq.heartbeat.sendKeepAlives()
	}
	next := rq.heartbeat.lastKeepAlive.Add(every)
	for i := range rq.peers {
		p := &rq.peers[i]
		if p.mismatch && rq.now >= p.mismatchAt.Add(2*rq.timing.ttl) {
			// A member that still had other settings would have refused a message since.
			rq.setMismatch(p, false)
		}
		if p.awaitingSince != 0 && !p.failed {
			next = min(next, rq.checkReplyTimeout(p))
		}
		rq.updateUp(p)
	}
	rq.timers.setEarlier(&rq.peerTimer, next)
}

// interval returns the time between KeepAlives. It is shorter while this node holds a lock or may
// hold one soon, so that a partition finds the lease with most of its validity left.
func (hb *heartbeat) interval() Duration {
	switch {
	case hb.table.holding > 0 && hb.askedMajority:
		return hb.timing.keepAliveMajority
	case hb.table.holding > 0:
		return hb.timing.keepAliveHolding
	case slices.ContainsFunc(hb.table.requests, (*request).needsFreshVotes): // R53
		return hb.timing.keepAliveWaiting
	}
	return hb.timing.keepAliveIdle
}

// sendKeepAlives renews the session at every member.
func (hb *heartbeat) sendKeepAlives() {
	hb.lastKeepAlive = hb.now
	if hb.closed || hb.stopped { // R15: a KeepAlive would open a new session.
		return
	}
	hb.askedMajority = hb.needsMajority()
	for i := range hb.peers {
		hb.sendKeepAlive(&hb.peers[i], hb.askedMajority)
	}
}

// keepAliveSoon schedules KeepAlives for the end of the current step.
func (hb *heartbeat) keepAliveSoon() {
	hb.lastKeepAlive = hb.now.Add(-hb.timing.keepAliveIdle)
	hb.timers.setEarlier(&hb.peerTimer, hb.now)
}

// handleProbeReply clears the suspicion of a member. The reply proves that the link works in both
// directions again (R22).
func (hb *heartbeat) handleProbeReply(p *peer) {
	if hb.suspected(p) && !hb.closed && !hb.stopped {
		p.lastReply, p.awaitingSince, p.failed = hb.now, 0, false
		hb.updateUp(p)
		hb.sendKeepAlive(p, hb.askedMajority)
	}
}

// updateVoteRequest decides whether a request needs majority votes (R33).
//
// A request needs them while no tree quorum is up. Once a tree quorum is back, a holder keeps
// requesting them until the tree rule alone supports its lease. A waiter keeps requesting them for
// a fixed time, so that the votes do not flap.
func (hb *heartbeat) updateVoteRequest(r *request, up quorum.Set) {
	switch {
	case hb.cfg.TreeOnly:
	case !hb.underSome(up, func(l *list, up quorum.Set) bool { return hb.treeOf(r, l).Contains(up) }):
		r.treeLostAt, hb.treeLostAt = hb.now, hb.now
		hb.requestVotes(r)
	case !r.wantsVotes:
	case r.state == requestHolding:
		if hb.validity.holdsByTree(r, up) {
			r.byMajority = false
			hb.endVoteRequest(r)
		}
	case hb.now >= r.treeLostAt.Add(hb.timing.majorityLinger):
		hb.endVoteRequest(r)
	}
}

// requestVotes starts to request majority votes. The KeepAlives go out before any Request, because
// the reply to a Request would carry a tree vote and so delay the member's switch (R14).
func (hb *heartbeat) requestVotes(r *request) {
	if r.wantsVotes {
		return
	}
	r.wantsVotes = true
	hb.votesWanted++
	hb.countRule(33)
	if !hb.askedMajority {
		hb.sendKeepAlives()
	}
	hb.timers.setEarlier(&hb.peerTimer, hb.lastKeepAlive.Add(hb.interval()))
}

// endVoteRequest records that a request no longer needs majority votes.
func (hb *heartbeat) endVoteRequest(r *request) {
	if r.wantsVotes {
		r.wantsVotes = false
		hb.votesWanted--
	}
}

// needsMajority reports whether KeepAlives should request majority votes.
func (hb *heartbeat) needsMajority() bool {
	return hb.votesWanted > 0 ||
		hb.table.holding == 0 && hb.treeLostAt != 0 &&
			hb.now < hb.treeLostAt.Add(hb.timing.majorityLinger)
}

// handleKeepAliveAck records what a member reports about itself and about this node.
func (rq *requester) handleKeepAliveAck(p *peer, m *Message) {
	p.unreachableAt = m.UnreachableAt
	p.lastAckSent = m.Sent
	p.reportsRival = m.Rival.Compare(rq.inc) > 0
	// An older reply would give a stale reading of the member's wall clock.
	if rq.now < m.Echo.Add(rq.timing.staleAfter) {
		p.wallOffset = int64(m.Wall) - int64(rq.now)
		rq.updateAgreedTime()
	}
	if p.noHighWater && m.HighWaterKnown {
		p.noHighWater, rq.reexamine = false, true
	}
	if p.reportsRival {
		rq.timers.setEarlier(&rq.peerTimer, rq.now)
	}
}

// isReplaced reports whether a newer process runs under this node's name (R30). It takes two
// members to establish that, so that one faulty member cannot stop a node. One member suffices if
// there is no second one.
func (rq *requester) isReplaced() bool {
	if rq.mutants.Has(mutant.NotReplaced) {
		return false
	}
	reports, others := 0, len(rq.peers)
	if rq.self >= 0 {
		others--
	}
	for i := range rq.peers {
		if rq.peers[i].reportsRival {
			reports++
		}
	}
	return reports > 0 && reports >= min(2, others)
}

// stopReplaced ends all calls and silences the node.
func (rq *requester) stopReplaced() {
	rq.countRule(30)
	rq.stopped = true
	// The callers may keep working until their deadlines, so the grants must not be released.
	rq.abandonGrants(func(*caller) bool { return true })
	rq.endAll(FailClosed, LossReplaced)
	rq.emit(Event{Type: EventReplaced})
}
