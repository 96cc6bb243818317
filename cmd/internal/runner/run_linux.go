package runner

import (
	"fmt"
	"time"

	"golang.org/x/sys/unix"
)

// run is one command under one lease.
type run struct {
	cfg        *Config
	guard      *guardian
	terminal   *terminal
	watch      watch
	registered <-chan error
	lost       <-chan struct{}
	draining   <-chan struct{}
	told       time.Duration // the deadline that the guard knows
	failure    error         // why the command was killed, or never ran, within its lease
	passed     uint64        // one bit for each signal that this program got, for the command
	stopAsked  bool          // a stop was passed on to the command
	lentUntil  time.Duration // until then the command may still stop for want of the terminal that it has
	hungUp     bool          // the command was told that there is no terminal for it
	exited     bool          // the command itself is over
	cleared    bool          // and what it left is being ended, all within the lease
	overdue    bool          // the guard has ended it because of its limit
	result     Result
}

// Run runs a command under a lease and blocks until it is over; after a loss,
// until nothing of it runs any more. It changes what this process does with
// signals and makes it a subreaper, so it is for programs, and once for each.
//
// An error says that the command was not run, or why it was killed within its lease.
func Run(cfg *Config) (Result, error) {
	err := becomeSubreaper()
	if err != nil {
		return Result{}, fmt.Errorf("cannot look after the command's descendants: %w", err)
	}
	r := &run{
		cfg:      cfg,
		watch:    watch{grace: cfg.Grace},
		result:   Result{NotStarted: true},
		lost:     cfg.Lease.Lost(),
		draining: cfg.Lease.Draining(),
	}
	r.guard, err = startGuard(cfg)
	if err != nil {
		return Result{}, err
	}
	defer r.guard.dismiss()
	catchMore(cfg.Signals)
	r.terminal = controllingTerminal(cfg.Stdin)
	if r.terminal != nil && r.terminal.input && !sharesJob() {
		r.terminal.lend(r.guard.group.ID)
	}
	defer r.terminal.take(r.guard.group.ID)
	r.register()
	r.loop()
	r.result.stopSignals(cfg.Signals)
	if r.failure == nil && r.watch.ending && !r.cleared {
		r.result.Lost, r.result.Overdue = !r.overdue, r.overdue
	}
	return r.result, r.failure
}

// announce tells the agent of the group.
func (r *run) register() {
	answer := make(chan error, 1)
	r.registered = answer
	go func() { answer <- r.cfg.Register(r.guard.group) }()
}

// loop returns once the command is over.
func (r *run) loop() {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		// The clock comes first: whatever woke this goroutine may have come late.
		if r.look() {
			return
		}
		r.tellDeadline()
		timer.Reset(r.wait())
		select {
		case <-timer.C:
		case <-r.cfg.Lease.Renewed():
		case event, ok := <-r.guard.events:
			r.onGuard(event, ok)
		case err := <-r.registered:
			r.onRegistered(err)
		case sig := <-r.cfg.Signals:
			r.result.noteSignal(sig)
			r.onSignal(sig)
		case <-r.lost:
			r.lost = nil
			r.watch.over(Now())
		case <-r.draining:
			r.draining = nil
			r.onDraining()
		}
	}
}

// look reads the clock, ends what has to end, and reports whether all is over.
func (r *run) look() bool {
	if r.exited && !r.watch.ending {
		return true
	}
	r.guard.wake()
	r.nudge()
	deadline := r.cfg.Lease.Deadline()
	switch r.watch.step(Now(), deadline) {
	case actTerminate:
		r.guard.terminate(deadline)
	case actKill:
		r.killAll()
	case actNothing:
	}
	if !r.watch.ending || !r.exited {
		return false
	}
	if r.watch.killed {
		return r.killAll() == 0
	}
	return len(descendants(r.guard.group.ID, r.guard.group.Guard)) == 0
}

// killAll kills all but the guard, which must outlive what it guards.
func (r *run) killAll() int { return killAll(r.guard.group.ID, r.guard.group.Guard) }

// tellDeadline passes a deadline on that has moved. One that the guard does not
// take now it gets later.
func (r *run) tellDeadline() {
	if deadline := r.cfg.Lease.Deadline(); deadline != r.told && r.guard.say(sayDeadline, deadline) {
		r.told = deadline
	}
}

// wait returns for how long nothing has to be looked at.
func (r *run) wait() time.Duration {
	const whileDying, whileSettling = 10 * time.Millisecond, 50 * time.Millisecond
	wait := r.watch.wait(Now(), r.cfg.Lease.Deadline(), r.cfg.Tick)
	switch { // descendants that are no children yet die, or stop, without a sign
	case r.watch.ending && !r.cleared:
		return min(wait, whileDying)
	case r.cleared, Now() < r.lentUntil:
		return min(wait, whileSettling)
	}
	return wait
}

// onDraining ends the command before its time, because the agent goes away.
func (r *run) onDraining() {
	if r.watch.ending {
		return
	}
	r.watch.end(never)
	r.guard.terminate(never)
}

// onGuard takes what the guard reports about the command. open is false when the guard
// is gone.
func (r *run) onGuard(event record, open bool) {
	if !open {
		r.guard.events = nil
		r.onGuardGone()
		return
	}
	switch event.kind {
	case tellStopped:
		r.onStopped(unix.Signal(event.value))
	case tellEnding:
		r.overdue = event.value == 1
		r.result.NotStarted = r.result.NotStarted || event.more == 1
		if !r.watch.ending { // by its clock, which may have been looked at first
			r.watch.end(r.cfg.Lease.Deadline())
		}
	case tellExited:
		r.exited = true
		r.result.Status = int(event.value)
		// Only what ended by itself, within the lease, ended well.
		switch {
		case r.watch.ending:
		case isClosed(r.lost) || Now() >= r.cfg.Lease.Deadline():
			r.watch.over(Now())
		case event.more == 1:
			r.result.Death = r.deathBy(unix.Signal(r.result.Status - statusSignal))
			r.clear()
		}
	case tellStarted, tellFailed, sayDeadline, sayOpen, sayEnd, sayPass, sayClear, saySuspended, sayResumed, sayGoodbye:
	}
}

// clear ends what a command has left that was itself ended by a signal: it did not
// choose to leave that in the background, and it would work on without the lock. It has time
// to clean up, since the lock is renewed meanwhile.
func (r *run) clear() {
	const patience = 10 * time.Second
	r.cleared = true
	r.watch.ending = true
	r.watch.killAt = Now() + patience
	r.guard.say(sayClear, 0)
}

// onGuardGone kills what the guard has left: the command itself died with it.
func (r *run) onGuardGone() {
	if r.exited {
		return
	}
	r.exited = true
	r.result.Status = statusSignal + int(unix.SIGKILL)
	if !r.watch.ending {
		r.failure = ErrGuardGone
	}
	r.watch.over(Now())
}

func (r *run) onRegistered(err error) {
	r.registered = nil
	switch {
	case r.watch.ending:
		return
	case err == nil && r.guard.say(sayOpen, 0):
		r.result.NotStarted = false
		return
	case err == nil:
		err = ErrGuardGone
	}
	r.failure = fmt.Errorf("%w: %w", ErrNotRegistered, err)
	r.guard.signal(unix.SIGKILL)
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
