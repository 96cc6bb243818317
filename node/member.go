package node

import "github.com/treequorum/dmutex/node/internal/mutant"

// member is the role that grants locks. It keeps one grant and one queue for each lock, and one
// session for each node process that requests locks. A node that is only a client also contains
// this struct, but refuses every request.
type member struct {
	*shared
	sessionTable

	locks       map[string]*lockState // The locks that have a grant or a queue, by name.
	queued      int                   // The total length of all queues.
	grantNumber uint64                // The latest grant number, which is shared by all locks.
	highWater   highWater             // The fencing tokens that this member has accepted.

	started     Instant         // When this incarnation started.
	quarantined bool            // The member has just started and must not grant yet (R13).
	quarantine  quarantineTimer // Fires when the member may begin to grant.

	voted            Vote    // The kind of quorum that this member last supported.
	votedAt          Instant // When a reply last carried the vote in voted.
	majorityRequests int     // The number of requesters that ask for the majority fallback.

	former       listSet // The named lists that were once its own, or their heirs (R42).
	namedAt      Instant // When it began to name its current lists.
	tookUp       Instant // When it last added a list (R41).
	refusesUntil Instant // It refuses all messages until then, for lack of room (R39).
}

// startMember starts a member that has no memory of its earlier grants. The member grants nothing
// until those grants must have expired. This wait is called the quarantine (R13).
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
	if s.skipped { // The requester was passed over while silent, and is back (R2).
		s.skipped = false
		for _, lock := range sortedKeys(s.requests) {
			mb.grantNext(mb.locks[lock])
		}
	}
}

// addressed reports whether a message is meant for this process and not for an earlier one under
// the same name (R11). Grant numbers start again with each incarnation, so a message for a
// predecessor could be misread.
//
// A sender that does not know the incarnation yet may still send Release and Goodbye. These refer
// only to the sender's own IDs, which are never reused.
func (mb *member) addressed(m *Message) bool {
	if m.ToIncarnation.IsZero() {
		return m.Type == MsgRelease || m.Type == MsgGoodbye
	}
	return m.ToIncarnation == mb.inc
}

// reply sends a message to the requester of a session. It adds the session number, the kind of
// quorum that this member supports, and the requester's latest send time, from which the requester
// computes how long its grants are valid.
func (mb *member) reply(s *session, m Message) {
	m.To, m.ToIncarnation = s.key.name, s.key.inc
	m.Session, m.Echo, m.Vote = s.number, s.sent, mb.vote()
	m.Quarantined = mb.quarantined
	mb.mutateReply(&m)
	mb.send(&m)
}

// notReady replies with NotReady to a message from the requester of session s.
func (mb *member) notReady(s *session, m *Message, reason NotReadyReason) {
	mb.reply(s, Message{Type: MsgNotReady, Lock: m.Lock, ID: m.ID, Reason: reason})
}

// vote returns the kind of quorum that this member supports in a reply that is sent now (R14).
//
// The member supports majorities while any requester asks for that fallback, and tree quorums
// otherwise. Before it switches, it supports neither kind until its previous vote has expired at
// every requester. Without that pause, a tree quorum and a disjoint majority could both count on
// this member and hold the same lock.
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

// setVoteRequest records whether a requester asks for the fallback in which any majority of members
// can grant a lock.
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

// quarantineTimer fires at the end of the quarantine, the wait between a member's start and its
// first grant.
//
// A member that starts without a checkpoint does not know what it granted before. It therefore
// grants nothing until all grants of its predecessor have expired (R13).
type quarantineTimer struct{ timer }

// extendQuarantine keeps the member from granting until at least d after its start, because the
// previous process may have granted under a longer lease TTL (R45). For the same time the node
// reports itself as recently started ("young"), even if it is now a client (R40).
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

// observeQuarantine extends this member's startup wait to d, the startup wait of a node with
// incompatible settings, because this member's previous process may have used those settings (R45).
// A member that is already granting stops again only if no persistent state has revealed the lease
// TTL of its previous process.
func (mb *member) observeQuarantine(d Duration) {
	if !mb.cfg.Standalone && (mb.quarantined || mb.cfg.PersistentState.Quarantine == 0) {
		mb.extendQuarantine(d)
	}
}

// endQuarantine ends the startup wait, so that the member may grant. It also starts to relearn the
// highest fencing tokens from the other members.
func (mb *member) endQuarantine() {
	mb.quarantined = false
	mb.observe(Event{Type: EventQuarantineOver})
	if mb.mutants.Has(mutant.HighWaterInQuarantine) {
		return
	}
	mb.highWater.startRecovery()
}
