package machine

import (
	"cmp"
	"math"
	"syscall"
	"time"
)

const (
	// Never is the time of something that is not scheduled.
	Never = time.Duration(math.MaxInt64)
	// Spread is the longest time between the first and the last delivery of a signal that is sent
	// to many processes, even on a busy machine.
	Spread = 200 * time.Millisecond
	// killInterval is the time between two attempts to kill. Nothing announces a process that was
	// forked during an attempt.
	killInterval = 10 * time.Millisecond
)

// Terms say how one command is supervised. Points in time are readings of the lease's clock.
type Terms struct {
	// Grace is the time between SIGTERM and SIGKILL if the lease is about to be lost. It is also
	// the shortest time between SIGKILL and the deadline.
	Grace time.Duration
	// StopTimeout is the time between SIGTERM and SIGKILL while the lease is healthy.
	StopTimeout time.Duration
	// Linger is the time between the failure of the command and SIGTERM to its other processes, which may
	// still be writing its log. Any other reason to terminate them ends that time.
	Linger time.Duration
	// StopSignal takes the place of SIGTERM, and goes to the command alone. Its other processes
	// receive SIGTERM when it exits, or one grace period before SIGKILL. Zero means no such signal.
	StopSignal syscall.Signal
	// Limit is when the command is terminated even if the lease is healthy. Zero means no limit.
	Limit time.Duration
	// Deadline is the time until which the lock is certainly held.
	Deadline time.Duration
}

// killTime returns the latest time at which the processes of a running command are killed.
func (t *Terms) killTime() time.Duration { return t.Deadline - t.Grace }

// TerminationTime returns when the deadline terminates a running command.
func (t *Terms) TerminationTime() time.Duration { return t.killTime() - t.Grace }

// State is a stage in the life of a command. A state is left only for a later one, except that a
// suspended command can run again.
type State uint8

// These are the states. The package documentation lists their transitions.
const (
	Waiting     State = iota // The command's process exists, but has not executed the command.
	Running                  // The command runs.
	Suspended                // The command and the supervisor are stopped, as by Ctrl-Z.
	Exited                   // The command has succeeded. Its descendants may remain.
	Terminating              // The processes receive SIGTERM, and have a limited time to exit.
	Killing                  // The processes receive SIGKILL until none is left.
	Detached                 // The descendants of an exited command continue without the lock.
	Done                     // All processes have exited.
)

// Cause is the first reason for which processes were terminated or killed.
type Cause uint8

// These are the causes.
const (
	NoCause    Cause = iota // Nothing was terminated.
	Leftovers               // The command has failed, or a signal has asked it to stop. Its descendants end too.
	Requested               // The event Stop or SIGABRT has asked for it.
	Overdue                 // Terms.Limit was reached.
	LeaseEnded              // The lease was lost, or its deadline was close.
	Refused                 // The command could not be registered with the agent.
	PeerDied                // The supervisor or the guard has died.
)

// Ending says how the command's own process has ended.
type Ending uint8

// These are the endings.
const (
	NotEnded Ending = iota
	ByItself
	BySignal
)

// Status is what a state machine knows about the command.
type Status struct {
	State   State
	Cause   Cause
	Started bool // The command may have begun to execute.
	Ending  Ending
	Code    uint32 // The exit status as a shell would report it, unless Ending is NotEnded.
	// CutShort reports that the command has ended by itself, and that its descendants were then terminated.
	CutShort bool
}

// move changes the state, provided that it is from.
func (s *Status) move(from, to State) {
	if s.State == from {
		s.State = to
	}
}

// end advances to Terminating or Killing, unless that state has been reached. It keeps the first
// cause.
func (s *Status) end(state State, cause Cause) {
	if s.State >= state {
		return
	}
	s.State = state
	s.Cause = cmp.Or(s.Cause, cause)
}
