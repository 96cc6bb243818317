package dmutex

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/treequorum/dmutex/node"
)

// eventQueue is how many events wait for a slow listener. Beyond, events are dropped and
// counted: a listener must not stop the lock.
const eventQueue = 1024

// EventListener is told what happens at one node. Set the functions that are of interest;
// those that are nil are not called, and cost a lock nothing.
//
// All are called on one goroutine of the node, one after the other, in the order in which
// things happened at this node; so the events of one lock come in their order, too. Between
// nodes there is no order. They come a little later than what they report: to stop work
// when a lock is lost use [Lease.Context], which does not wait for a listener. Time is by the
// wall clock of this node, durations are not. The argument belongs to the listener, slices as
// well.
//
// A function may take its time and call into this package, but should not block for long:
// 1024 events wait for it, what comes beyond is dropped, counted in [Stats].EventsDropped
// and in dmutex_events_dropped_total, and locks keep working. [Node.Close] waits up to a second for
// what is queued; called by a function of the listener it waits in vain for that function.
// Once it has returned no other call begins.
//
// ID in an event names a request, in the one form that logs, inspections and [Lease.ID]
// of all nodes have. Callers of one node for one lock stand behind one request, so several
// leases, one after the other, may share an ID; Hold tells them apart.
type EventListener struct {
	// Of the callers of this node.
	Asked     func(AskedEvent)     // a request goes out to members
	Withdrawn func(WithdrawnEvent) // a request is withdrawn, because fewer than a majority are up
	Acquired  func(AcquiredEvent)  // a caller has the lock
	Failed    func(FailedEvent)    // a caller does not get the lock: refused, timed out, cancelled
	Released  func(ReleasedEvent)  // a caller unlocked
	Losing    func(LosingEvent)    // a lease is not being renewed, or is again
	Lost      func(LostEvent)      // a lease ended before it was unlocked

	// Of this node as a member. Each lock at each member is granted to one request at a time.
	Granted func(GrantedEvent)
	Queued  func(QueuedEvent) // a request waits behind another one that was granted
	Ended   func(EndedEvent)  // a request, or its grant, ended here

	// Of the cluster, as this node sees it.
	MemberUp       func(MemberEvent) // it answers, and counts as up
	MemberDown     func(MemberEvent) // it does not answer in time, may not grant yet, or has left (see [Node.Members])
	QuarantineOver func(QuarantineOverEvent)
	Forced         func(ForcedEvent) // a [Node.ForceUnlock] of this node that named a hold has ended
}

// AskedEvent tells that this node asks members for a lock.
type AskedEvent struct {
	Time   time.Time
	Lock   string
	ID     string
	Former string // ID of the request that was withdrawn and is made anew with its old place; empty: none was
}

// WithdrawnEvent tells that this node took a request back. Its callers keep waiting.
type WithdrawnEvent struct {
	Time time.Time
	Lock string
	ID   string
}

// AcquiredEvent reports a new lease.
type AcquiredEvent struct {
	Time       time.Time
	Lock       string
	ID         string
	Hold       string // for [IfHold]
	Label      string
	Waited     time.Duration // since the call
	Members    int           // whose grants count
	HandedOver bool          // another node held the lock, or was ahead in the queue
	HandOver   time.Duration // if so, how long the hand-over took, as dmutex_handover_seconds measures it
}

// FailedEvent reports a call of Lock or TryLock that ended without the lock.
type FailedEvent struct {
	Time    time.Time
	Lock    string
	ID      string // empty: there was no request yet
	Outcome Outcome
	Waited  time.Duration
	Holder  string // node that has it or stands first, as far as is known
	Label   string // of its caller
	Missing []string
}

// Outcome is how a call of Lock or TryLock ended, as dmutex_acquisitions_total counts it.
type Outcome string

// The outcomes.
const (
	OutcomeAcquired    Outcome = "acquired"
	OutcomeBusy        Outcome = "busy"
	OutcomeNoQuorum    Outcome = "no_quorum"
	OutcomePeersDiffer Outcome = "peers_differ"
	OutcomeOverloaded  Outcome = "overloaded"
	OutcomeClosed      Outcome = "closed"
	OutcomeCancelled   Outcome = "cancelled" // its caller's context ended
)

// ReleasedEvent reports a lease that was unlocked.
type ReleasedEvent struct {
	Time time.Time
	Lock string
	ID   string
	Hold string
	Held time.Duration
}

// LosingEvent reports a lease that is not being renewed, or is again.
type LosingEvent struct {
	Time time.Time
	Losing
}

// LostEvent reports a lease that ended before it was unlocked, as its [LostError] does.
type LostEvent struct {
	Time    time.Time
	Lock    string
	ID      string
	Hold    string
	Held    time.Duration
	Reason  LossReason
	Since   time.Duration
	Missing []string
	By      string
}

// GrantedEvent tells that this member granted a lock to a request.
type GrantedEvent struct {
	Time time.Time
	Lock string
	ID   string
	Node string // whose request it is
}

// QueuedEvent tells that a request waits at this member.
type QueuedEvent struct {
	Time   time.Time
	Lock   string
	ID     string
	Node   string // whose request it is
	Behind string // ID that has the grant; its node is asked for it back when this one is earlier
}

// EndedEvent tells that a request ended at this member, or its grant did (EndYielded).
type EndedEvent struct {
	Time    time.Time
	Lock    string
	ID      string
	Node    string // whose request it is
	Granted bool   // it had this member's grant, which is free now
	Reason  EndReason
}

// EndReason says why a request ended at a member.
type EndReason string

// The reasons of the end of a request at a member.
const (
	EndReleased   EndReason = "released"   // its node unlocked, lost it, took it back, or does not need this member any more
	EndOver       EndReason = "over"       // the same, told when this member asked
	EndYielded    EndReason = "yielded"    // its node gave the grant back for an earlier request, and keeps waiting
	EndSuperseded EndReason = "superseded" // its node asks by a later request, or was started again and again
	EndSilent     EndReason = "silent"     // its node was not heard for LeaseTTL x (1 + MaxClockDrift)
	EndGoodbye    EndReason = "goodbye"    // its node shut down
)

// MemberEvent reports a member.
type MemberEvent struct {
	Time     time.Time
	Name     string
	Starting bool // down: it answers, but was started too recently to grant
}

// QuarantineOverEvent tells that this member may grant from now on.
type QuarantineOverEvent struct {
	Time time.Time
}

// ForcedEvent tells how a ForceUnlock ended.
type ForcedEvent struct {
	Time time.Time
	Lock string
	ID   string
	Hold string
	Node string // whose hold was ended; empty: none was
	Who  string // asked for it
	Err  error  // nil: the hold is over
}

// events passes events on: to the log at once, and to the listener by a goroutine of its own.
type events struct {
	*outlet
	log EventListener // the loop's: for what is worth a line now
	to  EventListener
	own string // this node's name
}

func newEvents(own string, to EventListener) *events {
	return &events{outlet: newOutlet(eventQueue), to: to, own: own}
}

// outlet calls functions that may be slow, one after the other, on a goroutine of its own. What
// finds no room is dropped, and counted. Everybody may put, also late.
type outlet struct {
	queue   chan func() // never closed
	stop    chan struct{}
	done    chan struct{}
	left    atomic.Bool // what waits is not called any more
	dropped atomic.Uint64
}

func newOutlet(size int) *outlet {
	o := &outlet{queue: make(chan func(), size), stop: make(chan struct{}), done: make(chan struct{})}
	go o.run()
	return o
}

// run calls until close, and then what waits.
func (o *outlet) run() {
	defer close(o.done)
	for !o.left.Load() {
		select {
		case call := <-o.queue:
			call()
			continue
		default: // what waits comes before the end
		}
		select {
		case call := <-o.queue:
			call()
		case <-o.stop:
			if len(o.queue) == 0 {
				return
			}
		}
	}
}

// put queues a call. It reports false when that is dropped.
func (o *outlet) put(call func()) bool {
	select {
	case o.queue <- call:
		return true
	default:
		o.dropped.Add(1)
		return false
	}
}

// close ends the goroutine once what waits was called. A function that blocks is left to
// itself after a second.
func (o *outlet) close() {
	close(o.stop)
	if !within(time.Second, o.done) {
		o.left.Store(true)
	}
}

// within waits for something to be done, and reports whether it was in time.
func within(limit time.Duration, done <-chan struct{}) bool {
	timer := time.NewTimer(limit)
	defer timer.Stop()
	select {
	case <-done:
		return true
	case <-timer.C:
		return false
	}
}

// requests reports whether somebody listens to what only an observed core tells.
func (l *EventListener) requests() bool {
	return l.Asked != nil || l.Withdrawn != nil || l.Granted != nil || l.Queued != nil || l.Ended != nil || l.QuarantineOver != nil
}

// send has the log and the listener told of an event, if they want to know. Otherwise event is
// not called, so that nothing is written down for nobody. Each gets one of its own.
func send[E any](e *events, log, to func(E), event func(at time.Time) E) {
	if log != nil {
		log(event(time.Now()))
	}
	if to != nil {
		told := event(time.Now())
		e.put(func() { to(told) })
	}
}

// core passes on what the core says about requests and members.
func (e *events) core(c *node.Event) {
	switch c.Type {
	case node.EventRequested:
		send(e, e.log.Asked, e.to.Asked, func(at time.Time) AskedEvent {
			return AskedEvent{Time: at, Lock: c.Lock, ID: requestName(e.own, c.ID), Former: requestName(e.own, c.Previous)}
		})
	case node.EventWithdrawn:
		send(e, e.log.Withdrawn, e.to.Withdrawn, func(at time.Time) WithdrawnEvent {
			return WithdrawnEvent{Time: at, Lock: c.Lock, ID: requestName(e.own, c.ID)}
		})
	case node.EventGranted:
		send(e, e.log.Granted, e.to.Granted, func(at time.Time) GrantedEvent {
			return GrantedEvent{Time: at, Lock: c.Lock, ID: requestName(c.Peer, c.ID), Node: c.Peer}
		})
	case node.EventQueued:
		send(e, e.log.Queued, e.to.Queued, func(at time.Time) QueuedEvent {
			return QueuedEvent{Time: at, Lock: c.Lock, ID: requestName(c.Peer, c.ID), Node: c.Peer, Behind: requestName(c.Owner, c.OwnerID)}
		})
	case node.EventEnded:
		send(e, e.log.Ended, e.to.Ended, func(at time.Time) EndedEvent {
			return EndedEvent{
				Time: at, Lock: c.Lock, ID: requestName(c.Peer, c.ID), Node: c.Peer, Granted: c.WasGranted, Reason: endReason(c.End),
			}
		})
	case node.EventPeerUp:
		send(e, e.log.MemberUp, e.to.MemberUp, func(at time.Time) MemberEvent { return MemberEvent{Time: at, Name: c.Peer} })
	case node.EventPeerDown, node.EventPeerStarting:
		send(e, e.log.MemberDown, e.to.MemberDown, func(at time.Time) MemberEvent {
			return MemberEvent{Time: at, Name: c.Peer, Starting: c.Type == node.EventPeerStarting}
		})
	case node.EventQuarantineOver:
		send(e, e.log.QuarantineOver, e.to.QuarantineOver, func(at time.Time) QuarantineOverEvent { return QuarantineOverEvent{Time: at} })
	default: // told where more is known, or of no interest
	}
}

// unknown is for what the core has, and this package no name for.
const unknown = "unknown"

func outcomeOf(f node.FailureReason) Outcome {
	switch f {
	case node.FailBusy:
		return OutcomeBusy
	case node.FailNoQuorum:
		return OutcomeNoQuorum
	case node.FailMismatch:
		return OutcomePeersDiffer
	case node.FailOverloaded:
		return OutcomeOverloaded
	case node.FailClosed:
		return OutcomeClosed
	}
	return unknown
}

func lossReason(loss node.LossReason) LossReason {
	switch loss {
	case node.LossExpired:
		return LossExpired
	case node.LossPartitioned:
		return LossCutOff
	case node.LossClosed:
		return LossClosed
	case node.LossReplaced:
		return LossReplaced
	case node.LossForced:
		return LossForced
	}
	return unknown
}

func endReason(end node.EndReason) EndReason {
	switch end {
	case node.EndReleased:
		return EndReleased
	case node.EndStale:
		return EndOver
	case node.EndYielded:
		return EndYielded
	case node.EndSuperseded:
		return EndSuperseded
	case node.EndExpired:
		return EndSilent
	case node.EndShutdown:
		return EndGoodbye
	}
	return unknown
}

// teller calls a function of the user on a goroutine of its own: one that blocks holds up
// neither the loop, by which all leases live, nor the call or the lease that it is told of.
// It is called once at a time, and told only the latest of what came meanwhile. A nil teller
// tells nobody.
type teller[T any] struct {
	f     func(T)
	calls *sync.WaitGroup

	mu   sync.Mutex
	next *T   // what f is told next
	busy bool // the goroutine runs
	over bool
}

func newTeller[T any](f func(T), calls *sync.WaitGroup) *teller[T] {
	if f == nil {
		return nil
	}
	return &teller[T]{f: f, calls: calls}
}

// tell has f told v. Only the loop calls it, so that nothing is added to calls once Close
// waits for them.
func (t *teller[T]) tell(v T) {
	if t == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.over {
		return
	}
	t.next = &v
	if !t.busy {
		t.busy = true
		t.calls.Go(t.run)
	}
}

func (t *teller[T]) run() {
	for next := t.take(); next != nil; next = t.take() {
		t.f(*next)
	}
}

func (t *teller[T]) take() *T {
	t.mu.Lock()
	defer t.mu.Unlock()
	next := t.next
	t.next, t.busy = nil, next != nil
	return next
}

// end lets no further call of f begin, but for one that is beginning.
func (t *teller[T]) end() {
	if t == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.next, t.over = nil, true
}

// observe has the core tell as much as somebody wants to know. The level of a log may
// change while the node runs.
func (l *loop) observe() {
	e := l.n.events
	e.log = l.n.log.listener()
	l.core.Observe(e.log.requests() || e.to.requests())
}
