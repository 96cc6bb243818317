package node

import (
	"cmp"

	"github.com/treequorum/dmutex/node/value"
)

// highWater holds a member's token high-water marks: for each lock, the highest fencing token that
// the member has accepted (R27).
//
// The table is bounded (R32). The locks outside it share one mark, which covers all evicted tokens.
// A mark that is too high is safe, but each rise can refuse a proposal that is on its way. The
// table therefore evicts rarely, and a lock that is in use has its own copy of its mark.
//
// A member that crashes loses its marks, and continues from a ceiling that it has written ahead of
// all its tokens (R41). Without a state directory the ceiling stays zero, so the member accepts no
// token (R28).
type highWater struct {
	env     *environment
	base    uint64 // No token up to this value is accepted for any lock.
	highest uint64 // The highest token accepted or learned, over all locks.
	ceiling uint64 // The ceiling that is written, or that is about to be written.

	awaitsTime bool // The marks stem from a directory that may be a snapshot (R41).
	knowsTime  bool // The members' time has raised them since.

	recent    map[string]acceptedToken // The latest token of each lock since the last eviction.
	older     map[string]acceptedToken // The previous generation of recent, which is evicted next.
	olderMark uint64                   // No token in older is above this value.
	evicted   uint64                   // No evicted token is above this value.
}

// acceptedToken is a token together with the request that proposed it, which identifies a retry.
type acceptedToken struct {
	token uint64
	from  string
	id    RequestID
	early bool // The token is an early proposal (R66), so a Commit is no retry of it.
}

// lookup returns the latest token of a lock. For a lock outside the table, it returns a token that
// is at least as high and has no proposer.
func (hw *highWater) lookup(lock string) acceptedToken {
	return cmp.Or(hw.recent[lock], hw.older[lock], acceptedToken{token: hw.evicted})
}

// evict drops the older half of a full table (R32). It runs between steps, so that the promises for
// a page of a purge do not evict each other.
func (hw *highWater) evict() {
	if 2*len(hw.recent) < hw.env.cfg.Limits.HighWaterMarks {
		return
	}
	hw.evicted = hw.olderMark
	hw.olderMark = hw.highest
	hw.older = hw.recent
	hw.recent = make(map[string]acceptedToken)
}

// latestToken is like lookup, but no eviction changes its result while the lock has a
// request (R32).
func (mb *member) latestToken(lock string) acceptedToken {
	if l := mb.locks[lock]; l != nil {
		return l.accepted
	}
	return mb.highWater.lookup(lock)
}

// markOf returns the high-water mark of a lock: a new fencing token must be above this value.
func (mb *member) markOf(lock string) uint64 {
	return max(mb.highWater.base, mb.latestToken(lock).token)
}

// markInGrant returns the mark above which the holder of a lock should propose. If the lock's mark
// is as old as the evicted ones, other members may have replaced it by a higher one (R32).
func (mb *member) markInGrant(lock string) uint64 {
	hw := &mb.highWater
	if mark := mb.markOf(lock); hw.evicted == 0 || mark > hw.evicted {
		return mark
	}
	return hw.highest
}

// raise makes the member refuse new fencing tokens up to mark, for every lock.
func (hw *highWater) raise(mark uint64) {
	hw.base = max(hw.base, mark)
	hw.highest = max(hw.highest, mark)
}

// start sets the marks of a member that has no checkpoint.
func (hw *highWater) start() {
	if hw.env.cfg.Standalone {
		hw.raise(hw.wallMark())
	}
	hw.raise(hw.env.disk.written.Ceiling) // R41: the ceiling covers all tokens from before a crash.
	hw.raise(hw.env.latest().HighWater)   // R42: each configuration carries a mark.
	hw.reserve(hw.highest)
	hw.awaitsTime = hw.env.mayBeSnapshot()
}

// mayBeSnapshot reports whether a starting member may have accepted tokens that its directory lacks.
func (env *environment) mayBeSnapshot() bool {
	return env.disk.present && env.latest().Committed() && !env.cfg.Standalone
}

// raiseToAgreedTime makes the tokens rise even after a restored snapshot, because early proposals do not
// run ahead of the members' wall clocks (R41, R66). It counts from the end of the startup wait instead of
// waiting for that end, so that all members have written their ceilings by then. It repeats that during
// the wait, because the first clocks to answer may be the slow ones.
func (mb *member) raiseToAgreedTime() {
	hw := &mb.highWater
	isDone := hw.knowsTime && !mb.starting
	if !hw.awaitsTime || isDone {
		return
	}
	if wall, agree := mb.env.agreedWallClock(); agree {
		hw.knowsTime = true
		hw.raise(uint64(Duration(wall)/Microsecond + max(0, mb.startup.at.Sub(mb.env.now))/Microsecond))
		hw.reserve(hw.highest)
	}
}

// reserve keeps the ceiling well above a token, so that no later token waits for a write (R41).
func (hw *highWater) reserve(token uint64) {
	if step := hw.env.cfg.Limits.TokenReserve; hw.env.disk.present && token+uint64(step+1)/2 > hw.ceiling {
		hw.ceiling = min(token+uint64(step), MaxToken)
	}
}

// maxCeilingJump bounds how far a proposal can raise the ceiling in one write. The ceiling is
// permanent, so one wrong message must not use up the range of tokens.
const maxCeilingJump = 1 << 32

// reserveProposed is like reserve, for a token that any node may have proposed.
func (hw *highWater) reserveProposed(token uint64) {
	hw.reserve(min(token, hw.env.disk.written.Ceiling+maxCeilingJump))
}

// reserveReported is like reserve, for the mark of a voter. Such a mark may be far ahead if the
// voter has run standalone before, so it may double the ceiling.
func (hw *highWater) reserveReported(mark uint64) {
	hw.reserve(min(mark, 2*hw.env.disk.written.Ceiling+maxCeilingJump))
}

// mayAccept reports whether the member would remember a token through a crash (R28, R41).
func (hw *highWater) mayAccept(token uint64) bool {
	return token <= hw.env.disk.written.Ceiling
}

// acceptsTokens reports whether the member could accept a token above all that it knows.
func (hw *highWater) acceptsTokens() bool { return hw.mayAccept(hw.highest + 1) }

// wallMark returns the wall clock in microseconds, above which the tokens of a new cluster and of a
// standalone node begin.
func (hw *highWater) wallMark() uint64 { return uint64(hw.env.clock.wallTime(hw.env.now) / 1000) }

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
		reply.Accepted = mb.accept(m.Lock, acceptedToken{token: m.Token, from: m.From, id: m.ID})
		reply.HighWater = mb.markOf(m.Lock)
	}
	mb.reply(s, &reply)
}

// accept reports whether a proposed fencing token is accepted, and records the token if it is. A
// token is accepted if it is above all earlier tokens of the lock, or if the same request repeats
// its proposal. A repetition is refused if the base mark has reached the token in the meantime,
// because the mark of a new configuration may cover a higher token (R42).
func (mb *member) accept(lock string, want acceptedToken) bool {
	hw := &mb.highWater
	if want.token <= mb.markOf(lock) {
		return mb.latestToken(lock) == want && want.token > hw.base
	}
	if l := mb.locks[lock]; l != nil {
		l.accepted = want
	}
	hw.recent[lock] = want
	hw.highest = max(hw.highest, want.token)
	return true
}

// acceptEarly accepts the early proposal of a request that is being granted (R66). It returns the
// proposal, or zero if it refuses. A member that is not settled refuses, because a holder under the
// previous version may still commit a token without this member's grant.
//
// A waiter often yields a grant to the holder and gets a new one later. The member then accepts the
// proposal again if it has accepted no other token in between.
func (mb *member) acceptEarly(q *queuedRequest) uint64 {
	if q.early == 0 || q.shared { // R57: a share has no fencing token.
		return 0
	}
	if !mb.settled() || !mb.highWater.mayAccept(q.early) {
		return 0
	}
	proposal := acceptedToken{token: q.early, from: q.session.key.name, id: q.requestID(), early: true}
	if !mb.accept(q.lock.name, proposal) {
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
	return mb.env.valueMachine.PromiseEarly(q.name, accepted)
}
