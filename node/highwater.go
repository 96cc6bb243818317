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
	// The member has relearned the highest tokens since it started.
	known   bool
	base    uint64                   // No token up to this value is accepted for any lock.
	highest uint64                   // The highest token accepted or learned, over all locks.
	byLock  map[string]acceptedToken // The latest token accepted for each lock.
	order   []string                 // The keys of byLock, oldest first.

	round     uint64     // The current recovery attempt, or zero before the first.
	replied   quorum.Set // The members that have replied in this round.
	recovered quorum.Set // The members that replied after completing their own recovery.
}

// acceptedToken is a token together with the request that proposed it, which identifies a retry.
type acceptedToken struct {
	token uint64
	from  string
	id    RequestID
}

// of returns the high-water mark of a lock: a new fencing token must be above this value.
func (hw *highWater) of(lock string) uint64 { return max(hw.base, hw.byLock[lock].token) }

// raise makes the member refuse new fencing tokens up to mark, for every lock.
func (hw *highWater) raise(mark uint64) {
	hw.base, hw.highest = max(hw.base, mark), max(hw.highest, mark)
}

// wallMark returns the wall clock in microseconds. A member that starts accepts only fencing tokens
// above this value, so tokens keep rising even after all members have lost their state, provided
// that the wall clocks are correct.
func (hw *highWater) wallMark() uint64 { return uint64(hw.wallTime(hw.now) / 1000) }

// handleCommit replies to a token proposal (R27). A restarted member refuses every proposal until
// it has relearned the highest accepted tokens from the other members. Such a refusal leaves
// HighWater at zero.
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
		if mb.highWater.base > base { // The token table was full, and a lock was evicted (R32).
			mb.countRule(32)
		}
	}
	mb.reply(s, reply)
}

// accept reports whether a proposed fencing token is accepted, and records the token if it is. A
// token is accepted if it is above all earlier tokens of the lock, or if the same request repeats
// its proposal.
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

// dropOldest evicts the lock that entered the token table first. It raises the lower bound for all
// locks to that lock's token, so that the token cannot be accepted again.
func (hw *highWater) dropOldest() {
	lock := hw.order[0]
	hw.order = hw.order[1:]
	hw.base = max(hw.base, hw.byLock[lock].token)
	delete(hw.byLock, lock)
}

// startRecovery begins to query the other members for the highest fencing tokens that they have
// accepted (R28). It must not run before the startup wait (quarantine) ends. Until then, a holder
// may still commit a token by counting an acceptance from this member's previous process, and the
// query could miss that token.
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

// queryMembers periodically asks the other members for their highest fencing tokens, until enough
// of them have replied. A member that is itself recovering is queried again, because it may have
// finished in the meantime.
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

// handleHighWater records the highest fencing token that another member has accepted, so that this
// restarted member accepts only higher ones (R28).
func (hw *highWater) handleHighWater(p *peer, m *Message) {
	if !hw.known && m.Round == hw.round && hw.round != 0 {
		hw.raise(m.HighWater)
		hw.noteReply(p, m.HighWaterKnown)
	}
}

// noteReply records that a member has answered the query for its highest fencing token. The
// argument recovered is false if that member has itself restarted and not yet relearned its tokens.
func (hw *highWater) noteReply(p *peer, recovered bool) {
	hw.replied = hw.replied.With(p.id)
	if recovered {
		hw.recovered = hw.recovered.With(p.id)
	}
	hw.checkRecovered()
}

// checkRecovered lets a restarted member accept fencing tokens again once enough members have
// replied under each list that this member names (R28, R41).
func (hw *highWater) checkRecovered() {
	if !hw.known && hw.round != 0 &&
		(hw.underEach(hw.names, hw.recoveredUnder) || hw.names != hw.own && hw.recoveredInChange()) {
		hw.known = true
		hw.countRule(28)
		hw.timers.stop(hw)
	}
}

// recoveredUnder reports whether enough members of one list have reported their highest fencing
// token (R28). Either the members that replied and still know their tokens intersect every majority
// that can have committed a token, or all other members have replied.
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
