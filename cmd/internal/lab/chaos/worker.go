package chaos

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/treequorum/dmutex/transport/x/async"
)

// cachedLock is the lock that Options.Cached adds.
const cachedLock = "chaos-cached"

// errCanceled means that a worker canceled its own call.
var errCanceled = errors.New("canceled by the worker")

// worker acquires one lock after another through one node.
type worker struct {
	run    *run
	number int
	node   string
	rand   *rand.Rand

	seq         uint64        // The number of the current or latest lease.
	nextVisit   time.Duration // When the worker next requests cachedLock while another node is its main user.
	lastRequest string        // The request ID of the worker's latest lease of cachedLock.

	// recovery is how long the worker waited for its first token after the faults. It is zero until
	// then, and guarded by run.mu.
	recovery time.Duration
}

// work acquires and releases locks until ctx is done.
func (w *worker) work(ctx context.Context) {
	ttl := w.run.TTL
	w.run.pacing().awaitFirstTurn(ctx, w)
	for ctx.Err() == nil {
		lock := w.nextLock()
		called := w.run.target.Now()
		w.run.notify(Event{Kind: Requested, Node: w.node})
		lease, err := w.acquire(ctx, lock)
		switch {
		case err == nil:
			w.countReuse(lock, lease)
			w.hold(ctx, lock, called, lease)
			async.Sleep(ctx, w.run.pacing().restTime(w))
		case ctx.Err() == nil:
			w.run.countError(err)
			async.Sleep(ctx, w.between(ttl/64, ttl/8))
		}
	}
}

// nextLock chooses the lock to acquire next.
//
// The nodes take turns of 8 lease TTLs in which they acquire cachedLock constantly, and another
// node interrupts a turn about every 4 lease TTLs. Only the first worker of each node takes part. A
// second worker could receive the lock through a local handoff, which would be mistaken for
// caching.
func (w *worker) nextLock() string {
	r := w.run
	nodes := time.Duration(len(r.plan.Nodes))
	now := r.target.Now()
	if r.Cached && w.number < len(r.plan.Nodes) {
		hasTurn := int(now/(8*r.TTL)%nodes) == w.number
		if hasTurn || now >= w.nextVisit {
			w.nextVisit = now + w.between(0, 8*r.TTL*nodes)
			return cachedLock
		}
	}
	return r.locks[len(r.locks)-r.Locks+w.rand.IntN(r.Locks)]
}

// countReuse counts a lease of cachedLock if the node served it from its cache, without a new
// request to the members.
func (w *worker) countReuse(lock string, lease Lease) {
	if lock != cachedLock {
		return
	}
	if lease.Request() == w.lastRequest {
		w.run.reused.Add(1)
	}
	w.lastRequest = lease.Request()
}

// acquire waits for the lock. It cancels some calls early, to check that an abandoned request does
// not block the lock.
func (w *worker) acquire(ctx context.Context, lock string) (Lease, error) {
	if !w.run.pacing().cancels(w) {
		return w.run.target.Acquire(ctx, w.node, lock)
	}
	ctx, cancel := context.WithTimeoutCause(ctx, w.between(w.run.TTL/50, w.run.TTL), errCanceled)
	defer cancel()
	lease, err := w.run.target.Acquire(ctx, w.node, lock)
	if err != nil && errors.Is(context.Cause(ctx), errCanceled) {
		err = errCanceled
	}
	return lease, err
}

// hold works under a lease and then releases it. The checker learns of both the start and the end
// of the work while the lock is held.
func (w *worker) hold(ctx context.Context, lock string, called time.Duration, lease Lease) {
	defer lease.Release()
	now := w.run.target.Now
	w.seq++
	in := interval{worker: w.number, seq: w.seq, acquired: now(), deadline: lease.Deadline()}
	if in.acquired >= w.stopAt(lease) || !w.run.enter(w, lock, in) {
		return
	}
	defer w.run.leave(w, lock, lease)
	w.run.notify(Event{Kind: Acquired, Node: w.node})
	defer w.run.notify(Event{Kind: Released, Node: w.node})
	workEnds := in.acquired + w.run.pacing().workTime(w)
	tokenWaitEnds := workEnds + w.run.TTL/8
	var reported uint64
	for {
		if token := lease.Token(); token != reported {
			w.run.token(w, lock, called, token)
			w.run.pacing().notifyOfGrants(ctx, w.node, lock)
			reported = token
		}
		at := now()
		finished := at >= workEnds && reported != 0
		if at >= w.stopAt(lease) || finished || at >= tokenWaitEnds {
			return
		}
		w.run.renew(w, lock, lease.Deadline())
		pause := min(w.run.TTL/16, workEnds-at)
		if reported == 0 { // The fencing token has not arrived yet, so poll for it.
			pause = min(w.run.TTL/16, time.Millisecond)
		}
		select {
		case <-time.After(pause):
		case <-lease.Lost():
			return
		case <-ctx.Done():
			return
		}
	}
}

// stopAt returns when the worker must stop working. Like "dmutex lock", it leaves a margin before
// the deadline.
func (w *worker) stopAt(lease Lease) time.Duration { return lease.Deadline() - w.run.TTL/12 }

// between returns a random duration from low to high, inclusive.
func (w *worker) between(low, high time.Duration) time.Duration {
	return low + time.Duration(w.rand.Int64N(int64(high-low)+1))
}
