package node

import (
	"github.com/treequorum/dmutex/node/internal/mutant"
)

// A Request is repeated until it is granted (R16). Once it is queued, that only serves to bring a lost
// Grant again and news of the queue, so a crowd that waits says little (R53).
const (
	maxBackOff   = 2 // T/4, T/2, T
	frontOfQueue = 8 // places of a queue that are near the lock
)

// retryAt is when the Request to member i is sent again; try is a TryLock that waits for it, or nil.
func (rq *requester) retryAt(r *request, i int, try *caller) Instant {
	pr := &r.progress[i]
	switch {
	case r.state == requestHolding:
		return pr.sent.Add(rq.timing.holderRetry)
	case try != nil: // R26: a later answer says who has the lock, once the member has heard from its owner
		trip := rq.maxRoundTrip(r.targets)
		pause := rq.timing.tryGrace + trip + max(0, pr.sent.Sub(try.calledAt)) // a trip for its Validate; the time so far makes pauses double
		return pr.sent.Add(min(rq.timing.retry, trip+min(pause, rq.timing.replyTimeout/2)))
	case !pr.queuedSinceSent(), pr.queuedAt < rq.peers[i].upChangedAt: // a Grant may have been lost while the member was not up
		return pr.sent.Add(rq.timing.retry)
	}
	at := pr.sent.Add(rq.timing.retry << pr.backOff)
	if pr.farBack() { // waking up costs a member more than a message does, so many speak at once
		at -= Instant(uint64(int64(at)+rq.wallOffset) % uint64(rq.timing.alignment))
	}
	return at
}

// firstTry returns the first TryLock that waits for a request, or nil.
func (r *request) firstTry() *caller {
	if r.state != requestHolding {
		for _, c := range r.local.queue {
			if c.try {
				return c
			}
		}
	}
	return nil
}

// backOff doubles the time after the Request that is about to go, if the last one was queued (R53).
func (rq *requester) backOff(pr *progress) {
	if !pr.queuedSinceSent() {
		pr.backOff = 0
		return
	}
	rq.countRule(53)
	grow := pr.backOff < maxBackOff
	rq.mutants.Override(mutant.EndlessBackOff, &grow, true)
	if grow {
		pr.backOff++
	}
	if pr.farBack() && len(rq.requests) == 1 && rq.heartbeat.lastKeepAlive < rq.now { // KeepAlives fall into step with it
		rq.heartbeat.keepAliveSoon()
	}
}

// queuedSinceSent reports whether the member has answered the last Request by a place in its queue.
func (a *progress) queuedSinceSent() bool { return a.queued && a.queuedAt >= a.sent }

// farBack reports whether the request has been queued there for a while, behind many others.
func (a *progress) farBack() bool {
	return a.queued && a.backOff == maxBackOff && a.ahead > frontOfQueue
}

// needsFreshVotes reports whether the request needs KeepAlives each T/8: it may hold soon, or misses members.
func (r *request) needsFreshVotes() bool {
	for i := range r.targets.All() {
		if r.progress[i].farBack() {
			return r.wantsVotes || r.noQuorumSince != 0
		}
	}
	return true
}

// notifyFront tells a request that may be far back that it has reached the front (R53): its node needs
// fresh votes by its turn.
func (mb *member) notifyFront(l *lockState) {
	if l.grant == nil || len(l.queue) < frontOfQueue {
		return
	}
	if q := l.queue[frontOfQueue-1]; q.ahead > frontOfQueue && mb.now > q.queuedAt.Add(mb.timing.retry) {
		mb.sendQueued(l, q)
	}
}
