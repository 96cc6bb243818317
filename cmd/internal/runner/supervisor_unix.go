//go:build unix

package runner

import (
	"errors"
	"fmt"
	"os/signal"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/treequorum/dmutex/transport/async"
)

// supervisor is the state of one call of Run. It enforces the lease on the command, together with
// the guard, the helper process that is the command's parent.
type supervisor struct {
	cfg           *Config
	guard         *guardHandle
	terminal      *terminal
	schedule      schedule
	watcher       watcher
	registered    <-chan error
	lost          <-chan struct{}
	stopping      <-chan struct{}
	sentDeadline  time.Duration // The latest lease deadline that was sent to the guard process.
	failure       error         // Why the command was killed or never ran, if the lease is not the cause.
	forwarded     uint64        // One bit for each signal that was forwarded to the command.
	stopForwarded bool          // A stop signal was forwarded to the command.
	// Until this time, processes of the command may still stop for the terminal although they have
	// just received it.
	lentUntil time.Duration
	hungUp    bool // The command was sent SIGHUP because it cannot have the terminal.
	exited    bool // The command itself has exited.
	empty     bool // The guard process has reported that all processes of the command have exited.
	// A scan of /proc has failed, and Config.Warn has reported the failure.
	warnedOfScan bool
	// Termination began only because a signal had killed the command.
	cleaningUp bool
	overdue    bool // The command was terminated because of Config.Limit.
	stopped    bool // The command was terminated because of Lease.Stopping or SIGABRT.
	result     Result
}

// Run runs a command under a lease and blocks until the command has exited. If Run terminates the
// command, it blocks until all of the command's processes have exited.
//
// Run changes the signal handling of this process, makes it a subreaper, and reaps all of its
// children. The process must have no children except those of [Prepare] and [Check], and calls
// must not overlap. Run stops the delivery of cfg.Signals. On Linux, it locks the memory of this
// process if it has the privilege.
//
// An error explains why the command was not run, or why it was killed although its lease was
// healthy.
func Run(cfg *Config) (Result, error) {
	err := becomeSubreaper()
	if err != nil {
		err = fmt.Errorf("cannot become the subreaper of the command's descendants: %w", err)
		return Result{Status: statusCannotExecute}, err
	}
	s := &supervisor{
		cfg: cfg,
		// The stop timeout counts from SIGTERM, which the guard may delay by broadcastSpread.
		schedule: schedule{grace: cfg.Grace, stopTimeout: broadcastSpread + cfg.StopTimeout},
		watcher:  watcher{cfg: cfg},
		result:   Result{NotStarted: true},
		lost:     cfg.Lease.Lost(),
		stopping: cfg.Lease.Stopping(),
	}
	s.guard, err = startGuard(cfg)
	if err != nil {
		return Result{Status: statusCannotExecute}, err
	}
	catchJobControl(cfg.Signals)
	s.terminal = controllingTerminal(cfg.Stdin, cfg.Signals)
	if s.terminal != nil && s.terminal.input && !sharesJob() {
		s.terminal.lend(s.guard.group.ID)
	}
	defer signal.Stop(cfg.Signals) // On macOS, taking the terminal catches a signal again.
	defer s.terminal.take(s.guard.group.ID)
	s.register()
	lockMemory()
	s.loop()
	held := cfg.holdsLease()
	s.watcher.close()
	defer s.guard.dismiss()()
	s.result.stopSignals(cfg.Signals)
	if sig := unix.Signal(s.result.Status - statusSignal); s.cleaningUp && s.result.Interrupt == sig {
		s.result.Death.Signal = sig // A signal to all processes has killed the command before this one read it.
	}
	s.result.TerminatedAt = s.schedule.terminatedAt
	if s.failure == nil && s.schedule.ending && !s.cleaningUp {
		s.result.Overdue = s.overdue
		s.result.Stopped = !s.overdue && s.stopped && held
		s.result.Lost = !s.overdue && !s.result.Stopped
	}
	return s.result, s.failure
}

// register reports the command's process group to the agent in the background. The command waits
// for the answer, so it starts after the warnings.
func (s *supervisor) register() {
	answer := make(chan error, 1)
	s.registered = answer
	go func() {
		s.warnOfMissingProtections()
		answer <- s.cfg.Register(s.guard.group)
	}()
}

func (s *supervisor) warnOfMissingProtections() {
	if s.guard.noDeadman != "" {
		s.cfg.Warn(fmt.Errorf("the command can outlive its lock "+
			"if dmutex lock and its guard process are both stopped or killed: %s", s.guard.noDeadman))
	}
	if err := (Processes{}).Check(); err != nil {
		s.cfg.Warn(fmt.Errorf("some processes of the command can outlive its lock, because %w", err))
	}
}

// loop handles signals, changes of the lease and messages from the guard process until the command
// has ended.
func (s *supervisor) loop() {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		// The clock is read first, because this process may have been paused since the last event.
		if s.poll() {
			return
		}
		s.sendDeadline()
		s.watcher.update(!s.result.NotStarted && !s.schedule.ending)
		timer.Reset(s.wait())
		select {
		case <-timer.C:
		case <-s.cfg.Lease.Renewed():
		case event, ok := <-s.guard.events:
			s.onReport(event, ok)
		case err := <-s.registered:
			s.onRegistered(err)
		case sig := <-s.cfg.Signals:
			s.result.noteSignal(sig)
			s.watcher.noteSignal(sig)
			s.onSignal(sig)
		case <-s.lost:
			s.lost = nil
			s.schedule.killNow(Now())
		case <-s.stopping:
			s.stop()
		}
	}
}

// poll reads the clock and terminates or kills the command if the lease requires that. It reports
// whether the command has ended.
func (s *supervisor) poll() bool {
	if s.exited && !s.schedule.ending {
		return true
	}
	s.guard.wake()
	s.continueStragglers()
	deadline := s.cfg.Lease.Deadline()
	switch s.schedule.step(Now(), deadline) {
	case actTerminate:
		s.guard.terminate(s.schedule.killTime(deadline))
	case actKill:
		killAll(s.guard.group.ID, s.guard.group.Guard)
	case actNothing:
	}
	return s.schedule.ending && s.exited && s.allExited()
}

// allExited reports whether all processes of the command have certainly exited, and kills those
// that remain if that is due. It spares the guard process, which must exit last because the agent
// keeps the lease while it runs.
func (s *supervisor) allExited() bool {
	scan := descendants
	if s.schedule.killed {
		scan = killAll
	}
	living, complete := scan(s.guard.group.ID, s.guard.group.Guard)
	if s.empty { // Other descendants belong to a check, which must not delay the release if it cannot die.
		return !slices.ContainsFunc(living, func(p procStat) bool { return p.pgrp == s.guard.group.ID })
	}
	if complete {
		return len(living) == 0
	}
	if !s.warnedOfScan {
		s.warnedOfScan = true
		go s.cfg.Warn(errors.New("cannot read /proc, so processes that have left the command's group may outlive its lock: " +
			"check that /proc is mounted, and the limits of open files and memory"))
	}
	return false
}

// sendDeadline sends the lease's deadline to the guard process if the deadline has moved. A failed
// send is repeated by the next call.
func (s *supervisor) sendDeadline() {
	if deadline := s.cfg.Lease.Deadline(); deadline != s.sentDeadline && s.guard.send(orderDeadline, deadline) {
		s.sentDeadline = deadline
	}
}

// wait returns the time until the next poll.
func (s *supervisor) wait() time.Duration {
	const whileDying, whileSettling = 10 * time.Millisecond, 50 * time.Millisecond
	wait := s.schedule.wait(Now(), s.cfg.Lease.Deadline(), s.cfg.Tick)
	switch { // There is no notification when an indirect descendant exits or stops.
	case s.schedule.ending && !s.schedule.healthy:
		return min(wait, whileDying)
	case s.schedule.ending, Now() < s.lentUntil:
		return min(wait, whileSettling)
	}
	return wait
}

// stop terminates the command while the lease is healthy, unless termination has already begun.
func (s *supervisor) stop() {
	s.stopping = nil
	if s.schedule.stop(Now()) {
		s.stopped = true
		s.guard.terminate(s.schedule.killAt)
	}
}

// onReport handles a message from the guard, the command's parent process. open is false if the
// guard has exited.
func (s *supervisor) onReport(event message, open bool) {
	if !open {
		s.guard.events = nil
		s.onGuardGone()
		return
	}
	switch event.kind {
	case reportStopped:
		s.onStopped(unix.Signal(event.value))
	case reportTerminating:
		s.overdue = event.value == 1
		s.result.NotStarted = s.result.NotStarted || event.extra == 1
		switch {
		case s.schedule.ending:
		case s.overdue:
			s.schedule.stop(Now())
		default: // The guard process noticed the approaching deadline before this process did.
			s.schedule.end(Now(), s.cfg.Lease.Deadline()-s.cfg.Grace)
		}
	case reportExited:
		s.onExited(int(event.value), event.extra == 1)
	case reportEmpty:
		s.empty = true
	case reportStarted, reportFailed, orderDeadline, orderOpen, orderTerminate, orderForward, orderCleanUp, orderSuspend, orderResume, orderExit:
	}
}

// onExited handles the exit of the command itself. The command counts as successful only if it
// exited by itself, within the lease.
//
// A command that was stopped, or killed by a signal, did not choose to leave processes in the
// background. They would continue without the lock, so they are terminated too.
func (s *supervisor) onExited(status int, signaled bool) {
	s.exited = true
	s.result.Status = status
	switch {
	case s.schedule.ending:
	case async.IsClosed(s.lost) || Now() >= s.cfg.Lease.Deadline():
		s.schedule.killNow(Now())
	case signaled:
		s.result.Death = s.deathBy(unix.Signal(status - statusSignal))
		s.cleaningUp = true
		s.schedule.stop(Now())
	}
	if s.schedule.healthy {
		s.guard.send(orderCleanUp, 0)
	}
}

// onGuardGone kills the command's processes after the command's parent, the guard, has
// died. On Linux, the kernel has already killed the command itself.
func (s *supervisor) onGuardGone() {
	if s.exited {
		return
	}
	s.exited = true
	s.result.Status = statusSignal + int(unix.SIGKILL)
	// Close to the deadline, the guard was probably stopped and its own timer has killed it.
	if !s.schedule.ending && Now() < s.sentDeadline-s.cfg.Grace {
		s.failure = ErrGuardGone
	}
	s.schedule.killNow(Now())
}

func (s *supervisor) onRegistered(err error) {
	s.registered = nil
	if async.IsClosed(s.stopping) {
		s.stop()
	}
	switch {
	case s.schedule.ending:
		return
	case err == nil && s.guard.send(orderOpen, 0):
		s.result.NotStarted = false
		return
	case err == nil:
		err = ErrGuardGone
	}
	s.failure = fmt.Errorf("%w: %w", ErrNotRegistered, err)
	s.guard.signal(unix.SIGKILL)
}
