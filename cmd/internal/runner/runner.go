package runner

import (
	"cmp"
	"errors"
	"net"
	"os"
	"os/signal"
	"syscall"
	"time"
)

// ErrNotRegistered says that the command was not run, because its group could
// not be announced. The announcement's own error is wrapped beside it.
var ErrNotRegistered = errors.New("the agent did not take note of the command, so it was not run")

// ErrGuardGone says that the command was killed because the process that guarded
// it is gone.
var ErrGuardGone = errors.New("the guard process of the command was killed, and so was the command")

// Exit statuses that a shell gives for a command that never ran.
const (
	statusCannotExecute = 126
	statusNotFound      = 127
	statusSignal        = 128 // plus the number of the signal that ended it
)

// Lease is the lock that the command runs under. Moments are readings of [Now].
type Lease interface {
	// Deadline is the last moment at which the lock is held for certain, as far
	// as is known now. It only moves up.
	Deadline() time.Duration
	// Lost is closed when the lock is known to be over.
	Lost() <-chan struct{}
	// Closing is closed when the holder is asked to end now, while it still has
	// until Deadline.
	Draining() <-chan struct{}
	// Held gets a value when Deadline has moved up, and keeps it until Run reads it.
	Renewed() <-chan struct{}
}

// Group names the process group of the command and the process that guards it.
// The start times of the group's leader and of the guard (field 22 of
// /proc/PID/stat) tell them from later processes with the same numbers.
type Group struct {
	ID          int
	LeaderStart uint64
	Guard       int
	GuardStart  uint64
}

// Config says what to run and under which lease.
type Config struct {
	Path                  string   // of the command, from [Find]
	Args                  []string // the command as it was called, and its arguments
	Env                   []string
	Stdin, Stdout, Stderr *os.File // passed to the command untouched
	Lease                 Lease
	// Monitor opens a connection that the agent closes when the lease ends or the agent stops. The
	// guard polls it while this process is suspended together with the command. It may be nil.
	Monitor func() (net.Conn, error)
	// Grace (G): TERM at the deadline - 2G, KILL at the deadline - G.
	Grace time.Duration
	// Limit is when the command has run for long enough, whatever the lease: TERM then, and
	// KILL after G. 0: never.
	Limit time.Duration
	// Tick bounds the time between two looks at the clock: timers stand still
	// while the machine sleeps, the lease does not.
	Tick time.Duration
	// Announce tells the agent of the group; the command starts once it returns
	// nil. It is called on a goroutine of its own.
	Register func(Group) error
	// Signals are what this process got and the command is to get. The channel
	// must come from [Signals].
	Signals chan os.Signal
}

// Result says how the command ended.
type Result struct {
	// Status is the exit status as a shell would give it: 128 plus the signal for
	// a command that was killed by one, 126 and 127 for one that cannot be run.
	Status int
	// Lost says that the lease ended, or had to be given up, before the command
	// did. Nothing of the command runs any more.
	Lost bool
	// NotStarted is true if the command certainly never began to execute.
	NotStarted bool
	// Overdue says that the command was ended because of Config.Limit. Nothing of it runs any
	// more.
	Overdue bool
	// Interrupt is the first signal that asked this program to terminate while the command ran, or
	// nil if there was none. The command may have stopped early even if Status is 0.
	Interrupt os.Signal
	// Death says that this program is to end as the command did, once the lock is
	// released.
	Death Death
}

// Death is an end by a signal. Shells go on with a script after a command that exits
// with 130, and end it after one that died of SIGINT. The zero value is no death.
type Death struct {
	Signal syscall.Signal
	// Job says that the signal came from a key while the command had the terminal: all
	// others of this process's group, such as the shell of a script, are to get it now.
	Job bool
}

// SurviveBrokenPipes lets a write to a standard stream that nobody reads fail,
// instead of ending this process. Programs that it starts are ended as usual: what
// is caught, and not ignored, is not inherited.
func SurviveBrokenPipes() { signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE) }

// noteSignal records sig as the Interrupt if it is the first request to terminate.
func (r *Result) noteSignal(sig os.Signal) {
	switch sig {
	case syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP, syscall.SIGQUIT:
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
