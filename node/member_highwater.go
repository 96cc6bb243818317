package node

import "github.com/treequorum/dmutex/node/value"

// highWater holds a member's token high-water marks: for each lock, the highest fencing token that
// the member has accepted (R27).
//
// The table is bounded. When a lock is evicted, its mark is folded into a base mark that applies to
// all locks outside the table. A mark that is too high only makes tokens jump, which is harmless.
//
// A member that crashes loses its marks, and continues from a ceiling that it has written ahead of
// all its tokens (R41). Without a state directory the ceiling stays zero, so the member accepts no
// token (R28).
type highWater struct {
	*shared
	base    uint64                   // No token up to this value is accepted for any lock.
	highest uint64                   // The highest token accepted or learned, over all locks.
	byLock  map[string]acceptedToken // The latest token accepted for each lock.
	order   []string                 // The keys of byLock, oldest first.
	ceiling uint64                   // The ceiling that is written, or that is about to be written.
}

// acceptedToken is a token together with the request that proposed it, which identifies a retry.
type acceptedToken struct {
	token uint64
	from  string
	id    RequestID
	early bool // The token is an early proposal (R66), so a Commit is no retry of it.
}

// of returns the high-water mark of a lock: a new fencing token must be above this value.
func (hw *highWater) of(lock string) uint64 { return max(hw.base, hw.byLock[lock].token) }

// raise makes the member refuse new fencing tokens up to mark, for every lock.
func (hw *highWater) raise(mark uint64) {
	hw.base = max(hw.base, mark)
	hw.highest = max(hw.highest, mark)
}

// start sets the marks of a member that has no checkpoint.
func (hw *highWater) start() {
	if hw.cfg.Standalone {
		hw.raise(hw.wallMark())
	}
	hw.raise(hw.disk.written.Ceiling) // R41
	hw.raise(hw.latest().HighWater)   // R42
	hw.reserve(hw.highest)
}

// reserve keeps the ceiling well above a token, so that no later token waits for a write (R41).
func (hw *highWater) reserve(token uint64) {
	if step := hw.cfg.Limits.TokenReserve; hw.disk.present && token+uint64(step+1)/2 > hw.ceiling {
		hw.ceiling = min(token+uint64(step), MaxToken)
	}
}

// maxCeilingJump bounds how far a proposal can raise the ceiling in one write. The ceiling is
// permanent, so one wrong message must not use up the range of tokens.
const maxCeilingJump = 1 << 32

// reserveProposed is like reserve, for a token that any node may have proposed.
func (hw *highWater) reserveProposed(token uint64) {
	hw.reserve(min(token, hw.disk.written.Ceiling+maxCeilingJump))
}

// reserveReported is like reserve, for the mark of a voter. Such a mark may be far ahead if the
// voter has run standalone before, so it may double the ceiling.
func (hw *highWater) reserveReported(mark uint64) {
	hw.reserve(min(mark, 2*hw.disk.written.Ceiling+maxCeilingJump))
}

// mayAccept reports whether the member would remember a token through a crash (R28, R41).
func (hw *highWater) mayAccept(token uint64) bool {
	return token <= hw.disk.written.Ceiling
}

// acceptsTokens reports whether the member could accept a token above all that it knows.
func (hw *highWater) acceptsTokens() bool { return hw.mayAccept(hw.highest + 1) }

// wallMark returns the wall clock in microseconds, above which the tokens of a new cluster and of a
// standalone node begin.
func (hw *highWater) wallMark() uint64 { return uint64(hw.wallTime(hw.now) / 1000) }

// handleCommit replies to a token proposal (R27). If the member cannot accept the token
// yet, its refusal leaves HighWater at zero.
func (mb *member) handleCommit(s *session, m *Message) {
	if mb.starting {
		mb.notReady(s, m, ReasonStarting)
		return
	}
	reply := Message{Type: MsgCommitted, Lock: m.Lock, ID: m.ID, Token: m.Token}
	mb.highWater.reserveProposed(m.Token)
	if mb.highWater.mayAccept(m.Token) {
		reply.Accepted = mb.highWater.accept(m.Lock, acceptedToken{token: m.Token, from: m.From, id: m.ID},
			mb.cfg.Limits.HighWaterMarks)
		reply.HighWater = mb.highWater.of(m.Lock)
	}
	mb.reply(s, &reply)
}

// accept reports whether a proposed fencing token is accepted, and records the token if it is. A
// token is accepted if it is above all earlier tokens of the lock, or if the same request repeats
// its proposal. A repetition is refused if the base mark has reached the token in the meantime,
// because the mark of a new configuration may cover a higher token (R42).
func (hw *highWater) accept(lock string, want acceptedToken, limit int) bool {
	if want.token <= hw.of(lock) {
		return hw.byLock[lock] == want && want.token > hw.base
	}
	if _, listed := hw.byLock[lock]; !listed {
		if len(hw.byLock) >= limit { // R32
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

// acceptEarly accepts the early proposal of a request that is being granted (R66). It returns the
// proposal, or zero if it refuses. A member that is not settled refuses, because a holder under the
// previous version may still commit a token without this member's grant.
//
// A waiter often yields a grant to the holder and gets a new one later. The member then accepts the
// proposal again if it has accepted no other token in between.
func (mb *member) acceptEarly(q *queuedRequest) uint64 {
	if q.early == 0 || q.shared { // R57
		return 0
	}
	if !mb.settled() || !mb.highWater.mayAccept(q.early) {
		return 0
	}
	proposal := acceptedToken{token: q.early, from: q.session.key.name, id: q.requestID(), early: true}
	if !mb.highWater.accept(q.lock.name, proposal, mb.cfg.Limits.HighWaterMarks) {
		return 0
	}
	mb.highWater.reserve(q.early)
	return q.early
}

// promiseEarly returns the promise that accompanies an accepted proposal, or nil (V7 of package
// value). A node with many requests gets none, because their records could delay the replies that
// renew its leases.
func (mb *member) promiseEarly(q *queuedRequest, accepted uint64) *value.Message {
	hasValues := q.lock.parsed.Role == RoleLock
	if accepted == 0 || !hasValues || len(q.session.requests) > value.MaxStarted {
		return nil
	}
	return mb.valueMachine.PromiseEarly(q.name, accepted)
}
