package node

import "slices"

// A member answers the messages of a node in order. While it is still answering earlier messages, a
// later one is therefore queued and not lost, and a copy would only lengthen the queue (R16).

// latestAnswer records how far a member has come in answering this node's messages.
type latestAnswer struct {
	arrived Instant // When the latest answer arrived, or zero.
	sent    Instant // The latest answered message was sent at or after this time.
}

// noteAnswer records an answer to a message that was sent at the given time. That time is zero if it
// is unknown, as it is for a repeated message whose reply has no echo.
func (env *environment) noteAnswer(p *peer, sent Instant) {
	p.answer.arrived = env.now
	if 0 < sent && sent <= env.now {
		p.answer.sent = sent
	}
}

// noteEcho records a reply of the lock protocol. A member sends Validate and Inquire on its own
// initiative, so they show progress only by a later echo.
func (env *environment) noteEcho(p *peer, m *Message) {
	p.forgetReleases(m.Echo)
	isUnsolicited := m.Type == MsgValidate || m.Type == MsgInquire
	if !isUnsolicited || m.Echo > p.answer.sent {
		env.noteAnswer(p, m.Echo)
	}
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
