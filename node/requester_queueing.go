package node

import "slices"

// A member reads the messages of a node in order. While it is still answering earlier messages, a
// later one is therefore queued and not lost, and a copy would only lengthen the queue (R16).

// answerProgress records how far a member has come in answering this node's messages.
type answerProgress struct {
	arrived Instant // When the latest answer arrived, or zero.
	sent    Instant // The member has answered a message that was sent at or after this time.
}

// noteAnswer records an answer to a message that was sent at or after the given time.
func (env *environment) noteAnswer(p *peer, sent Instant) {
	p.answer.arrived = env.now
	if sent <= env.now {
		p.answer.sent = max(p.answer.sent, sent)
	}
}

// noteEcho records a reply of the lock protocol. An unsolicited one shows progress only by a later
// echo, because a member that receives nothing may still send it.
func (rq *requester) noteEcho(p *peer, m *Message) {
	p.forgetReleases(m.Echo)
	if m.Echo > p.answer.sent || !rq.isUnsolicited(p, m) {
		rq.env.noteAnswer(p, m.Echo)
	}
}

// isUnsolicited reports whether the member may have sent a reply on its own initiative.
func (rq *requester) isUnsolicited(p *peer, m *Message) bool {
	if m.Type == MsgGrant || m.Type == MsgQueued {
		r := rq.table.current(m)
		return r != nil && r.progress[p.id].queued
	}
	return m.Type == MsgValidate || m.Type == MsgInquire
}

// retryFrom returns the time from which the timers of an unanswered message count. An answer to a
// later message shows that this one is lost. The messages of one step share their send time, so an
// answer with the same time does not show that.
func (env *environment) retryFrom(p *peer, sent Instant) Instant {
	if p.answer.sent > sent {
		return sent
	}
	return max(sent, p.answer.arrived)
}

// sentRelease is a Release that may cross a reply to its request.
type sentRelease struct {
	id   RequestID
	sent Instant
}

// noteRelease remembers a Release to a member that may still grant the request. A slower member than
// those of the quorum does so for every request, and a second Release for each would keep it slow.
func (env *environment) noteRelease(p *peer, id RequestID) {
	if len(p.releases) >= env.cfg.Limits.Calls {
		p.releases = p.releases[1:]
	}
	p.releases = append(p.releases, sentRelease{id, env.now})
}

// forgetReleases drops the Releases that a member has received or lost, according to an echo.
func (p *peer) forgetReleases(echo Instant) {
	for len(p.releases) > 0 && p.releases[0].sent <= echo {
		p.releases = p.releases[1:]
	}
}

// isReleaseQueued reports whether the member had not come as far as the Release of a request when it
// sent its latest reply (R8).
func (p *peer) isReleaseQueued(id RequestID) bool {
	return slices.ContainsFunc(p.releases, func(r sentRelease) bool { return r.id == id })
}
