package machine

import (
	"slices"
	"syscall"
	"time"
)

// All times in the model are multiples of one tick.
const (
	tick        = Spread
	grace       = 2 * tick
	stopTimeout = 6 * tick
	linger      = 5 * tick // It can outlast a lease that is not renewed.
	leaseTime   = 8 * tick
	renewal     = 4 * tick
	limit       = 2 * tick
	exitCode    = 7
)

// platform is a column of the table of platforms in docs/understanding/GUARANTEES.md.
type platform uint8

const (
	linux   platform = iota // It has a dead man's switch, and finds processes outside the group.
	macOS                   // It has neither.
	windows                 // One process runs both machines. The kernel kills all if it dies.
)

// life is the condition of a process.
type life uint8

const (
	absent life = iota
	alive
	stopped
	frozen // It does not run, and SIGCONT does not continue it.
)

// These are the processes of the command.
const (
	leader   = iota
	worker   // It is in the leader's group.
	outsider // It has left the group.
)

// queue holds events as their indexes in a catalog, so that a snapshot is comparable.
type queue string

// catalog numbers the events that have occurred.
type catalog struct{ events []Event }

func (c *catalog) push(q *queue, e Event) {
	i := slices.Index(c.events, e)
	if i < 0 {
		i = len(c.events)
		c.events = append(c.events, e)
	}
	*q += queue([]byte{byte(i)})
}

func (c *catalog) pop(q *queue, n int) (events []Event) {
	for _, i := range []byte((*q)[:n]) {
		events = append(events, c.events[i])
	}
	*q = (*q)[n:]
	return events
}

// host is the process that runs a machine.
type host struct {
	life  life
	timer time.Duration
	inbox queue
}

func (h *host) isDue(now time.Duration) bool {
	return h.life == alive && (h.inbox != "" || now >= h.timer)
}

// snapshot is the state of a command with its lease, its supervisor, its guard and the kernel. It
// plays the part of the platform files. Steps take no time, so a slow process is a paused one.
type snapshot struct {
	platform      platform
	now, deadline time.Duration
	supervisor    Supervisor
	guard         Guard
	holder        host  // The supervisor's process.
	parent        host  // The guard's process. Its inbox holds the orders.
	observed      queue // The events that the guard has observed itself.
	processes     [3]life
	switchAt      time.Duration
	killedAt      time.Duration // When a machine last found a process to kill.

	forks      bool // The command starts descendants.
	evades     bool // The next attempt to kill misses the outsider, as after a fork.
	registered bool
	executed   bool
	lost       bool
	stopping   bool
	suspended  bool
	nested     bool // A nested command uses the lease.
	guardGone  bool // The supervisor has been told that the guard has exited.
	released   bool

	code   uint32 // The status with which the command exits.
	budget int    // The number of disturbances that may still happen.
	spec   spec
}

// snapshotOptions describes the start of a search.
type snapshotOptions struct {
	forks  bool
	limit  time.Duration
	budget int
}

func (x *explorer) newSnapshot(p platform, options snapshotOptions) snapshot {
	terms := Terms{Grace: grace, StopTimeout: stopTimeout, StopSignal: x.stopSignal, Limit: options.limit, Deadline: leaseTime}
	if p != windows && x.stopSignal == 0 {
		terms.Linger = linger
	}
	w := snapshot{
		platform: p, deadline: leaseTime, supervisor: NewSupervisor(terms), forks: options.forks, budget: options.budget,
		holder: host{life: alive}, parent: host{life: alive}, processes: [3]life{leader: alive},
		killedAt: Never, spec: newSpec(options.limit),
	}
	w.guard, w.switchAt = NewGuard(terms)
	return w
}

func (w *snapshot) isEmpty() bool { return w.processes == [3]life{} }

func (w *snapshot) runs(processes ...int) bool {
	return w.executed && slices.ContainsFunc(processes, func(p int) bool { return w.processes[p] == alive })
}

// onTick rounds the time of a timer to a later tick.
func (w *snapshot) onTick(at time.Duration) time.Duration {
	if at == Never {
		return at
	}
	return max(at.Round(tick), w.now+tick)
}

// stepSupervisor gives the supervisor n of its pending events.
func (x *explorer) stepSupervisor(w *snapshot, n int, more ...Event) {
	var events []Event
	add := func(condition bool, e Event) {
		if condition {
			events = append(events, e)
		}
	}
	add(w.lost, Event{Kind: Kill, Status: Status{Cause: LeaseEnded}})
	events = slices.Concat(events, x.pop(&w.holder.inbox, n), more)
	w.guardGone = w.guardGone || contains(events, PeerExit)
	add(w.stopping, Event{Kind: Stop})
	add(w.parent.life == stopped, Event{Kind: PeerPause})
	add(w.nested && w.supervisor.Status().State == Exited, Event{Kind: InUse})
	add(w.guardGone && w.isEmpty(), Event{Kind: Empty})
	before := w.supervisor.Status()
	actions, next := w.supervisor.Step(w.now, w.deadline, events...)
	x.checkReloads(w, before, events, actions)
	x.require(next > w.now, "the supervisor's timer is not in the future")
	w.holder.timer = w.onTick(next)
	for _, a := range actions {
		x.checkSupervisorAction(w, a)
		switch a.Kind {
		case Send:
			x.push(&w.parent.inbox, a.Event)
		case WakePeer:
			w.parent.life = alive
		case KillAll:
			x.killAll(w)
		case Finish:
			w.released = true
			w.holder = host{}
			x.push(&w.parent.inbox, Event{Kind: PeerExit})
		default:
			x.require(false, "the supervisor takes an action of the guard")
		}
	}
	x.require(w.parent.life != stopped || w.released, "the guard stays paused")
}

// stepGuard gives the guard n of its orders. Its own observations follow the last order.
func (x *explorer) stepGuard(w *snapshot, n int) {
	events := x.pop(&w.parent.inbox, n)
	if w.guard.State() == Suspended && w.runs(leader, worker, outsider) {
		events = append(events, Event{Kind: Awake})
	}
	if w.suspended && w.lost {
		events = append(events, Event{Kind: AgentClosed})
	}
	if w.parent.inbox == "" {
		events = append(events, x.pop(&w.observed, len(w.observed))...)
	}
	w.spec.expire(w)
	before := w.guard.State()
	actions, next := w.guard.Step(w.now, events...)
	x.checkGuardStep(w, before, events, actions)
	for _, a := range actions {
		x.checkGuardAction(w, a)
		x.carryOut(w, a)
	}
	if w.parent.life != absent {
		x.require(next > w.now, "the guard's timer is not in the future")
		w.parent.timer = w.onTick(next)
	}
}

func (x *explorer) carryOut(w *snapshot, a Action) {
	switch a.Kind {
	case Arm:
		w.switchAt = a.At
	case Execute:
		w.execute()
	case Continue, Terminate, TerminateRest:
		w.setLife(stopped, alive)
	case KillAll:
		x.killAll(w)
	case Send:
		x.push(&w.holder.inbox, a.Event)
	case WakePeer:
		x.continueSupervisor(w)
	case Finish:
		w.switchAt = Never
		w.parent = host{}
		x.push(&w.holder.inbox, Event{Kind: PeerExit})
	case Forward:
	}
}

func (w *snapshot) execute() {
	w.executed = true
	if !w.forks || w.processes[leader] == absent {
		return
	}
	w.processes[worker] = alive
	if w.platform != macOS {
		w.processes[outsider] = alive
	}
}

func (w *snapshot) setLife(from, to life) {
	for p, l := range w.processes {
		if l == from {
			w.processes[p] = to
		}
	}
}

func (x *explorer) continueSupervisor(w *snapshot) {
	if w.holder.life != stopped {
		return
	}
	w.holder.life = alive
	w.holder.timer = w.now
	if w.suspended {
		w.suspended = false
		x.push(&w.holder.inbox, Event{Kind: Resume})
	}
}

// end removes processes, and notifies the guard as the kernel would.
func (x *explorer) end(w *snapshot, ending Ending, processes ...int) {
	if w.isEmpty() {
		return
	}
	if w.platform == windows {
		ending = BySignal
	}
	for _, p := range processes {
		if p == leader && w.processes[p] != absent {
			x.push(&w.observed, Event{Kind: Exit, Status: Status{Ending: ending, Code: w.code}})
			w.spec.onExit(w, ending)
		}
		w.processes[p] = absent
	}
	if w.processes[worker] == absent {
		w.nested = false
	}
	if w.isEmpty() {
		x.push(&w.observed, Event{Kind: Empty})
	}
}

func (x *explorer) killAll(w *snapshot) {
	x.checkKill(w)
	if !w.isEmpty() {
		w.killedAt = w.now
	}
	x.end(w, BySignal, leader, worker)
	if !w.evades {
		x.end(w, BySignal, outsider)
	}
	w.evades = false
}

// fireSwitch is the kernel's part of the dead man's switch.
func (x *explorer) fireSwitch(w *snapshot) {
	if w.platform == linux && w.switchAt != Never {
		x.require(w.guard.State() != Suspended || w.parent.life != alive || w.parent.timer < w.now, "the switch kills a suspended job")
		x.checkKill(w)
		x.end(w, BySignal, leader, worker)
	}
	w.switchAt = Never
}

// passTime advances the clock to the next timer, or to the next time that the properties mention.
// A guard in the middle of a termination also runs without a timer, as at each of its ticks.
func (x *explorer) passTime(w *snapshot) {
	x.checkAtRest(w)
	next := w.deadline + suspendedSwitch + 2*tick
	times := []time.Duration{w.switchAt, w.deadline - 2*grace, w.deadline - grace, w.deadline, w.spec.terminateAt, w.spec.restAt(w), w.spec.killAt}
	for _, h := range []host{w.holder, w.parent} {
		if h.life == alive {
			times = append(times, h.timer)
		}
	}
	if w.parent.life == stopped { // The supervisor checks the guard regularly.
		w.holder.timer = min(w.holder.timer, w.now+tick)
		times = append(times, w.holder.timer)
	}
	for _, at := range times {
		if at > w.now {
			next = min(next, at)
		}
	}
	w.now = next
	w.spec.onTime(w)
	if w.guard.State() == Terminating && w.now == w.deadline-2*grace {
		w.parent.timer = w.now
	}
	if w.now >= w.switchAt {
		x.fireSwitch(w)
	}
}

// move is something that can happen in a snapshot.
type move struct {
	name     string
	possible func(*snapshot) bool
	apply    func(*snapshot)
}

func supervisorIsDue(w *snapshot) bool { return w.holder.isDue(w.now) }

func guardIsDue(w *snapshot) bool {
	return w.parent.isDue(w.now) || w.parent.life == alive && w.observed != ""
}

func (w *snapshot) isAtRest() bool { return !supervisorIsDue(w) && !guardIsDue(w) }

// noteRace must be called before an event from outside.
func (w *snapshot) noteRace() { w.spec.delayed = w.spec.delayed || !w.isAtRest() }

// ordinaryMoves returns the steps of the machines, the start and the exit of the command, the end
// of a pause, and the passing of time.
func (x *explorer) ordinaryMoves() []move {
	return []move{
		{"the supervisor runs", supervisorIsDue, func(w *snapshot) { x.stepSupervisor(w, len(w.holder.inbox)) }},
		{"the guard runs", guardIsDue, func(w *snapshot) { x.stepGuard(w, len(w.parent.inbox)) }},
		{
			"the supervisor reads one event", func(w *snapshot) bool { return supervisorIsDue(w) && len(w.holder.inbox) > 1 },
			func(w *snapshot) { x.stepSupervisor(w, 1) },
		},
		{
			"the guard reads one order", func(w *snapshot) bool { return guardIsDue(w) && len(w.parent.inbox) > 1 },
			func(w *snapshot) { x.stepGuard(w, 1) },
		},
		{"the command is registered", func(w *snapshot) bool { return !w.registered && w.now == 0 }, func(w *snapshot) {
			w.registered = true
			x.push(&w.holder.inbox, Event{Kind: Start})
		}},
		{"the command exits", func(w *snapshot) bool { return w.runs(leader) }, func(w *snapshot) {
			w.noteRace()
			x.end(w, ByItself, leader)
		}},
		{"the supervisor continues", func(w *snapshot) bool { return w.holder.life == stopped && w.platform != windows }, x.continueSupervisor},
		{"the guard continues", func(w *snapshot) bool { return w.parent.life >= stopped }, func(w *snapshot) {
			w.parent.life = alive
			if w.platform == windows {
				x.continueSupervisor(w)
			}
		}},
		{"time passes", func(w *snapshot) bool { return w.isAtRest() && !w.isOver() }, x.passTime},
	}
}

// isOver reports whether all timers that follow from the deadline have expired.
func (w *snapshot) isOver() bool { return w.now >= w.deadline+suspendedSwitch+2*tick }

// leaseMoves returns the disturbances that come from the agent.
func (x *explorer) leaseMoves() []move {
	held := func(w *snapshot) bool { return !w.lost && w.holder.life != absent && w.now < w.deadline }
	notify := func(change func(*snapshot)) func(*snapshot) {
		return func(w *snapshot) {
			change(w)
			w.holder.timer = min(w.holder.timer, w.now)
		}
	}
	return []move{
		{"the lease is renewed", held, notify(func(w *snapshot) { w.deadline += renewal })},
		{"the lease is lost", held, notify(func(w *snapshot) {
			w.lost = true
			w.spec.expect(LeaseEnded, Never, w.now)
		})},
		{"the command is asked to step down", func(w *snapshot) bool { return held(w) && !w.stopping }, notify(func(w *snapshot) {
			w.stopping = true
			w.spec.onStop(w, w.now+Spread)
		})},
		{"the registration fails", func(w *snapshot) bool { return !w.registered }, func(w *snapshot) {
			w.registered = true
			w.spec.expect(Refused, Never, w.now)
			x.push(&w.holder.inbox, Event{Kind: Kill, Status: Status{Cause: Refused}})
		}},
	}
}

// mayIgnore reports whether a signal reloads a server that has not been started.
func (x *explorer) mayIgnore(w *snapshot, sig syscall.Signal) bool {
	return sig == syscall.SIGHUP && x.stopSignal != 0 && !w.supervisor.Status().Started
}

// commandMoves returns the signals, and the disturbances that come from the command.
func (x *explorer) commandMoves(request syscall.Signal) []move {
	signal := func(name string, sig syscall.Signal) move {
		return move{name + " to the supervisor", func(w *snapshot) bool { return w.holder.life != absent }, func(w *snapshot) {
			x.push(&w.holder.inbox, Event{Kind: Signal, Signal: sig})
			if !x.mayIgnore(w, sig) {
				w.spec.onSignal(w, sig)
			}
		}}
	}
	forked := func(w *snapshot) bool { return w.runs(worker) }
	return []move{
		signal("the request", request), signal("SIGABRT", syscall.SIGABRT), signal("SIGALRM", syscall.SIGALRM),
		{"SIGINT to the group", func(w *snapshot) bool { return w.runs(leader) && w.platform == linux }, func(w *snapshot) {
			x.push(&w.observed, Event{Kind: Broadcast, Signal: syscall.SIGINT})
			w.spec.onSignal(w, syscall.SIGINT)
		}},
		{
			"a signal kills the command", func(w *snapshot) bool { return w.processes[leader] != absent },
			func(w *snapshot) { x.end(w, BySignal, leader) },
		},
		{"the command fails", func(w *snapshot) bool { return w.runs(leader) }, func(w *snapshot) {
			w.code = exitCode
			x.end(w, ByItself, leader)
		}},
		{"the terminal hangs up", func(w *snapshot) bool { return w.holder.life != absent && request == syscall.SIGHUP }, func(w *snapshot) {
			x.push(&w.holder.inbox, Event{Kind: Hangup, Signal: request})
			w.spec.onSignal(w, request)
		}},
		{"the descendants exit", forked, func(w *snapshot) { x.end(w, ByItself, worker, outsider) }},
		{"the outsider forks", func(w *snapshot) bool { return w.runs(outsider) }, func(w *snapshot) { w.evades = true }},
		{"a nested command starts", func(w *snapshot) bool { return forked(w) && w.runs(leader) }, func(w *snapshot) { w.nested = true }},
	}
}

// faultMoves returns the disturbances of the supervisor and the guard. On Windows they are one
// process.
func (x *explorer) faultMoves() []move {
	onUnix := func(condition func(*snapshot) bool) func(*snapshot) bool {
		return func(w *snapshot) bool { return w.platform != windows && condition(w) }
	}
	hasSupervisor := func(w *snapshot) bool { return w.holder.life != absent }
	hasGuard := func(w *snapshot) bool { return w.parent.life != absent }
	supervisorRuns := func(w *snapshot) bool { return w.holder.life == alive }
	guardRuns := func(w *snapshot) bool { return w.parent.life == alive }
	pause := func(supervisor, guard life) func(*snapshot) {
		return func(w *snapshot) {
			w.spec.delayed = true
			w.holder.life = max(w.holder.life, supervisor)
			w.parent.life = max(w.parent.life, guard)
		}
	}
	return []move{
		{"the supervisor is killed", onUnix(hasSupervisor), x.killSupervisor},
		{"the guard is killed", onUnix(hasGuard), x.killGuard},
		{"both are killed", func(w *snapshot) bool { return hasSupervisor(w) && hasGuard(w) }, func(w *snapshot) {
			x.killSupervisor(w)
			x.killGuard(w)
		}},
		{"the supervisor is paused", onUnix(supervisorRuns), pause(stopped, absent)},
		{"the guard is paused", onUnix(guardRuns), pause(absent, stopped)},
		{"the guard is frozen", onUnix(guardRuns), pause(absent, frozen)},
		{"both are paused", func(w *snapshot) bool { return supervisorRuns(w) && guardRuns(w) }, pause(stopped, stopped)},
		{"Ctrl-Z", onUnix(func(w *snapshot) bool { return supervisorRuns(w) && w.runs(leader) }), x.suspend},
		{"a stopped process continues", func(w *snapshot) bool { return w.processes[worker] == stopped }, func(w *snapshot) {
			w.processes[worker] = alive
			w.spec.continuedAt = w.now
		}},
	}
}

func (x *explorer) killSupervisor(w *snapshot) {
	w.spec.expect(PeerDied, w.now, w.now+grace)
	w.holder = host{}
	w.suspended = false
	x.push(&w.parent.inbox, Event{Kind: PeerExit})
}

func (x *explorer) killGuard(w *snapshot) {
	w.spec.expect(PeerDied, Never, w.now)
	w.parent = host{}
	x.push(&w.holder.inbox, Event{Kind: PeerExit})
	x.fireSwitch(w)
	if w.platform == windows {
		x.end(w, BySignal, leader, worker, outsider)
	}
}

// suspend stops the command, and then the supervisor unless the command is being terminated.
func (x *explorer) suspend(w *snapshot) {
	if w.supervisor.Status().State >= Exited {
		return
	}
	w.spec.delayed = true
	w.setLife(alive, stopped)
	x.stepSupervisor(w, 0, Event{Kind: Suspend})
	if w.holder.life == alive {
		w.holder.life = stopped
		w.suspended = true
	}
}
