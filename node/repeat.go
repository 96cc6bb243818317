package node

import (
	"github.com/treequorum/dmutex/node/internal/mutant"
)

// A Request is repeated until it is granted (R16). Once it is queued, that only serves to bring a lost
// Grant again and news of the queue, so a crowd that waits says little (R53).
const (
	maxBackOff = 2 // T/4, T/2, T
	front      = 8 // places of a queue that are near the lock
)

// repeatAt is when the Request to member i is sent again; try is a TryLock that waits for it, or nil.
func (n *requester) repeatAt(r *request, i int, try *caller) Instant {
	a := &r.asks[i]
	switch {
	case r.state == requestHolding:
		return a.sent.Add(n.tm.holderRepeat)
	case try != nil: // R26: a later answer says who has the lock, once the member has heard from its owner
		trip := n.farthest(r.want)
		pause := n.tm.grace + trip + max(0, a.sent.Sub(try.came)) // a trip for its Validate; the time so far makes pauses double
		return a.sent.Add(min(n.tm.repeat, trip+min(pause, n.tm.answer/2)))
	case !a.inLine(), a.at < n.peers[i].changed: // a Grant may have been lost while the member was not up
		return a.sent.Add(n.tm.repeat)
	}
	at := a.sent.Add(n.tm.repeat << a.backOff)
	if a.farBack() { // waking up costs a member more than a message does, so many speak at once
		at -= Instant(uint64(int64(at)+n.wall) % uint64(n.tm.beat))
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
func (n *requester) backOff(a *ask) {
	if !a.inLine() {
		a.backOff = 0
		return
	}
	n.fired(53)
	if a.backOff < maxBackOff || n.mutants.Has(mutant.EndlessBackOff) {
		a.backOff++
	}
	if a.farBack() && len(n.requests) == 1 && n.keptAlive < n.now { // KeepAlives fall into step with it
		n.keepAliveSoon()
	}
}

// inLine reports whether the member has answered the last Request by a place in its queue.
func (a *ask) inLine() bool { return a.queued && a.at >= a.sent }

// farBack reports whether the request has been queued there for a while, behind many others.
func (a *ask) farBack() bool { return a.queued && a.backOff == maxBackOff && a.ahead > front }

// busy reports whether the request needs KeepAlives each T/8: it may hold soon, or misses members.
func (r *request) busy() bool {
	for i := range r.want.All() {
		if r.asks[i].farBack() {
			return r.need || r.below != 0
		}
	}
	return true
}

// callForward tells a request that may be far back that it has reached the front (R53): its node needs
// fresh votes by its turn.
func (n *member) callForward(l *lockState) {
	if l.grant == nil || len(l.queue) < front {
		return
	}
	if e := l.queue[front-1]; e.ahead > front && n.now > e.came.Add(n.tm.repeat) {
		n.sendQueued(l, e)
	}
}
