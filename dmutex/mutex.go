package dmutex

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/treequorum/dmutex/node"
)

// Mutex is a named lock of the cluster. It holds no state: several Mutexes of one
// name, on this node or another, are the same lock, and one may be used by many
// goroutines at a time. It is not reentrant.
type Mutex struct {
	node *Node
	name string
	opts lockOptions
	err  error // of the name or the label
}

// Mutex returns the lock of that name, 1 to 255 bytes of UTF-8 without control
// characters. A bad name shows when it is locked.
func (n *Node) Mutex(name string, opts ...Option) *Mutex {
	m := &Mutex{node: n, name: name, err: checkText("lock name", name, MaxLockNameBytes)}
	for _, o := range opts {
		o(&m.opts)
	}
	if m.err == nil && m.opts.label != "" {
		m.err = checkText("label", m.opts.label, MaxLabelBytes)
	}
	if m.err == nil && m.opts.ticket != "" {
		m.err = checkText("ticket", m.opts.ticket, MaxLabelBytes)
	}
	return m
}

// Name returns the lock's name.
func (m *Mutex) Name() string { return m.name }

// Lock waits until this caller holds the lock or ctx ends. Callers on one node share one
// request to the members, and get the lock in the order of their calls. Among nodes the
// earlier request comes first. While other nodes wait, a node passes the lock on to its own
// callers at most eight more times, and for at most T/4; then it makes a new request.
//
// A node that has taken a lock eight times in a row while no other node asked for it may keep it for T/24
// after each Unlock: the next Lock needs no message. Another node that asks waits one round trip
// longer, or T x (1 + MaxClockDrift) if this one dies just then. [LongHold] turns that off.
//
// When ctx ends, Lock returns at once with an error that matches ctx's error and
// says why it had to wait: a [BusyError] when somebody has the lock, a
// [NoQuorumError] when too few members answer. It fails early with
// ErrInvalidName, ErrClosed, ErrPeersDiffer or ErrOverloaded. After an error
// nothing is held, and the members forget the request.
//
// Locks are not reentrant. If ctx is derived from the context of a lease that holds this lock on
// this node, as in a nested call of [Node.Do], Lock returns ErrDeadlock.
func (m *Mutex) Lock(ctx context.Context) (*Lease, error) {
	if m.heldIn(ctx) {
		return nil, fmt.Errorf("%w: the context of this call belongs to a lease that already holds lock %q; "+
			"locks are not reentrant, so continue without locking again", ErrDeadlock, m.name)
	}
	return m.lock(ctx, false)
}

// heldIn reports whether ctx is derived from the context of a lease that still holds this lock.
// Each lease keeps the context of its own Lock call, which leads to the enclosing leases.
func (m *Mutex) heldIn(ctx context.Context) bool {
	for lease, ok := LeaseFrom(ctx); ok; lease, ok = LeaseFrom(lease.values) {
		if lease.node == m.node && lease.name == m.name && !lease.over() {
			return true
		}
	}
	return false
}

// TryLock acquires the lock only if that takes no longer than two round trips to its quorum
// plus a twenty-fourth of the lease TTL. Otherwise it returns a [BusyError] or a
// [NoQuorumError], or another of Lock's errors. Once it learns that another node holds the lock, it waits
// up to 10 ms more for a release that may be on its way.
func (m *Mutex) TryLock(ctx context.Context) (*Lease, error) { return m.lock(ctx, true) }

// call is one Lock or TryLock under way, and the way back from the loop.
type call struct {
	mutex  *Mutex
	values context.Context //nolint:containedctx // only its values go into the lease's context
	result chan result     // holds one
	waits  *teller[Waiting]

	// The loop's.
	id        node.CallID
	asked     node.Instant
	cancelled bool // by its caller's context
}

type result struct {
	lease  *holding
	failed *node.Event // without a lease: why
}

// lock asks until it has a lease that is held when it returns: one that was lost on
// the way, because the process was paused, is as good as none.
func (m *Mutex) lock(ctx context.Context, try bool) (*Lease, error) {
	if m.err != nil {
		return nil, m.err
	}
	if m.opts.maxWait > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, m.opts.maxWait)
		defer cancel()
	}
	waits := newTeller(m.opts.onWaiting, &m.node.telling)
	defer waits.end()
	for {
		lease, err := m.ask(ctx, try, waits)
		if err != nil {
			return nil, err
		}
		if lease.sync() {
			return lease.hand(), nil
		}
		_ = lease.Unlock() // nobody else will, and Close waits for it
	}
}

func (m *Mutex) ask(ctx context.Context, try bool, waits *teller[Waiting]) (*holding, error) {
	if ctx.Err() != nil {
		return nil, fmt.Errorf("dmutex: lock %q: the context ended before the lock was requested: %w", m.name, contextError(ctx))
	}
	c := &call{mutex: m, values: ctx, result: make(chan result, 1), waits: waits}
	if !m.node.step(func(_ *node.Node, now node.Instant) { m.node.loop.lock(c, try, now) }) {
		return nil, m.node.closedError()
	}
	select {
	case r := <-c.result:
		return m.finish(ctx, r)
	case <-ctx.Done():
	case <-m.node.stopping:
		return nil, m.node.closedError()
	}
	// The loop answers each call exactly once. It may have got the lock meanwhile.
	if !m.node.step(func(core *node.Node, now node.Instant) {
		c.cancelled = true
		core.Cancel(now, c.id)
	}) {
		return nil, m.node.closedError()
	}
	select {
	case r := <-c.result:
		if r.lease != nil {
			_ = r.lease.Unlock() // lost already is as good
			return nil, m.tooLate(ctx)
		}
		return nil, m.failure(r.failed, contextError(ctx))
	case <-m.node.stopping:
		return nil, m.node.closedError()
	}
}

// finish turns a result that came before the context ended into what Lock returns.
func (m *Mutex) finish(ctx context.Context, r result) (*holding, error) {
	if r.lease == nil {
		return nil, m.failure(r.failed, nil)
	}
	if ctx.Err() != nil { // both at once: the caller does not expect a lock any more
		_ = r.lease.Unlock()
		return nil, m.tooLate(ctx)
	}
	return r.lease, nil
}

func (m *Mutex) tooLate(ctx context.Context) error {
	return fmt.Errorf("dmutex: lock %q: acquired only after the context ended, and released again: %w", m.name, contextError(ctx))
}

// contextError is the context's error, with its cause where that says more.
func contextError(ctx context.Context) error {
	err, cause := ctx.Err(), context.Cause(ctx)
	if cause != nil && !errors.Is(cause, err) {
		return errors.Join(err, cause)
	}
	return err
}

func (m *Mutex) failure(e *node.Event, cause error) error {
	switch e.Failure {
	case node.FailBusy:
		return &BusyError{Waiting: waitingOf(m.node.cfg.Name, e), cause: cause}
	case node.FailNoQuorum:
		return &NoQuorumError{
			Lock: m.name, Missing: e.Wait.Unreachable, Starting: e.Wait.Starting, Members: int(m.node.members.Load()), cause: cause,
		}
	case node.FailMismatch:
		return &PeersDifferError{Peers: e.Wait.Mismatched, cause: cause}
	case node.FailOverloaded:
		return fmt.Errorf("%w: lock %q: this node has reached its limit of %d calls that hold or wait for a lock, "+
			"or too many nodes wait for this lock; try again later", ErrOverloaded, m.name, node.DefaultLimits().Calls)
	case node.FailClosed:
		return m.node.closedError()
	}
	return fmt.Errorf("dmutex: lock %q: unknown failure %q", m.name, e.Failure)
}

// Do runs f while holding the lock of that name. The context that f gets is
// derived from ctx and ends when the lock is lost; f must stop then. [LeaseFrom] returns
// the lease from it, for instance for its fencing token. The lock is held until f returns,
// also after the end of ctx, unless [WithMaxHold] sets a limit. [WithMaxWait] limits the wait alone.
//
// Do returns the error of [Mutex.Lock] without having called f, or f's error. If the lock was lost before f
// returned, the error names the loss once, and matches a [LostError] as well.
func (n *Node) Do(ctx context.Context, name string, f func(ctx context.Context) error, opts ...Option) error {
	lease, err := n.Mutex(name, opts...).Lock(ctx)
	if err != nil {
		return err
	}
	return lease.do(ctx, f)
}

// TryDo is [Node.Do] with [Mutex.TryLock]: when somebody has the lock, it returns a [BusyError] and does not call f.
func (n *Node) TryDo(ctx context.Context, name string, f func(ctx context.Context) error, opts ...Option) error {
	lease, err := n.Mutex(name, opts...).TryLock(ctx)
	if err != nil {
		return err
	}
	return lease.do(ctx, f)
}

// do runs f and unlocks, also when f panics.
func (l *Lease) do(ctx context.Context, f func(ctx context.Context) error) (err error) {
	held, stop := context.WithCancelCause(context.WithValue(ctx, leaseKey{}, l))
	defer stop(nil)
	defer context.AfterFunc(l.Context(), func() { stop(context.Cause(l.Context())) })()
	defer func() { err = withLoss(err, l.Unlock()) }()
	return f(held)
}

// withLoss adds the error of Unlock to that of the work, which often has it already: from context.Cause, or from Token.
func withLoss(err, loss error) error {
	switch {
	case loss == nil, errors.Is(err, loss):
		return err
	case err == nil:
		return loss
	}
	return fmt.Errorf("%w (%w)", loss, err)
}

// Locker returns the lock of that name as a sync.Locker, for code that requires one. Its
// Lock blocks until the lock is acquired, and panics when the node is closed or the name
// is bad. Nothing tells its user of a loss: prefer [Mutex.Lock] or [Node.Do]. After a loss,
// too, the next user of this Locker gets in only once the one before has called Unlock; other
// nodes wait for that as well. Unlock panics when the Locker is not locked.
func (n *Node) Locker(name string, opts ...Option) sync.Locker {
	m := n.Mutex(name, opts...)
	m.opts.maxWait = 0 // it has no way to give up
	return &locker{mutex: m, inside: make(chan *Lease, 1)}
}

type locker struct {
	mutex  *Mutex
	inside chan *Lease // of the user between Lock and Unlock, who may have lost it unknowingly
}

// Lock implements sync.Locker.
func (l *locker) Lock() {
	for {
		lease := l.acquire()
		select {
		case l.inside <- lease:
			if lease.sync() {
				return
			}
			<-l.inside // it was lost while another user was still inside
		case <-lease.ended:
		}
		_ = lease.Unlock()
	}
}

// acquire waits out the errors that may pass.
func (l *locker) acquire() *Lease {
	for {
		lease, err := l.mutex.Lock(context.Background())
		if err == nil {
			return lease
		}
		if !errors.Is(err, ErrOverloaded) && !errors.Is(err, ErrPeersDiffer) {
			panic(err)
		}
		within(l.mutex.node.cfg.LeaseTTL/4, l.mutex.node.stopping)
	}
}

// Unlock implements sync.Locker. A lock that was lost meanwhile is not an error
// here, because there is nobody to tell.
func (l *locker) Unlock() {
	select {
	case lease := <-l.inside:
		_ = lease.Unlock()
	default:
		panic(fmt.Errorf("%w: Unlock of %q without Lock", ErrNotHeld, l.mutex.name))
	}
}

// Option sets how a [Mutex] is locked.
type Option func(*lockOptions)

type lockOptions struct {
	label     string
	pid       int
	ticket    string
	longHold  bool
	maxWait   time.Duration // 0 or less: none
	maxHold   time.Duration // the same
	onWaiting func(Waiting)
	onLosing  func(Losing)
}

// WithMaxWait ends the wait for the lock after d, as a deadline of the context would: the error is a [BusyError]
// or a [NoQuorumError] as a rule, and matches context.DeadlineExceeded. Unlike such a deadline, it does not limit the function
// of [Node.Do]. A d of 0 or less sets no limit; [Node.TryDo] does not wait in line. [Node.Locker] ignores it.
func WithMaxWait(d time.Duration) Option { return func(o *lockOptions) { o.maxWait = d } }

// WithLabel attaches a text for people, at most 128 bytes, that those who wait
// and operators are shown.
func WithLabel(label string) Option { return func(o *lockOptions) { o.label = label } }

// WithPID tells those who wait and operators the process that the lock is taken for,
// which need not be this one. It is shown on all nodes.
func WithPID(pid int) Option { return func(o *lockOptions) { o.pid = pid } }

// LongHold makes the node ask all members for their grants as soon as it holds the lock,
// and not only after a third of the lease TTL. This takes more messages, but already after
// one round trip the hold has spare grants, should members fail. Such a lock is never kept after Unlock,
// see [Mutex.Lock].
func LongHold() Option { return func(o *lockOptions) { o.longHold = true } }

// OnWaiting tells f what is known of the lock while a call waits for it, each
// time that this changes; of what changed while f ran, only the latest. f is called on a
// goroutine of its own, by one call of Lock, TryLock or [Lease.WasDone] once at a time. A slow f
// delays nobody. Its last call may begin while Lock returns, and end later.
func OnWaiting(f func(Waiting)) Option { return func(o *lockOptions) { o.onWaiting = f } }

// Waiting is what is known of a lock while a call waits for it.
type Waiting struct {
	Lock     string        // its name; from [Lease.WasDone] NAME:done
	ID       string        // of the request, as Lease.ID; empty: there was none yet
	Ahead    int           // requests before this one; 0 when no member has queued it yet
	Holder   string        // node that has the lock, or is first in line; empty when not known
	Holds    bool          // Holder is known to have it
	Label    string        // of the caller there, see [WithLabel]
	PID      int           // the same, see [WithPID]; 0: not told
	Since    time.Duration // for how long
	Missing  []string      // members that do not answer, sorted
	Starting []string      // members that answer, but were started too recently to grant, sorted
}

// String says why the call waits, in words for people.
func (w Waiting) String() string {
	var why []string
	switch {
	case w.Holds:
		why = append(why, w.Holder+" has it"+inBrackets(w.Label, w.PID))
	case w.Holder != "":
		why = append(why, firstInLine(w.Holder, w.Label, w.PID))
	}
	if len(w.Missing) > 0 {
		why = append(why, noAnswerFrom(w.Missing))
	}
	if len(w.Starting) > 0 {
		why = append(why, justStarted(w.Starting))
	}
	if len(why) == 0 {
		why = append(why, "not granted yet")
	}
	return strings.Join(why, "; ")
}

// waitingOf is what an event of the core says of a call on the node own.
func waitingOf(own string, e *node.Event) Waiting {
	f := &e.Wait
	w := Waiting{
		Lock: e.Lock, ID: requestName(own, e.ID), Ahead: f.Ahead, Holder: f.Owner, Holds: f.OwnerHolds, Since: time.Duration(f.Since),
		Missing: f.Unreachable, Starting: f.Starting,
	}
	w.Label, w.PID = f.Label, f.PID
	return w
}
