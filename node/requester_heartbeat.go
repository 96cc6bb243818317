package node

// heartbeat sends the KeepAlives that keep this node's grants and queued requests alive at each
// member. One KeepAlive covers all locks, so a lease costs no periodic messages of its own. While
// no tree quorum is up, KeepAlives also ask the members to switch to the fallback in which any
// majority can grant a lock (R33).
type heartbeat struct {
	env      *environment
	table    *requestTable
	validity *validity

	lastKeepAlive Instant // When KeepAlives were last sent or skipped.
	activeUntil   Instant // Until this time, the node expects another request (R53).
	pacedUntil    Instant // Until this time, a call may wait for a member that has failed (R53).
	votesWanted   int     // The number of requests that need the majority fallback.
	lingerUntil   Instant // Until when the majority fallback is requested on behalf of past requests.
	askedMajority bool    // The latest KeepAlives asked for the majority fallback.
}

// start sends the first KeepAlive to every member and schedules the next ones.
func (rq *requester) start() {
	rq.env.stayAwake()
	rq.heartbeat.sendKeepAlives()
	rq.env.timers.set(&rq.env.peerTimer, rq.env.now.Add(rq.env.pacedTiming.keepAliveIdle))
}

// checkPeers sends the KeepAlives that are due and detects members whose replies are overdue.
func (rq *requester) checkPeers() {
	if !rq.env.stopped && rq.isReplaced() {
		rq.stopReplaced()
	}
	every := rq.heartbeat.interval()
	if rq.env.now >= rq.heartbeat.lastKeepAlive.Add(every) {
		rq.heartbeat.sendOrSkipKeepAlives() // R71: an idle client skips most rounds.
	}
	// The timer also drives the retries for values and for the membership, which follow the pace.
	next := min(rq.heartbeat.lastKeepAlive.Add(every), rq.env.now.Add(rq.heartbeat.intervalFor(&rq.env.pacedTiming)))
	for i := range rq.env.peers {
		p := &rq.env.peers[i]
		if p.mismatch && rq.env.now >= p.mismatchAt.Add(2*rq.env.timing.ttl) {
			// The member has refused nothing for two lease TTLs, so its settings no longer conflict
			// with this node's, or it is down.
			rq.env.setMismatch(p, false)
		}
		if p.awaitingSince != 0 && !p.failed {
			next = min(next, rq.env.checkReplyTimeout(p))
		}
		rq.env.updateUp(p)
	}
	rq.env.timers.setEarlier(&rq.env.peerTimer, next)
}

// interval returns the time between KeepAlives. It follows the shortest TTL of a request (R72). It
// follows the pace instead while a call may wait for a member to return, or to be suspected (R53).
func (hb *heartbeat) interval() Duration {
	tm := hb.table.shortestTiming()
	if tm.ttl > tm.pace && hb.awaitsMembers() {
		tm = &hb.env.pacedTiming
	}
	return hb.intervalFor(tm)
}

// followPace makes KeepAlives follow the pace for a while (R53). Inspections, watches and contended
// requests need that, because they wait for members whose failure only a KeepAlive reveals.
func (hb *heartbeat) followPace() {
	hb.wake()
	hb.pacedUntil = hb.env.now.Add(hb.env.timing.pace)
	hb.env.timers.setEarlier(&hb.env.peerTimer, max(hb.env.now, hb.lastKeepAlive.Add(hb.interval())))
}

// awaitRemainingGrants makes KeepAlives follow the pace while a contended request has some of its
// grants (R53). A member that has queued the request owes no reply, so only a KeepAlive reveals its
// death.
func (hb *heartbeat) awaitRemainingGrants(r *request) {
	if hb.env.timing.ttl > hb.env.timing.pace && r.contended() && !hb.validity.validGrants(r, hb.env.now).Empty() {
		hb.followPace()
	}
}

// awaitsMembers reports whether followPace is in effect, a request lacks a tree quorum, or this
// node lacks any quorum.
func (hb *heartbeat) awaitsMembers() bool {
	return hb.env.now < hb.pacedUntil || hb.votesWanted > 0 || !hb.env.hasQuorum(hb.env.upSet())
}

// intervalFor returns the time between KeepAlives under one TTL. It is shorter while this node
// holds a lock or may hold one soon, so that a partition finds the lease with most of its validity
// left.
func (hb *heartbeat) intervalFor(tm *timing) Duration {
	switch {
	case hb.table.holding > 0:
		return tm.keepAliveHolding
	case hb.table.standbys < len(hb.table.requests), hb.env.now < hb.activeUntil: // R53: a lease may begin soon.
		return hb.waitingInterval(tm)
	}
	return tm.keepAliveIdle
}

// waitingInterval returns the time between the KeepAlives of a node that may hold a lock soon
// (R53). The next reply must arrive before a vote expires. Otherwise a lease could begin and expire
// before its caller is notified, and the same could happen to every later request.
func (hb *heartbeat) waitingInterval(tm *timing) Duration {
	replyTimeout := tm.replyTimeoutFor(hb.env.maxRoundTrip(hb.env.upSet()))
	if tm.keepAliveWaiting+replyTimeout > tm.treeVoteValidity {
		return tm.keepAliveHolding
	}
	return tm.keepAliveWaiting
}

// sendKeepAlives sends a KeepAlive to every member, which renews all grants of this node.
func (hb *heartbeat) sendKeepAlives() {
	hb.lastKeepAlive = hb.env.now
	hb.env.endRest()
	if !hb.env.isRunning() { // A KeepAlive after Goodbye would register this node again (R15).
		return
	}
	hb.askedMajority = hb.needsMajority()
	for i := range hb.env.peers {
		hb.sendKeepAlive(&hb.env.peers[i])
	}
}

// sendKeepAlive renews this node's grants at a member. A member that has not replied for a lease
// TTL gets a probe instead, which asks for a reply but renews nothing (R22).
func (hb *heartbeat) sendKeepAlive(p *peer) {
	if hb.env.suspected(p) {
		hb.env.send(&Message{Type: MsgInspect, To: p.name, ToIncarnation: p.inc, Sent: hb.env.now})
	}
	hb.env.sendToMember(p, &Message{
		Type:         MsgKeepAlive,
		Echo:         p.lastAckSent,
		NeedMajority: hb.askedMajority,
		Requests:     uint32(p.requests),
		Overloaded:   hb.env.overload.own,
	})
}

// keepAliveSoon schedules KeepAlives for the end of the current step.
func (hb *heartbeat) keepAliveSoon() {
	hb.env.stayAwake()
	hb.lastKeepAlive = hb.env.now.Add(-hb.env.timing.keepAliveIdle)
	hb.env.timers.setEarlier(&hb.env.peerTimer, hb.env.now)
}

// handleProbeReply resumes KeepAlives to a member that had been silent for a lease TTL and has now
// answered a probe. The reply proves that the link works in both directions again (R22).
func (hb *heartbeat) handleProbeReply(p *peer) {
	if hb.env.suspected(p) && hb.env.isRunning() {
		p.lastReply = hb.env.now
		p.awaitingSince = 0
		p.failed = false
		hb.env.updateUp(p)
		hb.sendKeepAlive(p)
	}
}

// handleKeepAliveAck records a member's wall clock and its highest fencing token. It also records
// whether the member accepts tokens, whether it can reach this node, and whether it sees a newer
// process under this node's name.
func (rq *requester) handleKeepAliveAck(p *peer, m *Message) {
	p.unreachableAt = m.UnreachableAt
	rq.env.noteCondition(p, m)
	p.lastAckSent = m.Sent
	p.highestToken = m.HighWater // This also corrects a wrong value from an earlier reply.
	// Until its directory ID is written, a node cannot be told apart from another one with its name.
	p.reportsRival = m.Rival.Compare(rq.env.inc) > 0 && m.Echo > rq.env.disk.anonymousUntil
	rq.readWallClock(p, m)
	if p.refusesTokens && m.AcceptsTokens {
		p.refusesTokens = false
		rq.env.reexamine = true
	}
	if p.reportsRival {
		rq.env.timers.setEarlier(&rq.env.peerTimer, rq.env.now)
	}
	rq.extendShortGrants(p, m)
	rq.callers.scheduleUnnotified()
}

// isReplaced reports whether a newer process runs under this node's name (R30). It takes two
// members to establish that, so that one faulty member cannot stop a node. One member suffices if
// there is no second one.
func (rq *requester) isReplaced() bool {
	reports := 0
	others := len(rq.env.peers)
	if rq.env.self >= 0 {
		others--
	}
	for i := range rq.env.peers {
		if rq.env.peers[i].reportsRival {
			reports++
		}
	}
	return reports > 0 && reports >= min(2, others)
}

// stopReplaced ends all calls and silences the node.
func (rq *requester) stopReplaced() {
	rq.env.stopped = true
	// The lock holders on this node may keep working until their lease deadlines, so the grants
	// must not be released.
	rq.abandonGrants(func(*caller) bool { return true })
	rq.endAll(FailClosed, LossReplaced)
	rq.env.emit(Event{Type: EventReplaced})
}
