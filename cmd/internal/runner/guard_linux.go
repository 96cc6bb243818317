package runner

import (
	"encoding/json"
	"errors"
	"io"
	"os"
	"os/signal"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// orders are the first argument of a guard, in JSON. The command's path and its argv follow.
type orders struct {
	Control, Events              int // pipes from the program that started the guard, and to it
	Grace, Limit, Tick, Deadline time.Duration
}

// guard is the parent of the command. It ends the command by its own clock, and
// when the program that started it is gone.
type guard struct {
	orders

	child     *child
	signals   chan os.Signal // what this process gets itself
	relay     relay
	clearAt   time.Duration // when what the command left is asked to end; 0: it is not
	watch     watch
	mayOpen   bool
	opened    bool
	suspended bool // the program that is guarded from was stopped together with the command
	orphaned  bool // that program is gone
	exited    bool // the command itself is over
	over      bool // and so is all that it started: its numbers may be given to others
	goodbye   bool
	unsent    []record // at most one of each kind

	connection []int // that program's to the agent, while it is suspended
}

// runGuard runs the command named by args as its parent, until the caller says
// goodbye, or is gone and nothing of the command runs any more. It returns an exit
// status, which nobody needs.
func runGuard(args []string, stderr io.Writer) int {
	g := &guard{relay: newRelay(), signals: make(chan os.Signal, 16)}
	if len(args) < 3 || json.Unmarshal([]byte(args[0]), &g.orders) != nil {
		return refuseStranger(stderr)
	}
	g.watch = watch{grace: g.Grace, limit: g.Limit}
	err := g.settle()
	if err == nil {
		g.child, err = startChild(args[1], args[2:])
	}
	if err != nil {
		var errno syscall.Errno
		if !errors.As(err, &errno) {
			errno = unix.EIO
		}
		_ = sendRecord(g.Events, record{kind: tellFailed, value: uint64(errno)})
		return statusCannotExecute
	}
	g.tell(record{kind: tellStarted, value: uint64(g.child.pid), more: g.child.start})
	g.loop()
	return 0
}

// settle makes this process one that nothing but KILL ends, and the parent of
// every orphan below it.
func (g *guard) settle() error {
	unix.CloseOnExec(g.Control)
	unix.CloseOnExec(g.Events)
	if err := errors.Join(unix.SetNonblock(g.Control, true), unix.SetNonblock(g.Events, true), becomeSubreaper()); err != nil {
		return err
	}
	// Caught, not ignored: what is ignored stays so in the command. Those that the caller
	// ignores (nohup) are left alone for the same reason.
	for _, sig := range []os.Signal{
		unix.SIGHUP, unix.SIGINT, unix.SIGQUIT, unix.SIGTERM, unix.SIGUSR1, unix.SIGUSR2, unix.SIGALRM, unix.SIGPIPE,
		unix.SIGTSTP, unix.SIGTTIN, unix.SIGTTOU, unix.SIGVTALRM, unix.SIGIO, unix.SIGPWR, unix.SIGXCPU,
		unix.SIGCONT, unix.SIGWINCH,
	} {
		if !signal.Ignored(sig) {
			signal.Notify(g.signals, sig)
		}
	}
	// So that "killall dmutex" leaves it time to end the command.
	_ = os.WriteFile("/proc/self/comm", []byte("dmutex-guard"), 0)
	return nil
}

// loop returns when there is nothing left to guard.
func (g *guard) loop() {
	readable := newReadiness(g.Control)
	defer readable.stop()
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		// What was said is read before the clock: a deadline that comes late is true
		// all the same.
		g.hear(readable)
		g.passSignals()
		if g.look() {
			return
		}
		// The gate opens only after the clock was checked, because the guard may have been stopped.
		if g.mayOpen && !g.opened && !g.watch.ending {
			g.opened = true
			g.child.open()
		}
		g.flush()
		timer.Reset(g.wait())
		select {
		case <-timer.C:
		case <-readable.ready:
			readable.told()
		case sig := <-g.signals:
			g.onSignal(sig)
		case event, open := <-g.child.events:
			g.onChild(event, open)
		}
	}
}

// hear reads all that the caller has said.
func (g *guard) hear(readable *readiness) {
	for !g.orphaned {
		r, passed, err := receiveRecord(g.Control)
		switch {
		case errors.Is(err, unix.EAGAIN):
			readable.again()
			return
		case err != nil:
			g.onOrphaned()
			return
		}
		g.onRecord(r, passed)
	}
}

// setSuspended lets go of the former connection: the agent must see it end when its caller dies.
func (g *guard) setSuspended(suspended bool, connection []int) {
	closeAll(g.connection...)
	g.suspended, g.connection = suspended, connection
}

func (g *guard) onRecord(r record, passed []int) {
	switch r.kind {
	case sayDeadline:
		g.Deadline = time.Duration(r.value)
	case sayOpen:
		g.mayOpen = true
	case sayEnd:
		g.end(time.Duration(r.value)-g.watch.grace, spread)
	case sayPass:
		g.relay.pass(unix.Signal(r.value), Now())
	case sayClear:
		g.clearAt = Now() + spread
	case saySuspended:
		g.setSuspended(true, passed)
	case sayResumed:
		g.setSuspended(false, nil)
		g.relay.witness(unix.SIGCONT, Now(), false) // the caller has got one, too
		g.child.signal(unix.SIGCONT)
	case sayGoodbye:
		g.goodbye = true
	case tellStarted, tellFailed, tellStopped, tellEnding, tellExited:
	}
}

// onOrphaned ends the command: nobody is left who could use its result, or could
// be told that the lock is lost.
func (g *guard) onOrphaned() {
	g.orphaned = true
	g.setSuspended(false, nil)
	if !g.goodbye {
		g.end(min(Now()+g.watch.grace, g.Deadline-g.watch.grace), 0)
	}
}

// end asks the command to end within delay, with KILL at killAt or before.
func (g *guard) end(killAt, delay time.Duration) {
	if g.watch.ending {
		g.watch.killAt = min(g.watch.killAt, killAt)
		return
	}
	g.watch.ending, g.watch.killAt = true, killAt
	g.terminate(delay)
}

func (g *guard) terminate(delay time.Duration) {
	g.tellEnd()
	g.relay.end(Now(), delay)
	g.passSignals()
}

// tellEnd says that the command is being ended, and why, before its status can be known.
func (g *guard) tellEnd() {
	r := record{kind: tellEnding}
	if g.watch.overdue {
		r.value = 1
	}
	if !g.opened {
		r.more = 1
	}
	g.tell(r)
	g.flush()
}

// look reads the clock, ends what has to end, and reports whether there is nothing
// left to guard. After the deadline that holds also while the program is there: it may
// be stopped, and the agent, which sees that guard and command are gone, need not keep
// the lock for it.
func (g *guard) look() bool {
	switch {
	case g.goodbye, g.over:
		return g.goodbye || g.orphaned || Now() >= g.Deadline && len(g.unsent) == 0
	case g.paused():
		g.lookSuspended()
		return false
	}
	switch g.watch.step(Now(), g.Deadline) {
	case actTerminate:
		g.terminate(0)
	case actKill:
		g.tellEnd()
		killAll(g.child.pid, 0)
	case actNothing:
		if g.watch.killed {
			killAll(g.child.pid, 0) // those that were forked meanwhile
		}
	}
	g.over = g.watch.ending && g.exited && !reap()
	return g.over && g.orphaned
}

// paused reports whether the command is suspended: whoever continues it comes first.
func (g *guard) paused() bool { return g.suspended && !g.watch.ending }

// lookSuspended lets a command that is stopped be: whoever continues it asks the clock
// first. At the limit the guard does: the program hears whether the lock is still held, and
// then the command ends as any other. What runs on nevertheless must not do so under a lock
// that is lost. The program is also woken when its connection ends. Either the agent restarts, and
// the hold must be claimed; or it was ended by force, and one signal would set the command going
// under somebody else's lock.
func (g *guard) lookSuspended() {
	if g.watch.limit != 0 && Now() >= g.watch.limit || hasEnded(g.connection) {
		wake(os.Getppid())
	}
	if Now() < g.Deadline-g.watch.grace {
		return
	}
	for _, s := range descendants(g.child.pid, 0) {
		if s.state != 'T' && s.state != 't' {
			g.watch.over(Now())
			return // the next look kills
		}
	}
}

// wait returns for how long nothing has to be looked at.
func (g *guard) wait() time.Duration {
	const whileDying, whileSuspended = 10 * time.Millisecond, 250 * time.Millisecond
	switch {
	case g.over:
		return g.Tick
	case g.paused():
		return min(g.Tick, whileSuspended)
	}
	wait := g.watch.wait(Now(), g.Deadline, g.Tick)
	if g.watch.ending {
		wait = min(wait, whileDying)
	}
	if g.clearAt != 0 {
		wait = min(wait, g.clearAt-Now())
	}
	return g.relay.wait(Now(), wait)
}

func (g *guard) onChild(r record, open bool) {
	if !open {
		g.child.events = nil
		return
	}
	g.exited = r.kind == tellExited
	g.tell(r)
}

// tell leaves a stop out that the caller has not been told twice: it would stop
// only once.
func (g *guard) tell(r record) {
	for _, u := range g.unsent {
		if u.kind == r.kind {
			return
		}
	}
	g.unsent = append(g.unsent, r)
}

func (g *guard) flush() {
	for len(g.unsent) > 0 {
		if errors.Is(sendRecord(g.Events, g.unsent[0]), unix.EAGAIN) {
			return
		}
		g.unsent = g.unsent[1:] // sent, or nobody will ever read it
	}
}

// readiness tells when a descriptor can be read, without reading from it.
type readiness struct {
	ready   chan struct{}
	next    chan struct{}
	waiting bool
}

func newReadiness(fd int) *readiness {
	r := &readiness{ready: make(chan struct{}, 1), next: make(chan struct{}, 1)}
	go func() {
		for range r.next {
			for {
				_, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, -1)
				if !errors.Is(err, unix.EINTR) {
					break
				}
			}
			r.ready <- struct{}{}
		}
	}()
	return r
}

// again asks to hear of the next time, unless that is asked already.
func (r *readiness) again() {
	if !r.waiting {
		r.waiting = true
		r.next <- struct{}{}
	}
}

// told must be called for each value of ready.
func (r *readiness) told() { r.waiting = false }

func (r *readiness) stop() { close(r.next) }
