package runner

import (
	"cmp"
	"context"
	"errors"
	"net"
	"os"
	"os/signal"
	"runtime"
	"syscall"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/supervise/runner/machine"
)

// ErrNotRegistered means that the command was not run because [Config.Register] failed. The error
// of Register is wrapped with it.
var ErrNotRegistered = errors.New("the command was not run, because it could not be registered with the agent")

// ErrGuardGone means that the command was killed because the guard died.
var ErrGuardGone = errors.New("the guard process of the command was killed, and so was the command")

// BackgroundAdvice says what to do about processes that a command has left behind.
const BackgroundAdvice = `if they do its work, let the script wait for each with "wait PID"; ` +
	`if they need no lock, like a shared connection of ssh, pass --leave-background or start them with "setsid"`

// MaxLocks is the number of locks under which one command can run.
const MaxLocks = 64

// These are the exit statuses that shells use.
const (
	statusCannotExecute = 126
	statusNotFound      = 127
	statusSignal        = 128 // The number of the fatal signal is added to it.
)

// Lease is the lease under which a command runs. Times are readings of leaseclock.Now.
type Lease interface {
	// Deadline returns the time until which the lock is certainly held. It never moves backward.
	Deadline() time.Duration
	// Lost returns a channel that is closed when the lease is known to have ended.
	Lost() <-chan struct{}
	// Stopping returns a channel that is closed when the command should stop although the lease is
	// still being renewed. A command that has not started by then does not start.
	Stopping() <-chan struct{}
	// Renewed returns a buffered channel that receives a value when the deadline may have moved.
	Renewed() <-chan struct{}
}

// Group identifies the command's process group and the guard. The start times, as from
// [Processes.StartTime], distinguish these processes from later ones with the same IDs.
type Group struct {
	ID          int
	LeaderStart uint64
	Guard       int
	GuardStart  uint64
}

// Config describes a command and its lease.
type Config struct {
	Path                  string   // The path of the command, as returned by Find.
	Args                  []string // The command's name and its arguments.
	Env                   []string
	Stdin, Stdout, Stderr *os.File // The command inherits these files.
	Lease                 Lease
	// Monitor opens one connection for each lock, at most MaxLocks, which the agent closes when
	// that lock is lost or the agent stops. The guard monitors the connections while the supervisor
	// is suspended together with the command. Monitor may be nil.
	Monitor func() ([]net.Conn, error)
	// Grace is the time between SIGTERM and SIGKILL if the lease is about to be lost. It is also the
	// shortest time between SIGKILL and the deadline.
	Grace time.Duration
	// StopTimeout is the time between SIGTERM and SIGKILL while the lease is healthy.
	StopTimeout time.Duration
	// StopSignal is [machine.Terms].StopSignal. It is zero, or one of [StopSignals].
	StopSignal syscall.Signal
	// IsServer makes the background work of a command end with it. That work otherwise keeps the lock
	// after a success, and has a few seconds to finish after a failure.
	IsServer bool
	// LeavesBackground makes all background processes count as daemons, so that none keeps the lock.
	LeavesBackground bool
	// Limit is the time at which the command is terminated even if the lease is healthy. Zero means
	// no limit.
	Limit time.Duration
	// Tick is the longest time between two readings of the clock, unless an alarm replaces them. Timers
	// stop while the machine sleeps, but the lease does not. It must be positive.
	Tick time.Duration
	// Register reports the command's process group to the agent. The command starts only after
	// Register has returned nil. It is called on its own goroutine.
	Register func(Group) error
	// Warn reports a missing protection, or a process that keeps the lock. It is called on its own
	// goroutine. If a protection is missing from the start, the command starts after Warn has
	// returned.
	Warn func(error)
	// WhileRunning, if not nil, is called on its own goroutine when the command starts. Its context
	// ends when the command exits or its termination begins, and Run waits for it to return. The
	// context also ends when SIGTERM, SIGINT or SIGQUIT is forwarded. If the command outlives that
	// signal by StopTimeout, WhileRunning is called again.
	WhileRunning func(context.Context)
	// NeverSuspend keeps this process and its call of WhileRunning active while the command is
	// suspended, as by Ctrl-Z. Warn reports such a suspension.
	NeverSuspend bool
	// Signals delivers the signals to forward to the command. The channel must come from [Signals].
	Signals chan os.Signal

	standby standby // The guard process that Prepare has started, if any.
	nesting nesting
}

// maxLinger is how long a process that logs the output of a failed command has to finish.
const maxLinger = 5 * time.Second

func (c *Config) terms() machine.Terms {
	linger := min(maxLinger, c.StopTimeout)
	// The next leader waits for a server's workers. On Windows, the guard takes every exit for a failure.
	if c.IsServer || runtime.GOOS == "windows" {
		linger = 0
	}
	return machine.Terms{
		Linger:      linger,
		Grace:       c.Grace,
		StopTimeout: c.StopTimeout,
		StopSignal:  c.StopSignal,
		Limit:       c.Limit,
		Deadline:    c.Lease.Deadline(),
	}
}

// Result describes how the command ended.
type Result struct {
	// Status is the exit status as a shell would report it. It is 128 plus the signal number if a
	// signal killed the command, and 126 or 127 if the command could not be executed.
	Status int
	// Cause is why the command or its descendants were terminated. Unless it is machine.NoCause, none
	// of them is still running. It is machine.Requested after Lease.Stopping or SIGABRT, provided that
	// the lease has outlasted the command.
	Cause machine.Cause
	// Aborted is true if this process has received SIGABRT, which systemd sends when the watchdog of
	// a service expires. The command receives that signal in place of SIGTERM.
	Aborted bool
	// TerminatedAt is the time, on the clock of leaseclock.Now, at which the termination of the
	// command began. It is 0 if the command was not terminated.
	TerminatedAt time.Duration
	// NotStarted is true if the command certainly never began to execute.
	NotStarted bool
	// Detached is true if the command has left processes that continue without the lock.
	Detached bool
	// CutShort is true if the command has exited by itself, and the processes that it has left were
	// terminated.
	CutShort bool
	// Interrupt is the first signal that asked this program to terminate while the command ran, or
	// nil if there was none. The command may have stopped early even if Status is 0.
	Interrupt os.Signal
	// Death describes how the caller should exit after it has released the lock.
	Death Death
}

// Death describes an exit by a signal. The difference from an exit status matters: a shell
// continues its script after a command exits with 130, but aborts it after a command dies of
// SIGINT. The zero value means a normal exit.
type Death struct {
	Signal syscall.Signal
	// Job is true if the signal came from the keyboard while the command had the terminal. The
	// other processes in the caller's group, such as a script's shell, have not received it yet.
	Job bool
}

// blockingCalls is the number of goroutines of the supervisor, and also of the guard, that can be
// in a system call at the same time: the loop, the wait for children, and one for input or output.
const blockingCalls = 3

// ReserveForLocks calls [Reserve] for a process that holds n locks, and may call [Run]. tasks is
// the number of its other activities, such as a health check. ReserveForLocks also limits the
// number of processors that the process uses.
func ReserveForLocks(n, tasks int) error {
	const (
		ownFiles     = 11 // The channels to the guard, the terminal, the alarm, and a scan of /proc.
		filesPerLock = 4  // The connections for renewals, for other calls and for Monitor, and a copy of the last.
		filesPerTask = 4  // Two sockets, and a pipe or a file.
	)
	limitProcessors()
	return Reserve(blockingCalls+n+tasks, ownFiles+n*filesPerLock+tasks*filesPerTask)
}

// limitProcessors leaves one processor. Each further one needs a thread and pages of heap, and spins after
// each event.
func limitProcessors() { runtime.GOMAXPROCS(1) }

// SurviveBrokenPipes makes a write to a closed standard stream fail instead of killing this
// process. It catches SIGPIPE rather than ignoring it, because child processes would inherit an
// ignored signal.
func SurviveBrokenPipes() { signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE) }

// noteSignal records SIGABRT, and the first request to terminate.
func (r *Result) noteSignal(sig os.Signal) {
	switch number, _ := sig.(syscall.Signal); {
	case number == syscall.SIGABRT:
		r.Aborted = true
	case machine.AsksToStop(number):
		r.Interrupt = cmp.Or(r.Interrupt, sig)
	}
}

// stopSignals stops the delivery of signals and records those that are still in the channel.
// When a service manager signals all processes at once, the command can exit before this
// program has read its own signal.
func (r *Result) stopSignals(signals chan os.Signal) {
	signal.Stop(signals)
	for len(signals) > 0 {
		r.noteSignal(<-signals)
	}
}
