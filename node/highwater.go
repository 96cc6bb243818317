package node

import (
	"github.com/treequorum/dmutex/node/internal/mutant"
	"github.com/treequorum/dmutex/quorum"
)

// highWater holds a member's token high-water marks: for each lock, the highest fencing token that
// the member has accepted (R27).
//
// The table is bounded. When a lock is evicted, its mark is folded into a base mark that applies to
// all locks outside the table. A mark that is too high only makes tokens jump, which is harmless.
//
// A member that restarts has lost its marks, and must recover them from the other members before it
// accepts a token (R28). The timer repeats that query.
type highWater struct {
	*shared
	timer
	known   bool                     // Recovery is complete.
	base    uint64                   // The lower bound for the marks of all locks.
	highest uint64                   // The highest mark of any lock.
	byLock  map[string]acceptedToken // The latest token accepted for each lock.
	order   []string                 // The keys of byLock, oldest first.

	round     uint64     // The current recovery attempt, or zero before the first.
	replied   quorum.Set // The members that have replied in this round.
	recovered quorum.Set // The members whose replies contained recovered marks.
}

// acceptedToken is a token together with the request that proposed it, which identifies a retry.
type acceptedToken struct {
	token uint64
	from  string
	id    RequestID
}

// of returns the high-water mark of a lock.
func (hw *highWater) of(lock string) uint64 { return max(hw.base, hw.byLock[lock].token) }

// raise lifts the marks of all locks to at least mark.
func (hw *highWater) raise(mark uint64) {
	hw.base, hw.highest = max(hw.base, mark), max(hw.highest, mark)
}

// wallMark returns the wall clock in microseconds. Marks start from this value, so tokens keep
// rising even after all members have lost their state, provided that the wall clocks are correct.
func (hw *highWater) wallMark() uint64 { return uint64(hw.wallTime(hw.now) / 1000) }

// handleCommit replies to a token proposal (R27). A member that has not recovered its marks refuses
// the proposal without reporting a mark.
func (mb *member) handleCommit(s *session, m *Message) {
	if mb.quarantined {
		mb.notReady(s, m, ReasonQuarantined)
		return
	}
	reply := Message{Type: MsgCommitted, Lock: m.Lock, ID: m.ID, Token: m.Token}
	if mb.highWater.known {
		base := mb.highWater.base
		reply.Accepted = mb.highWater.accept(m.Lock, acceptedToken{m.Token, m.From, m.ID}, mb.cfg.Limits.HighWaterMarks)
		reply.HighWater = mb.highWater.of(m.Lock)
		if mb.highWater.base > base { // R32: a lock was evicted.
			mb.countRule(32)
		}
	}
	mb.reply(s, reply)
}

// accept reports whether a proposal is accepted, and raises the lock's mark if it is. A token is
// accepted if it is above the mark, or if the same request repeats its proposal.
func (hw *highWater) accept(lock string, want acceptedToken, limit int) bool {
	if want.token <= hw.of(lock) {
		return hw.byLock[lock] == want
	}
	if _, listed := hw.byLock[lock]; !listed {
		if len(hw.byLock) >= limit {
			hw.dropOldest()
		}
		hw.order = append(hw.order, lock)
	}
	hw.byLock[lock] = want
	hw.highest = max(hw.highest, want.token)
	return true
}

// dropOldest evicts the lock that entered the table first, and folds its mark into the base mark.
func (hw *highWater) dropOldest() {
	lock := hw.order[0]
	hw.order = hw.order[1:]
	hw.base = max(hw.base, hw.byLock[lock].token)
	delete(hw.byLock, lock)
}

// startRecovery begins to query the other members for their marks (R28). It must not run before the
// quarantine ends. Until then, a holder may still commit a token that counts an acceptance by this
// member's previous incarnation.
func (hw *highWater) startRecovery() {
	// Read the wall clock again, because the clock that seeded the last token may have been
	// slightly ahead.
	hw.raise(hw.wallMark())
	hw.round++
	hw.replied, hw.recovered = quorum.Set{}, quorum.Set{}
	hw.known = false
	hw.mutants.Override(mutant.HighWaterNotRead, &hw.known, true)
	hw.queryMembers()
}

// queryMembers queries the other members periodically until recovery is complete. A member that is
// itself recovering is queried again, because it may have finished in the meantime.
func (hw *highWater) queryMembers() {
	if hw.checkRecovered(); hw.known {
		return
	}
	for i := range hw.peers {
		if i != hw.self && !hw.recovered.Has(i) {
			hw.sendToMember(&hw.peers[i], Message{Type: MsgReadHighWater, Round: hw.round})
		}
	}
	hw.timers.set(hw, hw.now.Add(hw.timing.retry))
}

// handleHighWater merges the highest mark of another member (R28).
func (hw *highWater) handleHighWater(p *peer, m *Message) {
	if !hw.known && m.Round == hw.round && hw.round != 0 {
		hw.raise(m.HighWater)
		hw.noteReply(p, m.HighWaterKnown)
	}
}

// noteReply records a member's reply, and whether that member had recovered its own marks.
func (hw *highWater) noteReply(p *peer, recovered bool) {
	hw.replied = hw.replied.With(p.id)
	if recovered {
		hw.recovered = hw.recovered.With(p.id)
	}
	hw.checkRecovered()
}

// checkRecovered completes recovery once enough members have replied under each list that this
// member names (R28, R41).
func (hw *highWater) checkRecovered() {
	if !hw.known && hw.round != 0 &&
		(hw.underEach(hw.names, hw.recoveredUnder) || hw.names != hw.own && hw.recoveredInChange()) {
		hw.known = true
		hw.countRule(28)
		hw.timers.stop(hw)
	}
}

// recoveredUnder reports whether recovery is complete under one list (R28). Either the recovered
// members that replied intersect every majority that can have committed a token, or all other
// members have replied.
func (hw *highWater) recoveredUnder(l *list) bool {
	enough := l.blocking()
	changing := hw.changing()
	hw.mutants.Override(mutant.FloorsOfHalf, &changing, false)
	if changing { // R41: the token may have been committed under a list with one name fewer.
		enough = l.majority()
	}
	if hw.mutants.Has(mutant.HighWaterOfOneFewer) {
		enough--
	}
	return hw.recovered.Intersect(l.members).Len() >= enough ||
		l.members.Without(hw.self).Minus(hw.replied).Empty()
}

// recoveredInChange lets new members join while old members are dead (R41). The recovered members
// suffice if they could commit a token themselves. After a long wait, any majority of the
// configured list suffices, and token order then relies on the wall clocks.
func (hw *highWater) recoveredInChange() bool {
	own := hw.mainList()
	if hw.now >= hw.youngUntil.Add(hw.timing.ownHighWater) &&
		hw.replied.With(hw.self).Intersect(own.members).Len() >= own.majority() {
		return true
	}
	recovered := hw.recovered
	for i := range recovered.All() {
		if hw.peers[i].names == 0 {
			recovered = recovered.Without(i)
		}
	}
	return hw.underSome(recovered, func(l *list, recovered quorum.Set) bool {
		return hw.names.has(l) && recovered.Len() >= l.majority()
	})
}
