package machine

import (
	"cmp"
	"syscall"
	"time"
)

const (
	// suspendedInterval is the time between two checks of a suspended command.
	suspendedInterval = 250 * time.Millisecond
	// suspendedSwitch is how far each check of a suspended command postpones the dead man's switch.
	suspendedSwitch = 2 * time.Second
)

// Guard is the state machine of the guard: the helper process that is the command's parent, and
// sends it signals. The guard enforces the latest deadline that it knows, so it does not depend on
// the supervisor. A renewal never cancels a termination.
type Guard struct {
	terms       Terms
	status      Status
	interrupted bool          // A signal has asked the command to stop.
	lingers     bool          // The command has failed, and its descendants have had no SIGTERM.
	spared      bool          // Only the command itself has been terminated so far.
	terminateAt time.Duration // When the next SIGTERM is due.
	killAt      time.Duration // When the timeout of the termination ends.
	switchAt    time.Duration // When the dead man's switch fires.
}

// NewGuard returns the guard of a command that is waiting, and the time to which the caller must
// set the dead man's switch.
func NewGuard(terms Terms) (_ Guard, switchAt time.Duration) {
	terms.Limit = cmp.Or(terms.Limit, Never)
	return Guard{terms: terms, terminateAt: Never, killAt: Never, switchAt: terms.killTime()}, terms.killTime()
}

// State returns the current state.
func (g *Guard) State() State { return g.status.State }

// Step handles the events that have occurred since the previous call. It returns the actions to
// carry out, and the time at which it must be called again.
//
// The supervisor's orders must come first, because one of them may extend the deadline. Exit must
// precede Empty.
func (g *Guard) Step(now time.Duration, events ...Event) (actions []Action, next time.Duration) {
	before := g.status
	if now >= g.switchAt {
		g.status.end(Killing, LeaseEnded)
	}
	for _, e := range events {
		g.handle(now, e)
	}
	g.expire(now)
	g.noteCutShort(now, before.State)
	actions = g.arm(now)
	start := g.status.State == Running && !g.status.Started
	if start {
		g.status.Started = true
		actions = append(actions, Action{Kind: Execute})
	}
	if g.status != before && g.status.State >= Exited {
		actions = append(actions, Action{Kind: Send, Event: Event{Kind: Report, Status: g.status}})
	}
	if before.State == Suspended && g.needsSupervisor(now, events) {
		actions = append(actions, Action{Kind: WakePeer})
	}
	return append(actions, g.signal(now, events)...), g.next(now)
}

func (g *Guard) handle(now time.Duration, e Event) {
	switch e.Kind {
	case Renew:
		g.terms.Deadline = e.Deadline
	case Start:
		g.status.move(Waiting, Running)
	case Suspend:
		g.status.move(Running, Suspended)
	case Resume:
		g.status.move(Suspended, Running)
	case Detach:
		g.status.move(Exited, Detached)
	case Signal, Hangup, Broadcast:
		g.onSignal(now, e)
	case Stop:
		// At a shutdown, the command is about to receive SIGTERM together with the agent.
		g.terminate(Requested, now+Spread, g.terms.StopTimeout)
	case PeerExit:
		g.terminate(PeerDied, now, g.terms.Grace)
	case Kill:
		g.status.end(Killing, e.Status.Cause)
	case Awake:
		if g.status.State == Suspended && now >= g.terms.killTime() {
			g.status.end(Killing, LeaseEnded)
		}
	case Exit:
		g.onExit(now, e.Status)
	case Empty:
		g.status.State = Done
	default:
	}
}

// onSignal notes a request to stop. The command may ignore the request, except for SIGABRT to the
// supervisor, but its descendants then end with it.
func (g *Guard) onSignal(now time.Duration, e Event) {
	if !AsksToStop(e.Signal) {
		return
	}
	g.interrupted = true
	aborted := e.Kind == Signal && e.Signal == syscall.SIGABRT
	switch {
	case g.status.State == Exited, g.lingers:
		g.terminate(Leftovers, now+Spread, g.terms.StopTimeout)
	case aborted && g.status.State < Terminating:
		g.terminate(Requested, now+Spread, g.terms.StopTimeout)
		g.terminateAt = Never // SIGTERM would cut short the command's core dump.
	}
}

// onExit handles the exit of the command itself. Only a command that succeeds without a request to
// stop can have meant its descendants to continue.
func (g *Guard) onExit(now time.Duration, exit Status) {
	g.status.Ending = exit.Ending
	g.status.Code = exit.Code
	g.status.State = max(g.status.State, Exited)
	switch {
	case g.status.State == Terminating:
		g.terminateAt = min(g.terminateAt, now+Spread)
	case g.interrupted:
		g.terminate(Leftovers, now+Spread, g.terms.StopTimeout)
	case exit.Ending == BySignal || exit.Code != 0:
		g.terminate(Leftovers, now+max(Spread, g.terms.Linger), g.terms.StopTimeout)
		g.lingers = g.status.State == Terminating
	}
}

// terminate schedules SIGTERM, and SIGKILL after a timeout. If the termination has already begun,
// it can only bring SIGKILL forward, and the end of Terms.Linger.
func (g *Guard) terminate(cause Cause, at, timeout time.Duration) {
	g.killAt = min(g.killAt, at+timeout)
	switch {
	case !g.status.Started:
		g.status.end(Killing, cause)
	case g.status.State < Terminating:
		g.status.end(Terminating, cause)
		g.terminateAt = at
	case g.lingers:
		g.terminateAt = min(g.terminateAt, at)
	}
}

// noteCutShort records whether descendants are terminated after the command has ended by itself. That
// excludes those that exit before their SIGTERM is due, if the command has seen the request to stop.
func (g *Guard) noteCutShort(now time.Duration, before State) {
	state := g.status.State
	if state == Terminating || state == Killing {
		isDue := state == Killing || now >= g.terminateAt
		survivedCommand := g.status.Cause == Leftovers && isDue
		g.status.CutShort = g.status.CutShort || before == Exited || survivedCommand
	}
}

// expire makes the transitions that are due. A suspended command may outlast the deadline, because
// the supervisor checks the lease before it resumes the command.
func (g *Guard) expire(now time.Duration) {
	switch {
	case g.status.State == Suspended, g.status.State >= Terminating && !g.lingers, now < g.terminationTime():
	case g.terminationTime() == g.terms.Limit:
		g.terminate(Overdue, now, g.terms.StopTimeout)
	default:
		g.terminate(LeaseEnded, now, g.terms.Grace)
	}
	if g.status.State == Terminating && now >= g.killTime() {
		g.status.State = Killing
	}
}

// terminationTime returns when the limit or the deadline terminates a running command.
func (g *Guard) terminationTime() time.Duration {
	return min(g.terms.Limit, g.terms.TerminationTime())
}

// killTime returns when a termination ends with SIGKILL.
func (g *Guard) killTime() time.Duration { return min(g.killAt, g.terms.killTime()) }

// restTime returns the latest time for SIGTERM to the processes that Terms.StopSignal has spared.
func (g *Guard) restTime() time.Duration {
	if !g.spared {
		return Never
	}
	return g.killTime() - g.terms.Grace
}

// arm moves the dead man's switch to the time at which the guard itself would kill.
func (g *Guard) arm(now time.Duration) []Action {
	at := g.terms.killTime()
	if g.status.State == Suspended {
		at = max(at, now+suspendedSwitch)
	}
	if at == g.switchAt {
		return nil
	}
	g.switchAt = at
	return []Action{{Kind: Arm, At: at}}
}

// needsSupervisor reports whether the supervisor of a suspended job has work to do. An agent that
// closes a connection may be restarting or stopping, or an operator may have forced the unlock.
func (g *Guard) needsSupervisor(now time.Duration, events []Event) bool {
	if g.status.State == Suspended {
		return now >= g.terms.Limit || contains(events, AgentClosed)
	}
	return g.status.State > Suspended
}

// signal returns the signals that are due, or Finish.
func (g *Guard) signal(now time.Duration, events []Event) (actions []Action) {
	switch state := g.status.State; {
	case state > Killing:
		return []Action{{Kind: Finish}}
	case state == Killing:
		return []Action{{Kind: KillAll}}
	case state != Suspended && contains(events, Resume):
		actions = append(actions, Action{Kind: Continue})
	}
	for _, e := range events {
		if e.Kind == Signal || e.Kind == Hangup {
			actions = append(actions, g.address(Forward, e))
		}
	}
	if now >= g.terminateAt && g.status.Ending == NotEnded {
		g.terminateAt = Never
		g.spared = g.terms.StopSignal != 0
		actions = append(actions, g.address(Terminate, Event{Signal: syscall.SIGTERM}))
	}
	if now >= min(g.terminateAt, g.restTime()) {
		g.terminateAt = Never
		g.spared = false
		g.lingers = false
		actions = append(actions, Action{Kind: TerminateRest})
	}
	return actions
}

// address decides who receives a signal. A server must be able to reload and to stop its workers in
// its own way. By default, SIGTERM still goes to the group, because a shell defers its traps until
// its child has exited.
func (g *Guard) address(kind ActionKind, e Event) Action {
	alone := e.Kind == Signal && isForCommand(e.Signal)
	if e.Signal == syscall.SIGTERM && g.terms.StopSignal != 0 && g.status.Ending == NotEnded {
		e.Signal = g.terms.StopSignal
		alone = true
	}
	return Action{Kind: kind, Event: e, Alone: alone}
}

// next returns the time at which Step must be called again.
func (g *Guard) next(now time.Duration) time.Duration {
	switch g.status.State {
	case Suspended:
		return now + suspendedInterval
	case Terminating:
		if g.lingers {
			return min(g.terminateAt, g.terminationTime())
		}
		return min(g.terminateAt, g.restTime(), g.killTime())
	case Killing:
		return now + killInterval
	default:
		return g.terminationTime()
	}
}
