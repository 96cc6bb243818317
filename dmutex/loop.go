package dmutex

import (
	"fmt"
	"maps"
	"runtime/debug"
	"slices"
	"time"

	"github.com/sirupsen/logrus"

	"github.com/treequorum/dmutex/dmutex/logfield"
	"github.com/treequorum/dmutex/node"
)

// maxFarewell bounds how long Close waits for holders to unlock.
const maxFarewell = 2 * time.Second

// loop is the core and all that goes with it. Whoever has an input, be it a caller, a connection or the timer,
// takes a turn and works on it: to hand it to another goroutine would take longer than the work.
type loop struct {
	n         *Node
	core      *node.Node
	now       node.Instant             // of this turn: reading the clock is a system call
	calls     map[node.CallID]*call    // that wait
	leases    map[node.CallID]*holding // that are held
	tickets   map[ticket]node.CallID   // of the unclaimed calls and leases of the former process
	marks     map[string]*marker       // by hold
	lastCall  node.CallID
	unchecked []node.CallID // leases that the current round of checkLeases has not reached yet
	alarms    alarms
	timer     *time.Timer
	fires     node.Instant // the timer; zero: it has
	absent    []string     // members that did not answer at the last look
	noQuorum  bool         // whether the last periodic check found no quorum
	lists     string       // what the log last said of them
	meter     meter

	closeBy node.Instant // set once the node is closing: what is still held then is given up
	crashed bool         // by a test
	left    *memoryFile  // by the last turn, for the next process; nil: that starts afresh
}

// alarms are when the loop has something to do, beside what the core wants; zero: it has not.
type alarms struct {
	look   node.Instant // time of the next periodic check of members and leases
	ends   node.Instant // earliest time at which a lease may reach its time limit
	places node.Instant // those who waited in the former process have had their time to come back
}

// newLoop returns the loop of a core; left is what the former process left, or nil.
func newLoop(n *Node, core *node.Node, left *memoryFile) *loop {
	l := &loop{
		n: n, core: core, calls: make(map[node.CallID]*call), leases: make(map[node.CallID]*holding),
		tickets: make(map[ticket]node.CallID), marks: make(map[string]*marker), meter: newMeter(n.cfg.MetricsPerLock),
		now: n.now(), timer: time.NewTimer(0),
	}
	if left != nil {
		l.resume(left)
	}
	l.observe()
	l.alarms.look = l.now.Add(node.Duration(n.cfg.LeaseTTL / 16))
	l.flush()
	return l
}

// step waits for a turn, calls f with the time, and tells and sends what comes of it. f must not block.
// It reports false, without calling f, when the node has stopped.
func (n *Node) step(f func(core *node.Node, now node.Instant)) bool {
	n.turn.Lock()
	defer n.turn.Unlock()
	defer crashOnPanic()
	if isClosed(n.stopping) {
		return false
	}
	l := n.loop
	l.now = n.now()
	f(l.core, l.now)
	l.flush()
	if l.crashed || n.replaced || l.closed() {
		l.stop()
	} else {
		l.setTimer()
	}
	return true
}

// crashOnPanic ends the program. A caller might recover, as net/http does, and then nobody would tell
// holders of their loss.
func crashOnPanic() {
	if p := recover(); p != nil {
		go panic(fmt.Sprintf("%v\n\n%s", p, debug.Stack()))
		select {}
	}
}

// run takes the inputs that come without a goroutine of their own, until the node stops.
func (l *loop) run() {
	defer l.timer.Stop()
	for quit := l.n.quit; ; {
		select {
		case h := <-l.n.hints:
			l.n.step(func(core *node.Node, now node.Instant) { core.Hint(now, h) })
		case <-l.timer.C:
			l.n.step(l.ring)
		case <-quit:
			quit = nil
			l.n.step(l.startClosing)
		case <-l.n.cfg.hooks.Crash:
			l.n.step(func(*node.Node, node.Instant) { l.crashed = true })
		case <-l.n.stopping:
			return
		}
	}
}

// stop ends the core, in the last turn. From then on the loop belongs to [Node.run].
func (l *loop) stop() {
	switch {
	case l.crashed, l.n.replaced:
	case l.n.restart.Suspends:
		l.left = l.suspend()
	default:
		l.core.Shutdown(l.now)
		l.flush()
	}
	close(l.n.stopping)
}

func (l *loop) receive(m *node.Message) {
	l.meter.message(m.Type)
	l.core.Step(l.now, *m)
}

// startClosing ends all calls and tells all holders, except those that live on. What they hold is released
// once they have unlocked it, so that nobody else gets in while they stop.
func (l *loop) startClosing(_ *node.Node, now node.Instant) {
	l.closeBy = now.Add(node.Duration(min(l.n.cfg.LeaseTTL/4, maxFarewell)))
	l.lookBy(l.closeBy)
	for id, c := range l.calls {
		if !l.n.livesOn(c.mutex.opts.ticket) {
			l.core.Cancel(now, id)
		}
	}
	if l.n.restart.Suspends {
		l.core.Drain(now)
	}
	l.flush() // a call that was ended may have passed its lock on to the next one
	for id, lease := range l.leases {
		switch {
		case lease.livesOn():
		case lease.pinned: // nobody will unlock it: it runs out
			lease.end(lease.closed())
			delete(l.leases, id)
		default:
			l.lose(lease, lease.closed())
		}
	}
}

// lose ends a lease and tells all who want to know, once: what Close ended may be lost
// again before its holder has unlocked it.
func (l *loop) lose(lease *holding, lost *LostError) {
	if !lease.end(lost) {
		return
	}
	held := time.Duration(l.now.Sub(lease.since))
	l.meter.loss(lost.Lock, lost.Reason, held)
	l.n.log.ended(lease)
	send(l.n.events, l.n.events.log.Lost, l.n.events.to.Lost, func(at time.Time) LostEvent {
		return LostEvent{
			Time: at, Lock: lost.Lock, ID: lost.ID, Hold: lease.Hold(), Held: held, Reason: lost.Reason, Since: lost.Since,
			Missing: slices.Clone(lost.Missing), By: lost.By,
		}
	})
}

// endLeases ends the leases that are left when the node stops.
func (l *loop) endLeases() {
	for _, lease := range l.leases {
		lease.end(lease.closed())
	}
}

// closed reports whether the loop has nothing left to wait for.
func (l *loop) closed() bool {
	if l.closeBy == 0 {
		return false
	}
	now := l.now
	for _, lease := range l.leases {
		if now < l.closeBy && !lease.livesOn() {
			return false
		}
	}
	defer l.flush()
	return !l.n.restart.Suspends || l.core.Drained(now)
}

// setTimer wakes the loop for the next alarm.
func (l *loop) setTimer() {
	next := l.core.NextTick()
	for _, at := range [...]node.Instant{l.alarms.look, l.alarms.ends, l.alarms.places} {
		if at != 0 {
			next = min(next, at)
		}
	}
	if l.fires == 0 || next < l.fires {
		l.fires = next
		l.timer.Reset(max(0, time.Duration(next.Sub(l.now))))
	}
}

// ring does what is due.
func (l *loop) ring(_ *node.Node, now node.Instant) {
	l.fires = 0
	l.core.Tick(now)
	if now >= l.alarms.look {
		l.look(now)
	}
	if l.alarms.ends != 0 && now >= l.alarms.ends {
		l.endDue(now)
	}
	if l.alarms.places != 0 && now >= l.alarms.places {
		l.dropPlaces(now)
	}
}

// look checks what goes wrong slowly. It comes every T/16 at least, because Go's timers
// stand still while the machine sleeps, and the core's clock does not.
func (l *loop) look(now node.Instant) {
	l.alarms.look = now.Add(node.Duration(l.n.cfg.LeaseTTL / 16))
	l.observe()
	l.core.SetWallClock(now, l.n.cfg.hooks.Wall().UnixNano())
	l.lookAround(now)
	if now < l.closeBy {
		l.lookBy(l.closeBy)
	}
	l.checkLeases(now)
}

// checkLeases warns about leases that are not renewed, have no token, or were dropped without
// Unlock. Renewal itself does not depend on these checks.
//
// Checking a lease costs far more than holding it. A node with many leases therefore checks a
// quarter of them per call, which delays a warning by at most a quarter of the lease TTL.
func (l *loop) checkLeases(now node.Instant) {
	const leastBatch = 256
	if len(l.unchecked) == 0 {
		// Leases are allocated in this order, so visiting them in it reduces cache misses.
		l.unchecked = slices.Sorted(maps.Keys(l.leases))
	}
	for left := max(leastBatch, len(l.leases)/4+1); left > 0 && len(l.unchecked) > 0; {
		lease := l.leases[l.unchecked[0]]
		if l.unchecked = l.unchecked[1:]; lease == nil {
			continue
		}
		left--
		if lease.dropped.CompareAndSwap(true, false) && !lease.pinned {
			l.n.log.abandoned(lease)
		}
		l.checkToken(lease, now)
		l.lookBy(l.checkDeadline(lease, now))
	}
}

// unlock ends a lease, and reports whether it was held until now.
func (l *loop) unlock(lease *holding) bool {
	if !l.core.Unlock(l.now, lease.id) { // it was lost, which flush tells
		return false
	}
	delete(l.leases, lease.id)
	if !lease.end(ErrUnlocked) { // it was told to be lost, and had time to stop
		return false
	}
	l.released(lease, l.now)
	return true
}

func (l *loop) lock(c *call, try bool, now node.Instant) {
	o := &c.mutex.opts
	c.asked = now
	if o.ticket != "" && l.claim(c, try, now) {
		return
	}
	l.lastCall++
	c.id, l.calls[l.lastCall] = l.lastCall, c
	if l.closeBy != 0 {
		l.failed(&node.Event{Call: c.id, Lock: c.mutex.name})
		return
	}
	l.core.Lock(now, c.id, c.mutex.name, node.CallOptions{
		Label: o.label, PID: o.pid, Try: try, LongHold: o.longHold, Watch: c.waits != nil, Resumable: o.ticket != "",
	})
}

// flush tells and sends what the core has left, in this order: who loses a lock must know before
// the Release gives it to somebody else.
func (l *loop) flush() {
	out := l.core.TakeOutput()
	for i := range out.Events {
		l.event(&out.Events[i])
	}
	if l.n.transport != nil {
		for i := range out.Messages {
			l.n.transport.Send(out.Messages[i])
		}
	}
}

func (l *loop) event(e *node.Event) {
	switch e.Type {
	case node.EventAcquired:
		l.acquired(e)
	case node.EventFailed:
		l.failed(e)
	case node.EventLost:
		if lease := l.leases[e.Call]; lease != nil {
			delete(l.leases, e.Call)
			lost := l.lost(lease, lossReason(e.Loss))
			lost.By = e.ForcedBy
			l.lose(lease, lost)
		}
	case node.EventToken:
		if lease := l.leases[e.Call]; lease != nil {
			l.meter.tokens++
			if l.n.log.wants(logrus.DebugLevel) {
				l.n.log.line(logrus.DebugLevel, "has a fencing token", logrus.Fields{
					logfield.Lock: lease.name, logfield.ID: lease.ID(), logfield.Hold: lease.Hold(), logfield.Token: e.Token,
				})
			}
			lease.tokenAsked = 0
			lease.setToken(e.Token)
		}
	case node.EventWaiting:
		if c := l.calls[e.Call]; c != nil {
			c.waits.tell(waitingOf(l.n.cfg.Name, e))
		}
	case node.EventInspection, node.EventForced:
		l.n.rounds.answered(e)
	case node.EventReplaced:
		l.n.replaced = true
	case node.EventPeerUp, node.EventPeerDown, node.EventPeerStarting, node.EventPeerMismatch:
	case node.EventLists:
		l.n.talkTo(e.Lists)
	case node.EventDropped:
		l.meter.dropped++
	case node.EventRequested, node.EventWithdrawn, node.EventGranted, node.EventQueued, node.EventEnded, node.EventQuarantineOver:
	}
	l.n.log.event(e)
	l.n.events.core(e)
}

func (l *loop) failed(e *node.Event) {
	c := l.calls[e.Call]
	if c == nil {
		return
	}
	delete(l.calls, e.Call)
	failed := *e // which is the core's
	if l.closeBy != 0 {
		failed.Failure = node.FailClosed
	}
	outcome := outcomeOf(failed.Failure)
	if c.cancelled {
		outcome = OutcomeCancelled
	}
	l.meter.outcomes[outcome]++
	send(l.n.events, l.n.events.log.Failed, l.n.events.to.Failed, func(at time.Time) FailedEvent {
		return FailedEvent{
			Time: at, Lock: failed.Lock, ID: requestName(l.n.cfg.Name, failed.ID), Outcome: outcome, Waited: time.Duration(l.now.Sub(c.asked)),
			Holder: failed.Wait.Owner, Label: failed.Wait.Label, Missing: slices.Clone(failed.Wait.Unreachable),
		}
	})
	c.result <- result{failed: &failed}
}

func (l *loop) acquired(e *node.Event) {
	c := l.calls[e.Call]
	if c == nil {
		return
	}
	delete(l.calls, e.Call)
	now := l.now
	waited := time.Duration(now.Sub(c.asked))
	l.meter.lease(e, waited)
	lease := l.newLease(c, e.ID, e.Deadline, now)
	if c.mutex.opts.maxHold > 0 {
		l.endAt(lease, now, c.mutex.opts.maxHold)
	}
	send(l.n.events, l.n.events.log.Acquired, l.n.events.to.Acquired, func(at time.Time) AcquiredEvent {
		return AcquiredEvent{
			Time: at, Lock: lease.name, ID: lease.ID(), Hold: lease.Hold(), Label: lease.label, Waited: waited,
			Members: e.Grants, HandedOver: e.HandedOff, HandOver: time.Duration(e.HandoffTime),
		}
	})
	c.result <- result{lease: lease}
}

func (l *loop) newLease(c *call, request node.RequestID, until, now node.Instant) *holding {
	lease := &holding{
		node: l.n, id: c.id, name: c.mutex.name, label: c.mutex.opts.label, ticket: c.mutex.opts.ticket, request: request, since: now,
		ended: make(chan struct{}),
	}
	lease.belongsTo(c)
	lease.deadline.Store(int64(until))
	lease.renewal.renewed(until, now)
	l.leases[c.id] = lease
	return lease
}

// released notes that a lease was unlocked.
func (l *loop) released(lease *holding, now node.Instant) {
	held := time.Duration(now.Sub(lease.since))
	l.meter.hold.add(held.Seconds())
	l.n.log.ended(lease)
	send(l.n.events, l.n.events.log.Released, l.n.events.to.Released, func(at time.Time) ReleasedEvent {
		return ReleasedEvent{Time: at, Lock: lease.name, ID: lease.ID(), Hold: lease.Hold(), Held: held}
	})
}
