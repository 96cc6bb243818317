package node

import "github.com/treequorum/dmutex/node/internal/mutant"

// member is the role that grants locks. It keeps one grant and one queue for each lock, and one
// session for each requester. A client also has a member, which refuses every message.
type member struct {
	*shared
	sessionTable

	locks       map[string]*lockState // The locks that have a grant or a queue, by name.
	queued      int                   // The total length of all queues.
	grantNumber uint64                // The latest grant number, which is shared by all locks.
	highWater   highWater             // The fencing tokens that this member has accepted.

	started     Instant         // When this incarnation started.
	quarantined bool            // The member must not grant or vote yet (R13).
	quarantine  quarantineTimer // Fires when the quarantine ends.

	voted            Vote    // The latest vote that this member cast.
	votedAt          Instant // When this member cast that vote.
	majorityRequests int     // The number of sessions that request majority votes.

	former       listSet // The named lists that were once its own, or their heirs (R42).
	namedAt      Instant // When it began to name its current lists.
	tookUp       Instant // When it last added a list (R41).
	refusesUntil Instant // It refuses all messages until then, for lack of room (R39).
}

// startMember begins the quarantine of a member that has no memory of its earlier grants (R13).
func (mb *member) startMember() {
	mb.highWater.raise(mb.highWater.wallMark())
	mb.started = mb.now
	recoverNow := mb.cfg.Standalone
	mb.mutants.Override(mutant.HighWaterInQuarantine, &recoverNow, mb.isMember())
	if recoverNow {
		mb.highWater.startRecovery()
	}
	if !mb.cfg.Standalone {
		mb.extendQuarantine(mb.timing.quarantine) // R13
	}
	mb.extendQuarantine(mb.cfg.PersistentState.Quarantine)
}

// serve handles a message from a requester.
func (mb *member) serve(m *Message) {
	s := mb.renewSession(m)
	if s == nil {
		return
	}
	switch m.Type {
	case MsgKeepAlive:
		mb.handleKeepAlive(s, m)
	case MsgRequest:
		mb.handleRequest(s, m)
	case MsgYield:
		mb.handleYield(s, m)
	case MsgRelease:
		mb.handleRelease(s, m)
	case MsgValidateReply:
		mb.handleValidateReply(s, m)
	case MsgCommit:
		mb.handleCommit(s, m)
	case MsgReadHighWater:
		mb.reply(s, Message{
			Type: MsgHighWater, Round: m.Round, HighWaterKnown: mb.highWater.known,
			HighWater: mb.highWater.highest,
		})
	case MsgGoodbye:
		mb.endSession(s, EndShutdown)
		s.goodbye = true
		mb.timers.set(s, mb.now.Add(mb.timing.staleAfter))
	case MsgGrant, MsgQueued, MsgInquire, MsgValidate, MsgKeepAliveAck, MsgCommitted, MsgHighWater,
		MsgNotReady,
		MsgInspect, MsgInspection, MsgForce, MsgForced, MsgRelay, MsgRelayed, MsgGossip, maxMessageType:
	}
	if s.skipped { // R2: the requester is no longer suspected.
		s.skipped = false
		for _, lock := range sortedKeys(s.requests) {
			mb.grantNext(mb.locks[lock])
		}
	}
}

// addressed reports whether a message is meant for this incarnation (R11). Grant numbers and tokens
// start again with each incarnation, so a message for a predecessor could be misread.
//
// A sender that does not know the incarnation yet may still send Release and Goodbye. These refer
// only to the sender's own IDs, which are never reused.
func (mb *member) addressed(m *Message) bool {
	if m.ToIncarnation.IsZero() {
		return m.Type == MsgRelease || m.Type == MsgGoodbye
	}
	return m.ToIncarnation == mb.inc
}

// reply sends a reply within a session. It adds the session number, the echo and the vote.
func (mb *member) reply(s *session, m Message) {
	m.To, m.ToIncarnation = s.key.name, s.key.inc
	m.Session, m.Echo, m.Vote = s.number, s.sent, mb.vote()
	m.Quarantined = mb.quarantined
	mb.mutateReply(&m)
	mb.send(&m)
}

// notReady refuses a message within a session.
func (mb *member) notReady(s *session, m *Message, reason NotReadyReason) {
	mb.reply(s, Message{Type: MsgNotReady, Lock: m.Lock, ID: m.ID, Reason: reason})
}

// vote returns the vote for a reply that is sent now (R14).
//
// The member votes for the majority while any session requests that, and for the tree otherwise.
// Before it switches, it casts no vote until its previous vote has expired at every requester.
func (mb *member) vote() Vote {
	quarantined := mb.quarantined
	mb.mutants.Override(mutant.QuarantineVotes, &quarantined, false)
	if quarantined { // R13
		return VoteNone
	}
	wanted := VoteTree
	if mb.majorityRequests > 0 {
		wanted = VoteMajority
	}
	tooSoon := mb.voted != VoteNone && mb.voted != wanted && mb.now < mb.votedAt.Add(mb.timing.voteGap)
	mb.mutants.Override(mutant.NoVoteSilence, &tooSoon, false)
	if tooSoon {
		mb.countRule(14)
		return VoteNone
	}
	mb.voted, mb.votedAt = wanted, mb.now
	return wanted
}

// setVoteRequest records whether a session requests majority votes.
func (mb *member) setVoteRequest(s *session, wantsMajority bool) {
	if wantsMajority == s.wantsMajority {
		return
	}
	s.wantsMajority = wantsMajority
	if wantsMajority {
		mb.majorityRequests++
	} else {
		mb.majorityRequests--
	}
}

// quarantineTimer fires at the end of the quarantine.
//
// A member that starts without a checkpoint does not know what it granted before. It therefore
// grants nothing until all grants of its predecessor have expired (R13).
type quarantineTimer struct{ timer }

// extendQuarantine makes the quarantine last at least d from the start, because the previous
// process may have granted under a longer lease TTL (R45). The node also stays young for that long,
// even if it is now a client (R40).
func (mb *member) extendQuarantine(d Duration) {
	until := mb.started.Add(d)
	if until <= max(mb.now, mb.quarantine.at) {
		return
	}
	if d > mb.timing.quarantine {
		if mb.mutants.Has(mutant.OwnTTLOnly) {
			return
		}
		mb.countRule(45)
	}
	if mb.youngUntil = max(mb.youngUntil, until); mb.isMember() {
		mb.quarantined = true
		mb.timers.set(&mb.quarantine, until)
	}
}

// observeQuarantine considers the quarantine length of a node with incompatible settings (R45). A
// member that is already granting returns to quarantine only if no persistent state has revealed
// the lease TTL of its previous process.
func (mb *member) observeQuarantine(d Duration) {
	if !mb.cfg.Standalone && (mb.quarantined || mb.cfg.PersistentState.Quarantine == 0) {
		mb.extendQuarantine(d)
	}
}

// endQuarantine lets the member grant, and starts the recovery of its high-water marks.
func (mb *member) endQuarantine() {
	mb.quarantined = false
	mb.observe(Event{Type: EventQuarantineOver})
	if mb.mutants.Has(mutant.HighWaterInQuarantine) {
		return
	}
	mb.highWater.startRecovery()
}
