package node

import (
	"cmp"

	"github.com/treequorum/dmutex/quorum"
)

// quorumLoss records that too few members are up for a request (R23).
type quorumLoss struct {
	since         Instant // When the usable members stopped forming a quorum, or zero.
	unsteadySince Instant // Like since, but only a steady quorum resets it.
	withdrawn     bool    // The request has been withdrawn for lack of a quorum.
	overloaded    bool    // Busy members have caused the latest lack of a quorum (R36).
}

// checkQuorum withdraws a request when too few members have been up for some time (R23). Otherwise
// a poorly connected node with an early timestamp would collect grants that it can never use, and
// block all other nodes. The request is reissued when enough members are up again.
//
// A member does not count if it grants only under a version that this node has not written. While
// there is such a member, or one that is stuck, the withdrawal is not delayed (R43).
func (rq *requester) checkQuorum(r *request, up quorum.Set) {
	ahead := rq.env.membersAhead()
	enough := rq.env.hasQuorum(up.Minus(ahead))
	switch {
	case !enough && rq.env.anyMismatch():
		rq.callers.fail(r.local, func(*caller) FailureReason { return FailMismatch }) // R29: the settings differ.
	case enough:
		r.quorumLoss.since = 0
		if r.quorumLoss.unsteadySince != 0 && rq.hasSteadyQuorum(r, up.Minus(ahead)) {
			r.quorumLoss.unsteadySince = 0
		}
	default:
		r.quorumLoss.overloaded = rq.env.crowdedOut()
		r.quorumLoss.since = cmp.Or(r.quorumLoss.since, rq.env.now)
		r.quorumLoss.unsteadySince = cmp.Or(r.quorumLoss.unsteadySince, rq.env.now)
		due := rq.env.now >= rq.withdrawalTime(r) || !ahead.Empty() || rq.env.anyStuck()
		if r.state == requestWaiting && due {
			rq.withdrawForQuorum(r)
		}
	}
	if r.state != requestWithdrawn {
		return
	}
	if !r.targets.Union(r.contacted).Empty() {
		rq.release(r)
		r.targets = quorum.Set{}
	}
	if enough {
		rq.reissue(r)
	} else {
		rq.preferLongerTTL(r)
	}
}

// hasSteadyQuorum reports whether a quorum of the members in up answers in time for a request (R23).
// An expired grant refutes that. On a link that is fast only for moments, one of the frequent
// KeepAlives may be answered in time, but never a Request.
func (rq *requester) hasSteadyQuorum(r *request, up quorum.Set) bool {
	return rq.env.hasQuorum(rq.env.steadyFor(r, up).Filter(func(i int) bool {
		pr := &r.progress[i]
		return pr.number == 0 || pr.queued || rq.validity.grantExpiry(r, i) > rq.env.now
	}))
}

// withdrawalTime returns when a request that lacks a quorum is withdrawn (R23).
func (rq *requester) withdrawalTime(r *request) Instant {
	return r.quorumLoss.unsteadySince.Add(rq.env.timingOf(r).withdraw)
}

// withdrawForQuorum withdraws a request that lacks a quorum (R23). Only the first time does it keep
// its place. Otherwise a node whose links keep failing would return to the front of the queues
// again and again, and never use its grants.
func (rq *requester) withdrawForQuorum(r *request) {
	rq.env.stats.Withdrawals++
	rq.table.setState(r, requestWithdrawn)
	rq.env.emitVerbose(Event{Type: EventWithdrawn, Lock: r.local.name, ID: r.id})
	if r.quorumLoss.withdrawn {
		r.time = rq.env.clock.nextTimestamp(rq.env.now)
		r.usualTime = 0
		for _, c := range r.local.queue {
			rq.losePlace(c)
		}
	}
	r.quorumLoss.withdrawn = true
}

// reissue restarts a withdrawn request. The request gets a new ID, so that no late grant for the
// old ID can count. Its timestamp decides its place in the members' queues (R23).
func (rq *requester) reissue(r *request) {
	previous := r.id
	rq.table.counter++
	rq.table.setState(r, requestWaiting)
	r.id = RequestID{rq.env.inc, rq.table.counter}
	clear(r.progress)
	clear(r.yields)
	r.quorumLoss.since = 0
	r.quorumLoss.unsteadySince = 0
	r.targets = quorum.Set{}
	r.blocked = quorum.Set{}
	r.contention.grantedAt = 0
	rq.env.emitVerbose(Event{Type: EventRequested, Lock: r.local.name, ID: r.id, Previous: previous})
}

// losePlace makes the later requests of a caller queue behind those of all other waiters, because
// it could not use its grants (R23). An ordinary request gets a new timestamp anyway.
func (rq *requester) losePlace(c *caller) {
	c.promotion = 0
	if c.semaphore != nil {
		c.semaphore.time = rq.env.clock.nextTimestamp(rq.env.now)
	}
}
