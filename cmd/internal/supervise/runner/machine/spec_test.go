package machine

import (
	"cmp"
	"slices"
	"syscall"
	"time"
)

// spec is what the documentation promises after the events so far. It follows the events and not
// the machines, so that it does not repeat their mistakes.
type spec struct {
	limit       time.Duration
	causes      uint8 // One bit for each cause that the result may name.
	interrupted bool  // The command was asked to stop before it exited.
	mustEnd     bool  // No process may remain at the release.
	hit         bool  // The guard or the kernel has terminated or killed the command itself.
	hitWork     bool  // They have done so to any of its processes.
	terminating bool
	lingers     bool // The command has failed, and its descendants have had no SIGTERM.
	spared      bool // The stop signal has reached only the command, and the others have had no SIGTERM.
	// A process was paused, or events have raced with each other, so the next two times are unknown.
	delayed     bool
	terminateAt time.Duration // When SIGTERM is due.
	killAt      time.Duration // When SIGKILL is due, apart from the deadline.
	exitedAt    time.Duration
	reported    Status // The guard's latest report.
	stopOrdered bool
	continuedAt time.Duration // When another program has continued a suspended process.
}

func newSpec(limit time.Duration) spec {
	return spec{limit: cmp.Or(limit, Never), terminateAt: Never, killAt: Never, exitedAt: Never, continuedAt: Never}
}

// expect records a reason to end the processes.
func (s *spec) expect(cause Cause, terminateAt, killAt time.Duration) {
	s.causes |= 1 << cause
	s.killAt = min(s.killAt, killAt)
	s.mustEnd = s.mustEnd || s.exitedAt == Never
	if !s.terminating {
		s.terminating = true
		s.terminateAt = terminateAt
	} else if s.lingers {
		s.terminateAt = min(s.terminateAt, terminateAt)
	}
}

// onTime records the causes that the clock permits.
func (s *spec) onTime(w *snapshot) {
	if w.now >= leaseTime-2*grace { // A paused process may have missed the renewals.
		s.causes |= 1 << LeaseEnded
	}
	if w.now >= s.limit {
		s.causes |= 1 << Overdue
	}
}

// expire records the termination that the clock requires.
func (s *spec) expire(w *snapshot) {
	switch {
	case s.terminating && !s.lingers, s.delayed:
	case w.now >= s.limit:
		s.expect(Overdue, w.now, w.now+stopTimeout)
	case w.now >= w.deadline-2*grace:
		s.expect(LeaseEnded, w.now, w.now+grace)
	}
}

func (s *spec) onStop(w *snapshot, terminateAt time.Duration) {
	mustEnd := s.mustEnd
	s.expect(Requested, terminateAt, w.now+Spread+stopTimeout)
	s.mustEnd = mustEnd || s.reaches(w)
}

func (s *spec) onSignal(w *snapshot, sig syscall.Signal) {
	if sig == syscall.SIGALRM {
		return
	}
	s.interrupted = true
	switch {
	case s.exitedAt != Never && (!s.terminating || s.lingers):
		s.onStop(w, w.now+Spread)
	case sig == syscall.SIGABRT:
		s.onStop(w, Never)
	default:
		s.mustEnd = s.mustEnd || s.reaches(w)
	}
}

// reaches reports whether a request to stop comes early enough to apply to the descendants.
func (s *spec) reaches(w *snapshot) bool {
	return s.exitedAt == Never || w.now < s.exitedAt+Spread
}

func (s *spec) onExit(w *snapshot, ending Ending) {
	switch {
	case s.terminating:
		s.terminateAt = min(s.terminateAt, w.now+Spread)
	case s.interrupted:
		s.expect(Leftovers, w.now+Spread, w.now+Spread+stopTimeout)
	case ending == BySignal || w.code != 0:
		at := w.now + max(Spread, w.guard.terms.Linger)
		s.expect(Leftovers, at, at+stopTimeout)
		s.lingers = true
	}
	s.exitedAt = w.now
}

// restAt returns the latest time for SIGTERM to the processes that the stop signal has spared.
func (s *spec) restAt(w *snapshot) time.Duration {
	if !s.spared {
		return Never
	}
	return min(s.killAt, w.deadline-grace) - grace
}

// checkKill checks that SIGKILL does not come early.
func (x *explorer) checkKill(w *snapshot) {
	s := &w.spec
	s.hit = s.hit || w.processes[leader] != absent
	s.hitWork = s.hitWork || !w.isEmpty()
	due := w.now >= min(s.killAt, w.deadline-grace)
	x.require(due || s.delayed || w.isEmpty() || !w.executed, "SIGKILL comes early")
	x.require(s.causes != 0 || s.mustEnd || s.interrupted, "SIGKILL has no reason")
}

func (x *explorer) checkGuardAction(w *snapshot, a Action) {
	s := &w.spec
	switch a.Kind {
	case Execute:
		x.require(w.registered && !w.executed, "the command starts without its registration, or twice")
		x.require(w.now < min(w.deadline-2*grace, s.limit), "the command starts too late")
	case Continue:
		x.require(w.now < w.deadline-grace, "the command is continued after its lease")
	case Terminate:
		x.require(s.delayed || w.now >= s.terminateAt, "SIGTERM comes early, or twice")
		x.require(w.processes[leader] != absent || w.observed != "", "SIGTERM misses the outsiders")
		x.require(a.Alone == (x.stopSignal != 0) && a.Event.Signal == cmp.Or(x.stopSignal, syscall.SIGTERM), "the stop signal is wrong")
		s.hit = s.hit || w.processes[leader] != absent
		s.spared = a.Alone
		s.terminateAt = Never
		if w.processes[leader] == absent {
			s.terminateAt = w.now + Spread
		}
	case TerminateRest:
		x.require(s.delayed || w.now >= min(s.terminateAt, s.restAt(w)), "SIGTERM to the workers comes early, or twice")
		x.require(x.stopSignal != 0 || w.processes[leader] == absent, "SIGTERM misses the group")
		s.hitWork = s.hitWork || !w.isEmpty()
		s.spared, s.lingers = false, false
		s.terminateAt = Never
	case Send:
		x.require(a.Event.Status != s.reported && a.Event.Status.State >= Exited, "the guard sends a needless report")
		s.reported = a.Event.Status
	case Finish:
		x.require(w.isEmpty() || w.supervisor.Status().Ending == ByItself, "the guard exits before the processes")
		x.require(w.isEmpty() || !s.mustEnd, "the switch is disarmed although a process must end")
	default:
	}
}

// checkGuardStep checks what the guard passes on. Each signal to the supervisor reaches the
// command, and no other signal does. A suspended job stays stopped while it has nothing to do.
func (x *explorer) checkGuardStep(w *snapshot, before State, events []Event, actions []Action) {
	takes := func(kind ActionKind) bool {
		return slices.ContainsFunc(actions, func(a Action) bool { return a.Kind == kind })
	}
	state := w.guard.State()
	hasWork := state > Suspended || state == Suspended && (contains(events, AgentClosed) || w.now >= w.spec.limit)
	x.require(takes(WakePeer) == (before == Suspended && hasWork), "the supervisor of a suspended job is woken at the wrong time")
	x.require(!takes(Continue) || contains(events, Resume), "the command is continued without an order")
	x.require(!contains(events, Awake) || w.now < w.guard.terms.killTime() || state != Suspended, "a suspended command runs too long")
	var want []Action
	for _, e := range events {
		hasCommand := w.guard.status.Ending == NotEnded
		switch {
		case state >= Killing:
		case e.Kind == Signal && e.Signal == syscall.SIGTERM && x.stopSignal != 0 && hasCommand:
			want = append(want, Action{Kind: Forward, Event: Event{Kind: Signal, Signal: x.stopSignal}, Alone: true})
		case e.Kind == Signal:
			want = append(want, Action{Kind: Forward, Event: e, Alone: e.Signal == syscall.SIGHUP})
		case e.Kind == Hangup:
			want = append(want, Action{Kind: Forward, Event: e})
		}
	}
	got := slices.DeleteFunc(slices.Clone(actions), func(a Action) bool { return a.Kind != Forward })
	x.require(slices.Equal(got, want), "the wrong signals are forwarded")
}

// checkReloads checks that a reload never reaches the process that waits to execute a server, and
// that each later reload is passed on.
func (x *explorer) checkReloads(w *snapshot, before Status, events []Event, actions []Action) {
	reload := Event{Kind: Signal, Signal: syscall.SIGHUP}
	if x.stopSignal == 0 || !slices.Contains(events, reload) || w.supervisor.Status().State >= Killing {
		return
	}
	passed := slices.Contains(actions, Action{Kind: Send, Event: reload})
	x.require(before.Started || !passed, "a reload kills a standby")
	x.require(!before.Started || passed, "a reload is lost")
}

func (x *explorer) checkSupervisorAction(w *snapshot, a Action) {
	switch {
	case a.Kind == Finish:
		x.checkRelease(w)
	case a.Event.Kind == Start:
		x.require(!w.lost && !w.stopping, "the command is started after a loss or a request to stop")
	case a.Event.Kind == Stop:
		x.require(!w.spec.stopOrdered, "the supervisor repeats an order")
		w.spec.stopOrdered = true
	case a.Event.Kind == Resume:
		x.require(!w.lost, "the command is resumed after a loss")
	case a.Event.Kind == Detach:
		x.require(w.now >= w.spec.exitedAt+Spread, "a signal to all processes may still be on its way")
	}
}

// checkRelease checks the main rule: after any request to stop, all processes of the command end
// before the release. It also checks the result.
func (x *explorer) checkRelease(w *snapshot) {
	s := &w.spec
	result := w.supervisor.Status()
	own := result.Cause == NoCause || result.Cause == Leftovers
	x.require(w.isEmpty() || !s.mustEnd, "the lock is released beside a process that must end")
	x.require(w.isEmpty() || result.Cause == NoCause, "the result claims that all processes have ended")
	x.require(w.processes[leader] == absent && !w.nested, "the lock is released beside a command")
	x.require(own || s.causes&(1<<result.Cause) != 0, "the result names a cause that has not occurred")
	x.require(!own || !s.hit, "a terminated command counts as having ended by itself")
	x.require(!own || !s.hitWork || result.CutShort || result.Code != 0 || result.Ending == BySignal, "terminated work counts as done")
	x.require(!own || result.Code == w.code, "the exit status is lost")
	x.require(result.Cause != Requested || !w.lost, "a stop hides the loss of the lease")
	x.require(result.Started || !w.executed, "a command that has run counts as not started")
	knows := s.causes&(1<<PeerDied) == 0
	x.require(!result.Started || w.executed || !knows, "a command that has not run counts as started")
	finishedFirst := s.exitedAt < w.now && !s.hitWork && !s.hit && !s.interrupted && !w.stopping && result.Ending == ByItself
	x.require(own || !finishedFirst || s.delayed || s.causes&(1<<Overdue|1<<LeaseEnded) != 0, "a successful command counts as terminated")
}

// checkAtRest checks a snapshot in which neither machine has anything to do before time passes.
func (x *explorer) checkAtRest(w *snapshot) {
	s := &w.spec
	s.expire(w)
	detached := w.parent.life == absent && w.guard.State() == Detached
	if w.isEmpty() {
		x.require(w.parent.life != alive, "the guard stays after the last process")
		x.require(w.holder.life != alive || w.parent.life >= stopped || w.killedAt == w.now, "the lock is not released")
	}
	if w.isEmpty() || detached {
		return
	}
	if w.killedAt == w.now && w.processes[worker] == absent { // The outsider has evaded the kill.
		repeats := func(h host) bool { return h.life != alive || h.timer == w.now+tick }
		x.require(repeats(w.holder) && repeats(w.parent), "the kill is not repeated")
		return
	}
	x.checkPlatforms(w)
	x.checkSuspension(w)
	if s.delayed {
		return
	}
	bothDead := w.holder.life == absent && w.parent.life == absent
	killAt := min(s.killAt, w.deadline-grace)
	x.require(bothDead || w.now < killAt, "SIGKILL is late")
	x.require(bothDead || w.now < min(s.terminateAt, s.restAt(w)) || w.now >= killAt, "SIGTERM is late")
	x.require(bothDead || w.executed || !w.registered && !s.terminating, "the command neither starts nor ends")
	x.require(s.terminating || s.reaches(w) || w.nested, "the daemons of a command delay the release")
}

// checkPlatforms checks the rows of the table of platforms, and the dead man's switch. The next
// holder can start at the deadline, and SIGKILL is promised one grace period earlier.
func (x *explorer) checkPlatforms(w *snapshot) {
	s := &w.spec
	wasSuspended := s.continuedAt != Never || w.guard.State() == Suspended
	switchBy := w.deadline - grace
	if wasSuspended {
		switchBy = max(switchBy, w.now+suspendedSwitch)
	}
	groupExists := w.processes[leader] != absent || w.processes[worker] != absent
	x.require(w.platform != linux || !groupExists || w.switchAt <= switchBy, "the dead man's switch is not armed")
	killBy := w.deadline - grace
	if s.continuedAt != Never {
		killBy = max(killBy, s.continuedAt) + tick
	}
	canAct := w.holder.life == alive || w.parent.life == alive
	x.require(w.now < killBy || !canAct || !w.runs(leader, worker, outsider), "a process runs beside the next holder")
	x.require(!w.lost || w.holder.life != alive, "a process outlives the loss of the lease")
	x.require(w.platform != windows || w.holder.life != absent, "a process outlives its job object")
}

// checkSuspension checks that a suspended job is watched, and that a resumed one runs.
func (x *explorer) checkSuspension(w *snapshot) {
	bothRun := w.holder.life == alive && w.parent.life == alive
	x.require(!bothRun || w.processes[leader] != stopped || w.guard.State() == Terminating, "the command stays suspended")
	if !w.suspended || w.guard.State() != Suspended || w.parent.life != alive {
		return
	}
	x.require(w.parent.timer <= w.now+tick, "the guard does not watch a suspended job")
}
