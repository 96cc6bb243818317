package dmutex

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/treequorum/dmutex/node"
)

// Lease is a lock that is held. It lasts as long as its node lives and reaches a
// quorum of members: there is no time limit on holding a lock, only on being
// silent while holding it. All methods may be called by several goroutines.
//
// A lease protects a resource as far as the rates of clocks hold (see
// [Config].MaxClockDrift). Where the resource can refuse a late writer, send it
// the [Lease.Token] with each write.
//
// A Lease that is dropped without Unlock leaves the lock held for as long as the node runs: the
// work under it may still be running. The log then warns, and names the call of Lock; [Node.ForceUnlock]
// frees the lock, and [WithMaxHold] ends such a hold by itself.
type Lease struct {
	*holding // apart, so that the runtime can tell when nobody has the Lease any more
}

// holding is what the node knows of a lease.
type holding struct {
	node    *Node
	id      node.CallID
	name    string
	label   string
	ticket  string
	request node.RequestID

	since      node.Instant // when it was acquired
	deadline   atomic.Int64 // CLOCK_BOOTTIME; written on the loop only
	renewal    renewal      // the loop's
	ends       node.Instant // the loop's: when it ends by itself; zero: never
	pinned     bool         // the loop's: the node itself holds it until then, see Keep
	tokenAsked node.Instant // the loop's: when its fencing token was asked for; zero: not, or it has one
	onLosing   *teller[Losing]
	onWaiting  func(Waiting) // of the call that got it
	ended      chan struct{} // closed with cause

	dropped atomic.Bool // nobody has the Lease any more
	callers [8]uintptr  // of Lock, for the log

	mu      sync.Mutex
	values  context.Context //nolint:containedctx // Lock's, for the values of ctx
	ctx     context.Context //nolint:containedctx // made when first asked for
	cancel  context.CancelCauseFunc
	cause   error   // set once the lease is over
	release bool    // Unlock was called
	losing  *Losing // written on the loop only
	note    []byte
	token   uint64
	fixed   chan struct{} // closed with token; made when first asked for
}

// belongsTo takes what the call wants to be told. Only the loop has the lease yet.
func (l *holding) belongsTo(c *call) {
	l.values, l.onWaiting, l.onLosing = c.values, c.mutex.opts.onWaiting, newTeller(c.mutex.opts.onLosing, &l.node.telling)
}

// hand returns the Lease for the caller. With a log it also sees to it that the loop learns
// when nobody has it any more. That comes from a goroutine of the runtime, which may do no more
// than set a flag: in tests in virtual time it belongs to no bubble.
func (l *holding) hand() *Lease {
	lease := &Lease{l}
	if l.node.log.to != nil {
		runtime.Callers(2, l.callers[:])
		runtime.AddCleanup(lease, func(l *holding) { l.dropped.Store(true) }, l)
	}
	return lease
}

// caller returns where Lock was called, outside of this package: file:line.
func (l *holding) caller() string {
	frames := runtime.CallersFrames(l.callers[:])
	for {
		frame, more := frames.Next()
		if !more || !strings.Contains(frame.Function, "/dmutex/dmutex.") {
			return fmt.Sprintf("%s:%d", frame.File, frame.Line)
		}
	}
}

// leaseKey is the key of a lease among the values of a context.
type leaseKey struct{}

// LeaseFrom returns the lease to which a context belongs: the one that [Node.Do] passes to
// its function, that of [Lease.Context], or one derived from these. Of several it is the
// innermost. It reports false when there is none. The lease may be over. Do unlocks its
// lease itself.
func LeaseFrom(ctx context.Context) (*Lease, bool) {
	l, ok := ctx.Value(leaseKey{}).(*Lease)
	return l, ok
}

// Name returns the lock's name.
func (l *holding) Name() string { return l.name }

// ID identifies the request that acquired the lock. Logs, events and inspections on all
// nodes use the same ID. Callers of this node share it when they get the lock one after the
// other by one request, or the node has kept it.
func (l *holding) ID() string { return requestName(l.node.cfg.Name, l.request) }

// Hold names this very lease, for [IfHold]. It begins with ID.
func (l *holding) Hold() string { return hold{l.node.cfg.Name, l.request, l.id}.String() }

// closed is the loss of a lease whose node is closed.
func (l *holding) closed() *LostError {
	return &LostError{Lock: l.name, ID: l.ID(), Reason: LossClosed}
}

// String names the lock and the lease, for logs.
func (l *holding) String() string { return fmt.Sprintf("lock %q, hold %s", l.name, l.Hold()) }

// Context returns a context that ends with the lease; context.Cause then returns a
// [LostError], ErrUnlocked or ErrSuspended. It has the values of the context that Lock was called with,
// but not its deadline or cancellation.
//
// If the lease expired while this process was paused, the returned context has already
// ended.
func (l *Lease) Context() context.Context {
	l.sync()
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.ctx == nil {
		l.ctx, l.cancel = context.WithCancelCause(context.WithoutCancel(l.values))
		if l.cause != nil {
			l.cancel(l.cause)
		}
	}
	return context.WithValue(l.ctx, leaseKey{}, l) // who has this still has the Lease
}

// Deadline returns the time at which the lock will be lost if no member answers from now
// on. It moves forward while members answer, and no longer changes once the lease has ended.
func (l *holding) Deadline() time.Time {
	l.refresh()
	return time.Now().Add(l.untilDeadline())
}

// BootDeadline is Deadline as a reading of [BootNow], for comparison by another
// process on this machine. It does not wait for the network.
func (l *holding) BootDeadline() time.Duration {
	l.refresh()
	return time.Duration(l.deadline.Load())
}

// Remaining returns the time left until [Lease.Deadline], or zero when the lock is no
// longer held. It reads the clock on each call, so it is also right just after this process
// was paused. It briefly takes the node's internal lock, and does not wait for the network.
func (l *holding) Remaining() time.Duration {
	if l.refresh(); l.over() {
		return 0
	}
	return max(0, l.untilDeadline())
}

// sync makes sure that a deadline which has passed is known: the loop may not have
// run since this process was paused. It reports whether the lease is held.
func (l *holding) sync() bool {
	if l.untilDeadline() <= 0 {
		l.refresh()
	}
	return !l.over()
}

// refresh reads the current deadline from the core, unless the lease has ended. Reading deadlines
// on demand keeps the cost of an idle lease low.
func (l *holding) refresh() {
	if l.over() {
		return
	}
	l.node.step(func(core *node.Node, now node.Instant) {
		if until, ok := core.Deadline(now, l.id); ok {
			l.deadline.Store(int64(until))
		}
	})
}

// over reports whether the lease has ended, as far as the loop knows.
func (l *holding) over() bool { return isClosed(l.ended) }

func (l *holding) untilDeadline() time.Duration {
	return time.Duration(l.deadline.Load() - int64(l.node.now()))
}

// Token returns the fencing token of this lease, a number that is higher than the tokens of earlier
// leases of this lock. It blocks until a majority of the members has accepted the token, which
// usually takes one round trip. Call it early in a separate goroutine to overlap it with other
// work.
//
// Members keep tokens in memory, which has two consequences. First, if no majority remembers the
// previous tokens, Token blocks until every member has answered. That happens after the first start
// of a cluster, and when a member restarts while another member is down. The lock stays held in
// the meantime, so give ctx a deadline. Second, after a majority has forgotten the tokens, new
// tokens continue from the members' wall clocks. A token can then be lower than an earlier one if
// those clocks are behind, or if one of them was ahead at an earlier start.
//
// It fails with a [NoQuorumError] when ctx ends, which names the members that do not answer,
// with a [LostError] or ErrNotHeld when the lease ends first, and with ErrClosed when the node
// has stopped.
func (l *holding) Token(ctx context.Context) (uint64, error) {
	l.mu.Lock()
	if l.fixed == nil {
		l.fixed = make(chan struct{})
	}
	fixed := l.fixed
	l.mu.Unlock()
	if isClosed(fixed) { // a token stays right after the lease
		return l.token, nil
	}
	if !l.node.step(func(core *node.Node, now node.Instant) {
		l.tokenAsked = cmp.Or(l.tokenAsked, now)
		core.RequestToken(now, l.id)
	}) && !l.over() {
		return 0, l.node.closedError()
	}
	select {
	case <-fixed:
		return l.token, nil
	case <-l.ended:
		return 0, l.endError()
	case <-ctx.Done():
		return 0, l.noToken(ctx)
	}
}

// noToken says whom the fencing token may be waiting for.
func (l *holding) noToken(ctx context.Context) error {
	l.mu.Lock() // waits for an end that is under way
	over := l.cause != nil
	l.mu.Unlock()
	if over { // ctx has ended with the lease: that is the reason
		return l.endError()
	}
	err := &NoQuorumError{Lock: l.name, Members: int(l.node.members.Load()), held: true, cause: contextError(ctx)}
	for _, m := range l.node.Members() {
		switch {
		case m.Starting:
			err.Starting = append(err.Starting, m.Name)
		case !m.Up && !m.Self:
			err.Missing = append(err.Missing, m.Name)
		}
	}
	return err
}

// Unlock ends the lease. It does not wait for the network, and returns nil when the lock
// was held at the call. It returns a [LostError] when the lock was lost before, and
// ErrNotHeld from the second call on. After ErrSuspended the lock is still held: Close has passed it on.
func (l *holding) Unlock() error {
	l.mu.Lock()
	second := l.release
	l.release = true
	l.mu.Unlock()
	if second {
		select { // of two at once, the later one returns when the lease is over, too
		case <-l.ended:
		case <-l.node.done:
		}
		return fmt.Errorf("%w: %q was unlocked before", ErrNotHeld, l.name)
	}
	held := false
	if !l.node.step(func(*node.Node, node.Instant) { held = l.node.loop.unlock(l) }) {
		<-l.node.done // the node ends all leases on its way out
	}
	if l.id%yieldEvery == 0 {
		runtime.Gosched()
	}
	if held {
		return nil
	}
	return l.endError()
}

// yieldEvery is after how many locks a caller lets other goroutines run. With a kept lock it never has to
// wait, and such callers would crowd out the connection that says that another node wants the lock.
const yieldEvery = 8

// GiveUp is Unlock for a holder that has broken off its work because the deadline was near.
// Events, metrics and the log count the lease as lost, reason LossGivenUp, unless it was over
// before. It does not wait for the network.
func (l *holding) GiveUp() {
	l.node.step(func(*node.Node, node.Instant) {
		if loop := l.node.loop; loop.leases[l.id] != nil {
			loop.lose(l, loop.lost(l, LossGivenUp))
		}
	})
	_ = l.Unlock() // its error is the loss
}

// end closes the lease. It reports whether it was the first to do so: the first
// cause stays.
func (l *holding) end(cause error) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.cause != nil {
		return false
	}
	l.cause = cause
	l.onLosing.end()
	if l.cancel != nil {
		l.cancel(cause)
	}
	close(l.ended)
	return true
}

func (l *holding) endError() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch l.cause {
	case nil:
		return l.closed()
	case ErrUnlocked: //nolint:errorlint // compared with what end was given
		return fmt.Errorf("%w: %q was unlocked before", ErrNotHeld, l.name)
	}
	return l.cause
}

func (l *holding) setToken(token uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.fixed == nil {
		l.fixed = make(chan struct{})
	}
	if !isClosed(l.fixed) {
		l.token = token
		close(l.fixed)
	}
}

// Losing says that a lease is not being renewed: unless the node reaches its members
// again, the lock is lost when Remaining is over.
type Losing struct {
	Lock      string
	ID        string        // of the request, as Lease.ID
	Since     time.Duration // for how long no answer has moved the deadline on
	Remaining time.Duration // until the deadline
	Missing   []string      // members that do not answer, sorted
	Renewed   bool          // it was renewed after all: the warning before is over
}

// OnLosing has f called once when a lease has not been renewed for T/4, the time of four
// keep-alives, and once more if it is renewed after all (Renewed). A hold that depends on
// votes, which last only T/3 (see [LongHold]), is warned of when an eighth of that is left.
// The loss itself ends the lease's context. It may come without a warning, as after a pause
// of the process. On a node with more than 256 leases, the warning can be late by up to a
// quarter of the lease TTL.
//
// f is called on a goroutine of its own, for one lease once at a time. Of what changed while
// it ran it is told only the latest, and nothing once the lease is over.
func OnLosing(f func(Losing)) Option { return func(o *lockOptions) { o.onLosing = f } }

// renewal follows how a lease's deadline moves on. Only the loop uses it.
type renewal struct {
	until node.Instant // the deadline that was seen last
	at    node.Instant // when it was last seen to move on
	span  node.Duration
}

// renewed notes a deadline, and reports whether it has moved on.
func (r *renewal) renewed(until, now node.Instant) bool {
	on := until > r.until
	r.until = until
	if on {
		r.at, r.span = now, until.Sub(now)
	}
	return on
}

// warnAt is when no renewal has come for too long under a lease TTL of ttl. A deadline
// is moved on every T/16 as a rule.
func (r *renewal) warnAt(ttl time.Duration) node.Instant {
	return r.until.Add(-max(r.span-node.Duration(ttl/4), r.span/8))
}

// Losing returns what is known of a lease that is not being renewed, and after its
// loss what was known then. It reports false while the lease is renewed.
func (l *holding) Losing() (Losing, bool) {
	l.sync()
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.losing == nil {
		return Losing{}, false
	}
	return *l.losing, true
}

// watch warns of a lease that is not renewed, or says that it was. It returns when
// the lease has to be looked at again, 0 when a renewal has to come first.
func (l *loop) watch(lease *holding, until, now node.Instant) node.Instant {
	on := lease.renewal.renewed(until, now)
	warnAt := lease.renewal.warnAt(l.n.cfg.LeaseTTL)
	switch {
	case on && lease.losing != nil:
		l.warn(lease, nil, Losing{Lock: lease.name, ID: lease.ID(), Remaining: time.Duration(until.Sub(now)), Renewed: true})
	case lease.losing != nil:
		l.n.log.losing(lease)
		return 0
	case now >= warnAt:
		warning := Losing{
			Lock: lease.name, ID: lease.ID(), Since: time.Duration(now.Sub(lease.renewal.at)), Remaining: time.Duration(until.Sub(now)),
			Missing: slices.Clone(l.absent),
		}
		l.warn(lease, &warning, warning)
		return 0
	}
	return warnAt
}

func (l *loop) warn(lease *holding, state *Losing, told Losing) {
	lease.mu.Lock()
	lease.losing = state
	lease.mu.Unlock()
	if state != nil {
		l.n.log.losing(lease)
	}
	send(l.n.events, nil, l.n.events.to.Losing, func(at time.Time) LosingEvent {
		event := LosingEvent{Time: at, Losing: told}
		event.Missing = slices.Clone(told.Missing)
		return event
	})
	told.Missing = slices.Clone(told.Missing)
	lease.onLosing.tell(told)
}

// lost says why a lease ended, and since when it was not renewed.
func (l *loop) lost(lease *holding, reason LossReason) *LostError {
	err := &LostError{Lock: lease.name, ID: lease.ID(), Reason: reason}
	if reason != LossExpired && reason != LossCutOff && (reason != LossGivenUp || lease.losing == nil) {
		return err
	}
	err.Since = time.Duration(l.now.Sub(lease.renewal.at))
	if lease.losing != nil {
		err.Missing = lease.losing.Missing
	}
	return err
}

// checkDeadline stores the current deadline of a lease and warns if the lease is not being renewed.
// It returns the time of the next check, or 0 if none is needed.
func (l *loop) checkDeadline(lease *holding, now node.Instant) node.Instant {
	until, ok := l.core.Deadline(now, lease.id)
	if !ok {
		return 0
	}
	lease.deadline.Store(int64(until))
	return l.watch(lease, until, now)
}

// A lease may have an end: because its holder may have it for only so long, or because
// the node itself holds it until then.

// WithMaxHold ends a lease that was not unlocked within d, as lost, reason LossOverdue, so that
// neither a function that hangs nor a forgotten Unlock blocks a lock for ever. The lease's
// context ends, and the lock is free once Unlock is called, which [Node.Do] does when its
// function returns, or LeaseTTL later: whoever works under it must stop within that time. Work
// that continues after that is no longer protected, but a resource that checks the fencing token
// refuses it. A d of 0 or less sets no limit, as without this option.
func WithMaxHold(d time.Duration) Option { return func(o *lockOptions) { o.maxHold = d } }

// Keep has the node itself hold the lock for another d, whatever becomes of the caller, and
// unlock it then; d counts on while the machine sleeps. Keep may be called again to change the
// time, and Unlock ends it. [Node.Close] does not give such a lock back. After a clean restart (see
// [Config].StateDir) the next process holds it until the time is over. Otherwise it is free LeaseTTL x
// (1 + MaxClockDrift) later, as when the process dies; with [Config].Standalone, as soon as the node grants again. Keep does
// not wait for the network. The error is that of Unlock, when the lease is over.
func (l *holding) Keep(d time.Duration) error { return l.keep(l.since, d) }

// keep is Keep of a lock that is shown as held since then: it may have been lost meanwhile.
func (l *holding) keep(since node.Instant, d time.Duration) error {
	if !l.node.step(func(core *node.Node, now node.Instant) {
		l.pinned = true
		l.node.loop.endAt(l, now, d)
		core.Detach(now, l.id, since, l.ends)
	}) {
		return l.node.closedError()
	}
	if l.over() {
		return l.endError()
	}
	return nil
}

// endAt sets the end of a lease.
func (l *loop) endAt(lease *holding, now node.Instant, d time.Duration) {
	lease.ends = now.Add(node.Duration(min(max(d, 0), math.MaxInt64/2)))
	l.endBy(lease.ends)
}

// endBy schedules a call of endDue no later than at.
func (l *loop) endBy(at node.Instant) {
	l.alarms.ends = min(cmp.Or(l.alarms.ends, at), at)
}

// endDue ends the leases that have reached their time limit. It visits all leases, so consecutive
// calls are 0.5 ms apart for every 100 leases.
func (l *loop) endDue(now node.Instant) {
	l.alarms.ends = 0
	earliest := now.Add(node.Duration(len(l.leases)/100) * node.Duration(time.Millisecond/2))
	for _, lease := range l.leases {
		switch {
		case lease.ends == 0:
		case now >= lease.ends:
			l.endOverdue(lease, now)
		default:
			l.endBy(max(lease.ends, earliest))
		}
	}
}

// endOverdue ends a lease whose time is up. Whoever works under it is told, and has T to unlock
// it before somebody else gets the lock.
func (l *loop) endOverdue(lease *holding, now node.Instant) {
	if !lease.pinned && !lease.over() {
		l.lose(lease, &LostError{Lock: lease.name, ID: lease.ID(), Reason: LossOverdue})
		l.endAt(lease, now, l.n.cfg.LeaseTTL)
		return
	}
	l.unlock(lease)
}

// lookBy has the leases looked at by then; zero: whenever.
func (l *loop) lookBy(at node.Instant) {
	if at != 0 {
		l.alarms.look = min(l.alarms.look, at)
	}
}
