//go:build unix

package runner

import (
	"encoding/json"
	"errors"
	"io"
	"os"
	"os/signal"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/treequorum/dmutex/transport/advice"
)

// guardFiles is the first argument of the guard process, the command's parent, encoded as JSON. The
// command's path and argv follow it. The fields are descriptors that connect the guard with the
// process that called Run.
type guardFiles struct {
	Terms   int // The guard reads its guardTerms from this pipe.
	Control int // The guard receives orders on this socket.
	Events  int // The guard sends reports to this pipe.
}

// guardTerms is what the guard learns only when the lock is held, encoded as JSON.
type guardTerms struct {
	Grace, StopTimeout, Limit, Tick, Deadline time.Duration
	// Env holds the command's variables, separated by zero bytes. JSON would alter a string that is
	// not UTF-8.
	Env []byte
}

// guard is the helper process that is the parent of the command. It terminates the command when the
// lease's deadline approaches on its own clock, or when the supervisor (the process that called
// Run) dies.
type guard struct {
	guardFiles
	guardTerms

	child     *child
	deadman   *deadman
	signals   chan os.Signal // The signals that the guard itself receives.
	relay     relay
	cleanUpAt time.Duration // When the command's leftover processes are terminated, or 0.
	schedule  schedule
	mayOpen   bool // The supervisor (the parent process) has allowed the command to execute.
	opened    bool // The child has been told to execute the command.
	suspended bool // The supervisor (the parent process) is stopped together with the command, as by Ctrl-Z.
	orphaned  bool // The supervisor (the parent process) has exited.
	exited    bool // The command itself has exited.
	over      bool // All of the command's processes have exited, so their IDs may be reused.
	dismissed bool
	unsent    []message // Messages to the parent process that are not yet sent, at most one of each kind.

	connections []int // The connections to the agent, which are watched while the job is suspended.
}

// runGuard is the main function of the guard, the command's parent. It returns when the supervisor
// (the process that called Run) orders it to exit, or when the supervisor and all processes of the
// command have exited.
func runGuard(args []string, stderr io.Writer) int {
	g := &guard{relay: newRelay(), signals: make(chan os.Signal, 16)}
	if len(args) < 3 || json.Unmarshal([]byte(args[0]), &g.guardFiles) != nil {
		return refuseDirectCall(stderr)
	}
	err := g.setUp()
	if err == nil {
		g.schedule = schedule{grace: g.Grace, stopTimeout: g.StopTimeout, limit: g.Limit}
		env := strings.FieldsFunc(string(g.Env), func(r rune) bool { return r == 0 })
		g.child, err = startChild(args[1], args[2:], env)
	}
	if err != nil {
		_ = sendMessage(g.Events, message{kind: reportFailed, text: advice.Add(err).Error()})
		return statusCannotExecute
	}
	started := message{kind: reportStarted, value: uint64(g.child.pid), extra: g.child.start}
	if g.deadman, err = newDeadman(g.child.pid); err != nil { // The guard and the supervisor still enforce the lease.
		started.text = advice.Add(err).Error()
	}
	g.report(started)
	g.flush()
	g.catchSignals() // This takes a millisecond, during which the supervisor registers the command.
	lockMemory()
	g.loop()
	return 0
}

// setUp makes this process a subreaper, starts its threads, and then waits for its terms. It fails
// if the supervisor exits without sending them.
func (g *guard) setUp() error {
	unix.CloseOnExec(g.Control)
	unix.CloseOnExec(g.Events)
	if err := errors.Join(unix.SetNonblock(g.Control, true), unix.SetNonblock(g.Events, true), becomeSubreaper()); err != nil {
		return err
	}
	limitProcessors()
	// The supervisor has checked that it can open more files than the guard needs.
	if err := Reserve(blockingCalls, 0); err != nil {
		return err
	}
	// With a different name, the guard survives "killall dmutex" and can terminate the command.
	setProcessName("dmutex-guard")
	terms := os.NewFile(uintptr(g.Terms), "terms")
	defer func() { _ = terms.Close() }()
	return json.NewDecoder(terms).Decode(&g.guardTerms)
}

// catchSignals ensures that only SIGKILL can terminate this process. It must return before the
// command executes. Signals that are already ignored, as with nohup, stay ignored.
func (g *guard) catchSignals() {
	for _, sig := range []os.Signal{
		unix.SIGHUP, unix.SIGINT, unix.SIGQUIT, unix.SIGTERM, unix.SIGUSR1, unix.SIGUSR2, unix.SIGALRM, unix.SIGPIPE,
		unix.SIGTSTP, unix.SIGTTIN, unix.SIGTTOU, unix.SIGVTALRM, unix.SIGIO, unix.SIGXCPU,
		unix.SIGCONT, unix.SIGWINCH, unix.SIGABRT,
	} {
		if !signal.Ignored(sig) {
			signal.Notify(g.signals, sig)
		}
	}
}

// loop handles orders, signals and the lease's deadline until the guard process can exit.
func (g *guard) loop() {
	readable := newReadiness(g.Control)
	defer readable.stop()
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		// Read the supervisor's messages before the clock. One of them may extend the lease's
		// deadline, and that extension is valid even if it arrives late.
		g.readOrders(readable)
		g.forwardSignals()
		done := g.poll()
		g.deadman.set(g.lastResort())
		if done {
			return
		}
		// Let the command execute only after the deadline was checked, because this process may
		// have been stopped while the lease ran out.
		if g.mayOpen && !g.opened && !g.schedule.ending {
			g.opened = true
			g.child.open()
		}
		g.flush()
		timer.Reset(g.wait())
		select {
		case <-timer.C:
		case <-readable.ready:
			readable.received()
		case sig := <-g.signals:
			g.onSignal(sig)
		case event, open := <-g.child.events:
			g.onChild(event, open)
		}
	}
}

// readOrders handles all pending messages from the supervisor, the process that called Run.
func (g *guard) readOrders(readable *readiness) {
	for !g.orphaned {
		r, passed, err := receiveMessage(g.Control)
		switch {
		case errors.Is(err, unix.EAGAIN):
			readable.arm()
			return
		case err != nil:
			g.onOrphaned()
			return
		}
		g.onOrder(r, passed)
	}
}

// setSuspended records whether the job is suspended, and which connections to the agent to watch
// meanwhile. It closes the previous connections, because an open copy would keep the agent from
// noticing the death of the process that called Run.
func (g *guard) setSuspended(suspended bool, connections []int) {
	closeAll(g.connections...)
	g.suspended = suspended
	g.connections = connections
}

func (g *guard) onOrder(r message, passed []int) {
	switch r.kind {
	case orderDeadline:
		g.Deadline = time.Duration(r.value)
	case orderOpen:
		g.mayOpen = true
	case orderTerminate:
		g.end(time.Duration(r.value), broadcastSpread)
	case orderForward:
		g.relay.forward(unix.Signal(r.value), Now())
	case orderCleanUp:
		g.cleanUpAt = Now() + broadcastSpread
	case orderSuspend:
		g.setSuspended(true, passed)
	case orderResume:
		g.setSuspended(false, nil)
		g.relay.recordDelivery(unix.SIGCONT, Now(), false) // The supervisor will forward its own SIGCONT.
		g.child.signal(unix.SIGCONT)
	case orderExit:
		g.dismissed = true
	case reportStarted, reportFailed, reportStopped, reportTerminating, reportExited, reportEmpty:
	}
}

// onOrphaned terminates the command after the process that called Run has died, because nobody
// renews the lease any more.
func (g *guard) onOrphaned() {
	g.orphaned = true
	g.setSuspended(false, nil)
	if !g.dismissed {
		g.end(min(Now()+g.schedule.grace, g.Deadline-g.schedule.grace), 0)
	}
}

// end sends SIGTERM to the command within delay, and SIGKILL no later than killAt.
func (g *guard) end(killAt, delay time.Duration) {
	if g.schedule.end(Now(), killAt) {
		g.terminate(delay)
	}
}

func (g *guard) terminate(delay time.Duration) {
	g.reportTermination()
	g.relay.terminate(Now(), delay)
	g.forwardSignals()
}

// reportTermination notifies the supervisor (the process that called Run) that the command is being
// terminated. This report must precede the report of the exit, so that the supervisor knows that
// the command did not exit by itself.
func (g *guard) reportTermination() {
	r := message{kind: reportTerminating}
	if g.schedule.overdue {
		r.value = 1
	}
	if !g.opened {
		r.extra = 1
	}
	g.report(r)
	g.flush()
}

// poll reads the clock and terminates or kills the command if that is due. It reports whether the
// guard should exit. After the command and the deadline have both ended, the guard exits even if
// its parent, the supervisor, is alive. Otherwise a stopped supervisor would block the lock,
// because the agent keeps the lease while the guard runs.
func (g *guard) poll() bool {
	switch {
	case g.dismissed, g.over && g.orphaned:
		return true
	case g.over:
		return Now() >= g.Deadline && len(g.unsent) == 0
	case g.paused():
		g.pollSuspended()
		return false
	}
	switch g.schedule.step(Now(), g.Deadline) {
	case actTerminate:
		g.terminate(0)
	case actKill:
		g.reportTermination()
		killAll(g.child.pid, 0)
	case actNothing:
		if g.schedule.killed {
			killAll(g.child.pid, 0) // Kill the processes that were forked meanwhile.
		}
	}
	g.over = g.schedule.ending && g.child.events == nil
	return g.over && g.orphaned
}

// lastResort returns when the kernel must kill the command unless the guard has run again. It
// returns zero if no process is left that the lease must limit.
func (g *guard) lastResort() time.Duration {
	const whileSuspended = 2 * time.Second
	at := g.Deadline - g.schedule.grace/2
	switch {
	case !g.mayOpen, g.dismissed, g.over, g.schedule.killed, g.exited && !g.schedule.ending:
		return 0
	case g.paused(): // A stopped command may outlast the deadline, for as long as the guard watches it.
		return max(at, Now()+whileSuspended)
	}
	return at
}

// paused reports whether the command is suspended and not being terminated.
func (g *guard) paused() bool { return g.suspended && !g.schedule.ending }

// pollSuspended watches a job that is suspended, as by Ctrl-Z. A stopped command is not terminated
// at the deadline, because the supervisor (the process that called Run) checks the lease before it
// continues the command. If any of the command's processes may be running, all are killed.
//
// The guard wakes the supervisor when Config.Limit is reached. It also wakes the supervisor when
// the agent closes a connection. The agent may be restarting, so that the supervisor must contact
// its successor, or it may be draining. Or the lease was forced, and a single SIGCONT would run the
// command without the lock.
func (g *guard) pollSuspended() {
	limitReached := g.schedule.limit != 0 && Now() >= g.schedule.limit
	if limitReached || g.stoppedWithClosedConnection(os.Getppid()) {
		wake(os.Getppid())
	}
	if Now() < g.Deadline-g.schedule.grace {
		return
	}
	processes, complete := descendants(g.child.pid, 0)
	if !complete || slices.ContainsFunc(processes, func(s procStat) bool { return s.state != 'T' && s.state != 't' }) {
		g.schedule.killNow(Now()) // The next poll kills the command.
	}
}

// stoppedWithClosedConnection reports whether the supervisor is stopped although the agent has
// closed one of the supervisor's current connections.
//
// The order of the checks matters. The supervisor sends its connections before it stops. If no
// message is pending after the stop, g.connections is therefore current. A wake-up for a replaced
// connection would look like the user's request to continue the job.
func (g *guard) stoppedWithClosedConnection(supervisor int) bool {
	return isStopped(supervisor) && !hasEvent(g.Control, unix.POLLIN) && peerClosed(g.connections)
}

// wait returns the time until the next poll.
func (g *guard) wait() time.Duration {
	const whileDying, whileSuspended = 10 * time.Millisecond, 250 * time.Millisecond
	switch {
	case g.over:
		return g.Tick
	case g.paused():
		return min(g.Tick, whileSuspended)
	}
	wait := g.schedule.wait(Now(), g.Deadline, g.Tick)
	if g.schedule.killed { // Nothing announces a process that was forked just before its parent died.
		wait = min(wait, whileDying)
	}
	if g.cleanUpAt != 0 {
		wait = min(wait, g.cleanUpAt-Now())
	}
	return g.relay.wait(Now(), wait)
}

func (g *guard) onChild(r message, open bool) {
	if !open {
		g.child.events = nil
		g.report(message{kind: reportEmpty})
		return
	}
	// The command of a suspended job can run and stop again, as a nested "dmutex lock" does when its
	// agent restarts. The supervisor would read that report only after it had continued the command.
	if r.kind == reportStopped && g.paused() {
		return
	}
	g.exited = r.kind == reportExited
	g.report(r)
}

// report queues a message to the supervisor (the parent process), unless one of the same kind is
// still queued. Nothing is lost: two pending reports that the command has stopped would suspend the
// supervisor only once.
func (g *guard) report(r message) {
	for _, u := range g.unsent {
		if u.kind == r.kind {
			return
		}
	}
	g.unsent = append(g.unsent, r)
}

func (g *guard) flush() {
	for len(g.unsent) > 0 {
		if errors.Is(sendMessage(g.Events, g.unsent[0]), unix.EAGAIN) {
			return
		}
		g.unsent = g.unsent[1:] // The report was sent, or the supervisor has exited.
	}
}

// readiness signals when a descriptor is readable, without reading from it.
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

// arm requests one value on the channel ready when the descriptor is readable, unless a request is
// already pending.
func (r *readiness) arm() {
	if !r.waiting {
		r.waiting = true
		r.next <- struct{}{}
	}
}

// received must be called for each value that is received from ready.
func (r *readiness) received() { r.waiting = false }

func (r *readiness) stop() { close(r.next) }
