package node

import (
	"slices"

	"github.com/treequorum/dmutex/quorum"
)

// This file explains to callers why they wait or have failed. No decision about a lock depends on
// it.

// failureReason explains why a request does not have its lock yet: either another request is ahead,
// or too few members are up.
func (ct *callTable) failureReason(r *request) FailureReason {
	if c := r.local.lease; c != nil && !c.pending {
		return FailBusy
	}
	if r.state == requestWaiting && r.quorumLoss.since == 0 && r.queued() {
		return FailBusy
	}
	if r.quorumLoss.overloaded || ct.env.crowdedOut() || !r.fullMembers(ct.env.upSet()).Empty() {
		return FailOverloaded
	}
	if l := r.local; l.wasBusy && l.lease == nil && r.quorumLoss.since == 0 { // A new ID has no replies yet.
		return FailBusy
	}
	return FailNoQuorum
}

// memberInfo describes the members that are not in up.
func (ct *callTable) memberInfo(up quorum.Set) WaitInfo {
	info := WaitInfo{StartupWait: ct.env.untilQuorumStarts()}
	for i := range ct.env.peers {
		p := &ct.env.peers[i]
		switch {
		case p.client: // The node is no longer a member.
		case ct.env.isStarting(p):
			info.Starting = append(info.Starting, p.name)
		case up.Has(i):
		case ct.env.now < p.busyUntil:
			info.Busy = append(info.Busy, p.name)
		default:
			info.Unreachable = append(info.Unreachable, p.name)
		}
		if p.mismatch {
			info.Mismatched = append(info.Mismatched, p.name)
		}
	}
	return info
}

// waitInfo summarizes what the members have reported about a lock that local callers wait for.
func (ct *callTable) waitInfo(l *localLock) WaitInfo {
	info := ct.memberInfo(ct.env.upFor(l.req))
	if l.lease != nil {
		info.Owner = ct.env.cfg.Name
		info.OwnerHolds = true
		info.Since = ct.env.now.Sub(l.lease.since)
		info.Queued = true
		info.Label = l.lease.info.label
		info.Host = l.lease.info.host
		info.PID = l.lease.info.pid
		info.Limit = l.lease.info.limit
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
		onlyHolder := pr.ownerHolds && !info.OwnerHolds
		earlier := pr.ownerHolds == info.OwnerHolds && pr.ownerTime < first
		if !info.Queued || onlyHolder || earlier {
			first = pr.ownerTime
			info.Owner = pr.owner
			info.OwnerHolds = pr.ownerHolds
			info.Since = pr.ownerSince + ct.env.now.Sub(pr.queuedAt)
			info.OwnerShares = pr.ownerShares
			info.Label = pr.ownerInfo.label
			info.Host = pr.ownerInfo.host
			info.PID = pr.ownerInfo.pid
			info.Limit = pr.ownerInfo.limit
		}
		info.Queued = true
		info.Ahead = max(info.Ahead, pr.ahead)
	}
	return info
}

// notifyWaiters notifies the waiting callers of a request of the reason for their wait.
func (ct *callTable) notifyWaiters(r *request) {
	ct.notifyQueued(r)
	l := r.local
	interested := func(c *caller) bool { return c.reportsWait || c.info.limit > 0 }
	if !slices.ContainsFunc(l.queue, interested) {
		return
	}
	info := ct.waitInfo(l)
	for _, c := range l.queue {
		if c.semaphore == nil {
			ct.notifyWaiter(c, l.name, r.id, &info)
		} else if !sameWaitInfo(&c.reported, &info) {
			ct.notifyAttempt(c, r.id, info)
		}
	}
}

// notifyWaiter emits EventLimitMismatch if the call waits behind a caller with a different limit.
// It emits EventWaiting if the call set CallOptions.ReportWait and its WaitInfo has changed.
func (ct *callTable) notifyWaiter(c *caller, name string, id RequestID, info *WaitInfo) {
	if c.awaitingClaim {
		return
	}
	ct.reportOtherLimit(c, name, id, info)
	own := *info
	own.Promoted = c.promotion < 0
	if c.reportsWait && !sameWaitInfo(&c.reported, &own) {
		c.reported = own
		ct.env.emit(Event{Type: EventWaiting, Call: c.id, Lock: name, ID: id, Wait: own})
	}
}

// notifyAttempt notifies a semaphore call of the reason why one of its callers waits. It compares
// the limits for every attempt, because the holder of any slot may use a different limit.
func (ct *callTable) notifyAttempt(c *caller, id RequestID, info WaitInfo) {
	c.reported = info
	if !c.semaphore.decided {
		ct.reportOtherLimit(&c.semaphore.call, c.semaphore.lock, id, &info)
	}
	ct.scheduleSemaphore(c)
}

// reportOtherLimit emits EventLimitMismatch if the call and the owner in info use different limits.
// It emits the event at most once for each call. An exclusive caller has no limit to disagree on.
func (ct *callTable) reportOtherLimit(c *caller, name string, id RequestID, info *WaitInfo) {
	differ := info.Limit > 0 && c.info.limit > 0 && info.Limit != c.info.limit
	if info.Queued && differ && !c.limitReported && !c.awaitingClaim {
		c.limitReported = true
		ct.env.emit(Event{Type: EventLimitMismatch, Call: c.id, Lock: name, ID: id, Wait: *info})
	}
}

// sameWaitInfo compares all fields except for the values of the times, which change continuously.
func sameWaitInfo(a, b *WaitInfo) bool {
	return a.Queued == b.Queued && a.Owner == b.Owner && a.OwnerHolds == b.OwnerHolds &&
		a.OwnerShares == b.OwnerShares && a.Label == b.Label && a.PID == b.PID && a.Limit == b.Limit &&
		a.Host == b.Host && a.Ahead == b.Ahead && a.Promoted == b.Promoted &&
		(a.StartupWait == 0) == (b.StartupWait == 0) &&
		slices.Equal(a.Unreachable, b.Unreachable) && slices.Equal(a.Starting, b.Starting) &&
		slices.Equal(a.Mismatched, b.Mismatched) && slices.Equal(a.Busy, b.Busy)
}
