package node

import (
	"cmp"
	"slices"

	"github.com/treequorum/dmutex/node/internal/mutant"
	"github.com/treequorum/dmutex/quorum"
)

// CallOptions are the options of one call of [Node.Lock].
type CallOptions struct {
	// Label describes the caller to operators and to the callers that wait behind it.
	Label string
	// PID is the caller's process ID, for display. Zero means that it is unknown.
	PID int
	// Try makes the call fail instead of waiting in line (R26).
	Try bool
	// LongHold requests grants from all members as soon as the lock is held, instead of from one
	// quorum only. The lease then survives the failure of a member even right after it begins.
	LongHold bool
	// Watch emits [EventWaiting] whenever the call's [WaitInfo] changes.
	Watch bool
	// Resumable declares that the program that wants the lock is a separate process, which survives
	// a restart of this node. [Node.Suspend] saves such a call for the node's next process.
	Resumable bool
}

// caller is one call of Lock, and the lease that results from it.
type caller struct {
	id        CallID
	info      callerInfo
	try       bool
	tryUntil  Instant // When a TryLock fails at the latest, or zero if not computed yet.
	busyAt    Instant // When a TryLock fails because another node holds the lock, or zero.
	longHold  bool
	watch     bool
	resumable bool // The call is saved across a clean restart of this node.
	// The call was restored after a restart, and its owner has not reconnected yet.
	awaitingClaim bool
	reported      WaitInfo // The content of the latest EventWaiting.
	since         Instant  // When the caller got the lease.
	calledAt      Instant  // When the call began.
	pending       bool     // The caller has the lease but has not been notified yet.
	local         *localLock
}

// tryDeadline returns when a TryLock fails.
func (c *caller) tryDeadline() Instant { return min(c.tryUntil, cmp.Or(c.busyAt, c.tryUntil)) }

// startCall adds a caller to the local queue of a lock, and starts a request if there is none.
func (rq *requester) startCall(call CallID, lock string, opt CallOptions) {
	switch {
	case rq.closed || rq.stopped:
		rq.emit(Event{Type: EventFailed, Call: call, Lock: lock, Failure: FailClosed})
		return
	case len(rq.callers.byID) >= rq.cfg.Limits.Calls: // R32
		rq.countRule(32)
		rq.emit(Event{Type: EventFailed, Call: call, Lock: lock, Failure: FailOverloaded})
		return
	}
	l := rq.locals[lock]
	if l == nil {
		l = &localLock{name: lock}
		rq.locals[lock] = l
	}
	c := &caller{
		id: call, info: callerInfo{opt.Label, max(0, opt.PID)}, try: opt.Try,
		longHold: opt.LongHold, watch: opt.Watch, resumable: opt.Resumable, calledAt: rq.now,
		local: l,
	}
	rq.callers.byID[call] = c
	l.queue = append(l.queue, c)
	switch {
	case opt.Try && l.lease != nil: // R26
		rq.callers.fail(l, failTries)
	case l.req == nil:
		rq.newRequest(l)
	case opt.Try, opt.Watch, l.req.state == requestCached:
		rq.mark(l.req)
	}
}

// cancel fails a Lock call for which no EventAcquired has been emitted. It reports whether there
// was such a call.
func (rq *requester) cancel(call CallID) bool {
	c := rq.callers.byID[call]
	if c == nil || c.local.lease == c && !c.pending {
		return false
	}
	l := c.local
	failure, hasLease := rq.callers.failureReason(l.req), l.lease == c
	// The lock was assigned to this call, but EventAcquired has not been emitted yet. Put the call
	// back into the queue, so that it fails like any other waiter.
	if hasLease {
		l.lease, l.queue = nil, slices.Insert(l.queue, 0, c)
	}
	rq.callers.fail(l, func(o *caller) FailureReason {
		if o == c {
			return failure
		}
		return ""
	})
	if hasLease {
		rq.passOn(l)
	} else {
		rq.mark(l.req)
	}
	return true
}

// unlock ends a lease. The lock is then cached, handed to the next local caller, or released.
func (rq *requester) unlock(call CallID) bool {
	c := rq.callers.lease(call)
	if c == nil {
		return false
	}
	c.local.lease = nil
	rq.valueMachine.End(uint64(call))
	delete(rq.callers.byID, call)
	if r := c.local.req; !c.longHold && rq.cache.shouldCache(r) {
		rq.cache.add(r)
	} else {
		rq.passOn(c.local)
	}
	return true
}

// maxHandoffs bounds how often a lock passes directly from one Lock call on this node to the next
// while other nodes wait for the lock (R25).
const maxHandoffs = 8

// passOn hands an unlocked lock to the next local caller, or releases it. A local handoff needs no
// messages, but its use is bounded so that other nodes do not starve (R25).
func (rq *requester) passOn(l *localLock) {
	r := l.req
	mayHandOff := r.contendedSince == 0 ||
		r.handoffs < maxHandoffs && rq.now < r.contendedSince.Add(rq.timing.handoff)
	rq.mutants.Override(mutant.HandoffForever, &mayHandOff, true)
	switch {
	case len(l.queue) == 0:
	case mayHandOff:
		r.handoffs++
		rq.callers.startLease(l)
		return
	default:
		rq.countRule(25)
	}
	rq.mutateUnlock(r)
	rq.endRequest(r)
}

// noteContention records that another node waits for the lock. From then on, the lock may pass
// between Lock calls on this node only a limited number of times (R25).
func (r *request) noteContention(now Instant) {
	if r.contendedSince == 0 {
		r.contendedSince, r.handoffs = now, 0
	}
}

// callTable tracks the calls of Lock that wait or hold at this node, and emits the events about
// them.
type callTable struct {
	*shared
	table    *requestTable
	validity *validity

	byID map[CallID]*caller
}

// lease returns the caller with the given ID if that caller holds a lease and has been notified of
// it. Otherwise it returns nil.
func (ct *callTable) lease(call CallID) *caller {
	if c := ct.byID[call]; c != nil && c.local.lease == c && !c.pending {
		return c
	}
	return nil
}

// startLease gives a held lock to the first local caller. notifyAcquired reports the lease later.
func (ct *callTable) startLease(l *localLock) {
	c := l.queue[0]
	l.queue[0] = nil
	l.queue = l.queue[1:]
	l.lease, c.since, c.pending = c, ct.now, true
	l.commit = tokenCommit{}
	ct.table.mark(l.req)
}

// notifyAcquired notifies the caller of its lease once the lease is stable enough to be useful
// (R19).
//
// Normally the deadline must be far enough away for all members to reply before it. Otherwise a
// lease that rests on replies that are about to expire might be lost immediately. A call with
// CallOptions.LongHold waits for a more distant deadline, which only the grants of a majority can
// give. Without those grants, one late KeepAlive would interrupt the caller's work. The
// notification is never delayed by more than timing.notifyBy.
func (ct *callTable) notifyAcquired(r *request, until Instant, up quorum.Set) {
	c := r.local.lease
	if !c.pending || c.awaitingClaim {
		return
	}
	margin := ct.timing.replyTimeoutFor(ct.maxRoundTrip(up))
	if c.longHold {
		margin = ct.timing.longHoldMargin
	}
	if until < ct.now.Add(margin) && ct.now < c.since.Add(ct.timing.notifyBy) {
		return
	}
	c.pending = false
	ct.stats.Acquired++
	e := Event{
		Type: EventAcquired, Call: c.id, Lock: r.local.name, ID: r.id, Deadline: until,
		Grants: ct.validity.validGrants(r, ct.now).Len(),
	}
	if r.handoffStart != 0 {
		e.HandedOff, e.HandoffTime = true, ct.now.Sub(r.handoffStart)
		r.handoffStart = 0
	}
	ct.emit(e)
}

// endLease ends a lease as lost. A caller that was never notified of the lease returns to the head
// of the local queue instead. The argument forcedBy names the operator if the reason is LossForced.
func (ct *callTable) endLease(l *localLock, loss LossReason, forcedBy string) {
	c := l.lease
	l.lease = nil
	if c.pending {
		l.queue = slices.Insert(l.queue, 0, c)
		return
	}
	ct.valueMachine.End(uint64(c.id))
	ct.stats.Lost++
	ct.emit(Event{
		Type: EventLost, Call: c.id, Lock: l.name, ID: l.req.id, Loss: loss, ForcedBy: forcedBy,
	})
	delete(ct.byID, c.id)
}

// fail ends each waiting call for which why returns a reason. It does not affect the lease.
func (ct *callTable) fail(l *localLock, why func(*caller) FailureReason) {
	l.queue = slices.DeleteFunc(l.queue, func(c *caller) bool {
		failure := why(c)
		if failure == "" {
			return false
		}
		ct.emit(Event{
			Type: EventFailed, Call: c.id, Lock: l.name, ID: l.req.id, Failure: failure,
			Wait: ct.waitInfo(l),
		})
		delete(ct.byID, c.id)
		return true
	})
}

// failTries selects the TryLock calls, which fail as soon as another local caller has the lock
// (R26).
func failTries(c *caller) FailureReason {
	if c.try {
		return FailBusy
	}
	return ""
}

// failExpiredCalls fails the TryLock calls whose time is up. If a member's queue is full, it fails
// all waiting calls.
func (ct *callTable) failExpiredCalls(r *request) {
	full, held := false, false
	for i := range r.targets.All() {
		pr := &r.progress[i]
		full = full || pr.full
		held = held || pr.queued && pr.ownerHolds && ct.validity.grantExpiry(r, i) <= ct.now
	}
	behind := false // Another local caller is ahead of this one.
	ct.fail(r.local, func(c *caller) FailureReason {
		if c.try {
			ct.updateTryGrace(c, held)
		}
		switch {
		case full:
			ct.countRule(32)
			return FailOverloaded
		case c.try && c.tryUntil != 0 && ct.now >= c.tryDeadline():
			ct.countRule(26)
			if failure := ct.failureReason(r); failure != FailNoQuorum || !behind && !r.queued() {
				return failure
			}
			return FailBusy
		}
		behind = true
		return ""
	})
}

// updateTryGrace makes a TryLock wait briefly before it fails when a member reports that another
// node holds the lock. That node may have unlocked before the TryLock began, and its Release may
// still be in flight (R26).
func (ct *callTable) updateTryGrace(c *caller, held bool) {
	switch {
	case !held:
		c.busyAt = 0
	case c.busyAt == 0:
		c.busyAt = ct.now.Add(ct.timing.tryGrace)
	}
	if held && ct.mutants.Has(mutant.NoGrace) {
		c.busyAt = ct.now
	}
}

// failureReason explains why a request does not have its lock yet: either another request is ahead,
// or too few members are up.
func (ct *callTable) failureReason(r *request) FailureReason {
	if c := r.local.lease; c != nil && !c.pending {
		return FailBusy
	}
	if r.state == requestWaiting && r.noQuorumSince == 0 && r.queued() {
		return FailBusy
	}
	return FailNoQuorum
}

// waitInfo summarizes what the members have reported about a lock that local callers wait for.
func (ct *callTable) waitInfo(l *localLock) WaitInfo {
	var info WaitInfo
	for i := range ct.peers {
		p := &ct.peers[i]
		switch {
		case p.client: // The node is no longer a member.
		// Before the bootstrap, nobody acknowledges KeepAlives, so every node counts as failed.
		case p.starting && (!p.failed || !ct.latest().Committed()) && !ct.suspected(p):
			info.Starting = append(info.Starting, p.name)
		case ct.isUp(p):
		default:
			info.Unreachable = append(info.Unreachable, p.name)
		}
		if p.mismatch {
			info.Mismatched = append(info.Mismatched, p.name)
		}
	}
	if l.lease != nil {
		info.Owner = ct.cfg.Name
		info.OwnerHolds = true
		info.Since = ct.now.Sub(l.lease.since)
		info.Queued = true
		info.Label, info.PID = l.lease.info.label, l.lease.info.pid
		return info
	}
	var first Timestamp // The request timestamp of the node in info.Owner.
	for i := range l.req.progress {
		pr := &l.req.progress[i]
		if !pr.queued {
			continue
		}
		// Different members may have granted different nodes. Prefer a node that is known to hold
		// the lock. Otherwise the earliest request is going to win.
		if !info.Queued || pr.ownerHolds && !info.OwnerHolds ||
			pr.ownerHolds == info.OwnerHolds && pr.ownerTime < first {
			first = pr.ownerTime
			info.Owner = pr.owner
			info.OwnerHolds = pr.ownerHolds
			info.Since = pr.ownerSince + ct.now.Sub(pr.queuedAt)
			info.Label, info.PID = pr.ownerInfo.label, pr.ownerInfo.pid
		}
		info.Queued = true
		info.Ahead = max(info.Ahead, pr.ahead)
	}
	return info
}

// notifyWaiters emits EventWaiting for each waiting call that set CallOptions.Watch, if the call's
// WaitInfo has changed.
func (ct *callTable) notifyWaiters(r *request) {
	watched := slices.ContainsFunc(r.local.queue, func(c *caller) bool { return c.watch })
	if !watched {
		return
	}
	info := ct.waitInfo(r.local)
	for _, c := range r.local.queue {
		if c.watch && !c.awaitingClaim && !sameWaitInfo(c.reported, info) {
			c.reported = info
			ct.emit(Event{Type: EventWaiting, Call: c.id, Lock: r.local.name, ID: r.id, Wait: info})
		}
	}
}

// sameWaitInfo compares all fields except Since, which changes continuously.
func sameWaitInfo(a, b WaitInfo) bool {
	return a.Queued == b.Queued && a.Owner == b.Owner && a.OwnerHolds == b.OwnerHolds &&
		a.Label == b.Label && a.PID == b.PID && a.Ahead == b.Ahead &&
		slices.Equal(a.Unreachable, b.Unreachable) && slices.Equal(a.Starting, b.Starting) &&
		slices.Equal(a.Mismatched, b.Mismatched)
}
