package dmutex

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/treequorum/dmutex/dmutex/internal/ident"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/transport/async"
)

// Do acquires the named lock, calls f, and releases the lock when f returns or panics.
//
// The context that f receives is derived from ctx, and also ends when the lock is lost. The
// function must stop its work then. The lock stays held until f returns, even after ctx has ended.
// Use [LeaseFrom] in f to obtain the lease and its fencing token.
//
// If the lock cannot be acquired, Do returns the error of [Mutex.Lock] without calling f. Otherwise
// it returns the error of f. If the lock was lost before f returned, the error also matches
// [LostError].
func (n *Node) Do(ctx context.Context, name string, f func(ctx context.Context) error, opts ...Option) error {
	lease, err := n.Mutex(name, opts...).Lock(ctx)
	if err != nil {
		return err
	}
	return lease.do(ctx, f)
}

// TryDo is like [Node.Do], but uses [Mutex.TryLock]. If the lock is busy, TryDo returns a
// [BusyError] without calling f.
func (n *Node) TryDo(ctx context.Context, name string, f func(ctx context.Context) error, opts ...Option) error {
	lease, err := n.Mutex(name, opts...).TryLock(ctx)
	if err != nil {
		return err
	}
	return lease.do(ctx, f)
}

// Mutex is a handle for a named lock. All Mutex values with the same name refer to the same lock,
// on every node of the cluster. A Mutex is safe for concurrent use. It is not reentrant. With the
// option [Shared], it is the readers' side of a read/write lock.
type Mutex struct {
	node *Node
	name string
	opts lockOptions
	err  error // set if the name or an option is invalid
}

// Mutex returns a handle for the named lock. The name has 1 to 255 bytes of UTF-8 without control
// characters. If the name is invalid, Lock and TryLock return [ErrInvalidName].
func (n *Node) Mutex(name string, opts ...Option) *Mutex {
	m := &Mutex{node: n, name: name, err: checkName("lock name", name, MaxLockNameBytes)}
	for _, o := range opts {
		o(&m.opts)
	}
	if m.err == nil && m.opts.label != "" {
		m.err = checkName("label", m.opts.label, MaxLabelBytes)
	}
	if m.err == nil && m.opts.host != "" {
		m.err = checkName("host", m.opts.host, MaxLabelBytes)
	}
	if m.err == nil && m.opts.ticket != "" {
		m.err = checkName("ticket", m.opts.ticket, MaxLabelBytes)
	}
	if m.err == nil {
		m.err = checkOwnTTL(m.opts.ttl)
	}
	return m
}

// host returns the host of the mutex's callers. It is never empty.
func (m *Mutex) host() string { return cmp.Or(m.opts.host, m.node.cfg.Name) }

// Lock blocks until it has acquired the lock or ctx ends. The caller must call [Lease.Unlock].
//
// Nodes are served in the order of their requests. The callers on one node share one request, and
// are served in the order of their calls. While other nodes wait, a node hands the lock to at most
// eight more of its own callers, for at most 750 ms. With a lease TTL below 3 seconds, that limit
// and the other times of Lock and TryLock shrink in proportion.
//
// A node may cache a lock that it has acquired eight times in a row without contention. It then
// keeps its grants for 125 ms after each Unlock, so that the next Lock needs no message. Another
// node waits one round trip longer for a cached lock. If the caching node crashes at that moment,
// other nodes wait as if it had held the lock. [WithLongHold] disables caching.
//
// When ctx ends, Lock returns at once with an error that matches ctx's error. The error is a
// [BusyError] if another caller was ahead, and a [NoQuorumError] if too few members answered. Lock
// can also fail with [ErrInvalidName], [ErrInvalidUse], [ErrClosed], [ErrConfigMismatch] or
// [ErrOverloaded]. After any error, the lock is not held and the call has left the queue.
//
// Locks are not reentrant. If ctx is derived from the context of a lease that holds this lock on
// this node, as in a nested call of [Node.Do], Lock returns [ErrDeadlock] if either caller is
// exclusive. If ctx belongs to any other lease, the node logs a warning once the call has waited
// for three lease TTLs. Use [LockAll] to hold several locks without the risk of a deadlock.
func (m *Mutex) Lock(ctx context.Context) (*Lease, error) {
	if held := enclosingLeases(ctx); len(held) > 0 && m.err == nil {
		return m.lockNested(ctx, held)
	}
	return m.lock(ctx, false)
}

// TryLock acquires the lock only if it is free. It decides within two round trips to the farthest
// member that is up, plus 125 ms at most. If another node holds the lock, TryLock waits up to 10 ms
// for a release that may be in flight, and then returns a [BusyError]. Its other errors are
// those of [Mutex.Lock].
//
// While members fail or change, a new lease can be about to expire. TryLock then also blocks until
// the members have renewed that lease, and may fail if the lease expires first.
func (m *Mutex) TryLock(ctx context.Context) (*Lease, error) { return m.lock(ctx, true) }

// call is a Lock or TryLock in progress.
type call struct {
	mutex   *Mutex
	values  context.Context //nolint:containedctx // Only its values are passed on to the lease's context.
	result  chan result     // receives exactly one result from the loop
	waiting *async.Notifier[status.Waiting]

	// These fields belong to the loop.
	id       node.CallID
	began    node.Instant
	canceled bool           // whether the caller's context has ended
	warning  string         // set once the call has waited behind a caller with another limit
	reported status.Waiting // the latest argument of report
}

// result is the outcome of a call. One of lease, refusal and failed is set.
type result struct {
	lease   *leaseState
	refusal error
	failed  *node.Event
	status  *node.Status // set if the failure is a missing quorum or a mismatch
}

// lock acquires a lease that is still valid when lock returns. If the process was paused for so
// long that the new lease has already expired, lock tries again.
func (m *Mutex) lock(ctx context.Context, try bool) (*Lease, error) {
	if m.err != nil {
		return nil, m.err
	}
	if m.opts.maxWait > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, m.opts.maxWait)
		defer cancel()
	}
	waiting := async.NewNotifier(m.opts.onWaiting, &m.node.background)
	defer waiting.Stop()
	for {
		lease, err := m.acquire(ctx, try, waiting)
		if err != nil {
			return nil, err
		}
		if lease.isHeld() {
			return lease.handOut(), nil
		}
		_ = lease.unlock() // Close waits for every lease to be unlocked, including lost ones.
	}
}

// acquire makes one call to the loop and waits for its result.
func (m *Mutex) acquire(ctx context.Context, try bool, waiting *async.Notifier[status.Waiting]) (*leaseState, error) {
	if ctx.Err() != nil {
		return nil, fmt.Errorf("dmutex: lock %q: the context ended before the lock was requested: %w",
			m.name, contextError(ctx))
	}
	c := &call{mutex: m, values: ctx, result: make(chan result, 1), waiting: waiting}
	if !m.node.step(func(l *loop) { l.lock(c, try) }) {
		return nil, m.node.closedError()
	}
	var r result
	var cause error
	select {
	case r = <-c.result:
	case <-m.node.stopped:
		return nil, m.node.closedError()
	case <-ctx.Done():
		// After this step the result has been sent. The call may have succeeded in the meantime.
		if !m.node.step(func(l *loop) { l.cancel(c) }) {
			return nil, m.node.closedError()
		}
		r = <-c.result
		cause = contextError(ctx)
	}
	switch {
	case r.refusal != nil:
		return nil, r.refusal
	case r.lease == nil:
		return nil, c.failure(r, cause)
	case ctx.Err() != nil:
		_ = r.lease.unlock() // Ignore the error: a lost lease is released too.
		return nil, fmt.Errorf("dmutex: lock %q: acquired only after the context ended, and released again: %w",
			m.name, contextError(ctx))
	}
	return r.lease, nil
}

// failure converts the core's report of a failed call to an error. The cause is the context's
// error, or nil if the call failed for another reason.
func (c *call) failure(r result, cause error) error {
	m := c.mutex
	e := r.failed
	switch e.Failure {
	case node.FailBusy:
		return &BusyError{Waiting: c.waitingFor(e), cause: cause}
	case node.FailNoQuorum:
		return m.node.noQuorum(e, r.status, cause)
	case node.FailMismatch:
		return mismatchError(e.Wait.Mismatched, r.status, cause)
	case node.FailOverloaded:
		if r.status != nil && r.status.CrowdedOut {
			return overloadError(e.Wait.Busy, cause)
		}
		return fmt.Errorf("%w: lock %q: this node has reached its limit of %d calls that hold or wait for a lock "+
			"or of %d readers of one lock, it requests too many slots of semaphores, "+
			"or too many nodes wait for this lock; try again later",
			ErrOverloaded, m.name, node.DefaultLimits().Calls, node.MaxShares)
	case node.FailClosed:
		return m.node.closedError()
	}
	return errors.New("dmutex: " + string(e.Failure))
}

// noQuorum converts an event that reports a missing quorum. The cause may be nil.
func (n *Node) noQuorum(e *node.Event, s *node.Status, cause error) *NoQuorumError {
	answers := func(name string) bool {
		return slices.ContainsFunc(s.Peers, func(p node.PeerStatus) bool { return p.Name == name && answersInVain(s, &p) })
	}
	err := n.absentMembersOf(s)
	err.Lock = e.Lock
	err.Missing = slices.DeleteFunc(slices.Clone(e.Wait.Unreachable), answers)
	err.Diagnosis = n.diagnosis(err.Missing)
	err.Starting = e.Wait.Starting
	err.StartupWait = time.Duration(e.Wait.StartupWait)
	err.Members = int(n.voters.Load())
	err.cause = cause
	return err
}

// report passes the reason for the wait to the caller, with the current diagnosis.
func (c *call) report(w status.Waiting) {
	w.Diagnosis = c.mutex.node.diagnosis(w.Missing)
	w.Joining = c.mutex.node.loop.joining
	c.reported = w
	w.Missing = slices.Clone(w.Missing) // The caller owns its copy.
	c.waiting.Notify(w)
}

// waitingFor converts an event that describes what the call waits for.
func (c *call) waitingFor(e *node.Event) status.Waiting {
	w := &e.Wait
	return status.Waiting{
		Lock:        e.Lock,
		RequestID:   ident.Request(c.mutex.node.cfg.Name, e.ID),
		Ahead:       w.Ahead,
		Promoted:    w.Promoted,
		Holder:      w.Owner,
		Host:        cmp.Or(w.Host, w.Owner),
		Holds:       w.OwnerHolds,
		Label:       w.Label,
		PID:         w.PID,
		Since:       status.Duration(w.Since),
		Shared:      w.OwnerShares,
		Limit:       w.Limit,
		OwnLimit:    c.mutex.opts.limit,
		Warning:     c.warning,
		WriterWaits: w.OwnerShares && c.mutex.opts.shared,
		Missing:     w.Unreachable,
		Starting:    w.Starting,
		StartupWait: status.Duration(w.StartupWait),
	}
}
