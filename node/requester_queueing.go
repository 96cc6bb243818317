package node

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
