package machine

import (
	"slices"
	"syscall"
	"time"
)

// EventKind is the kind of an input.
type EventKind uint8

// The supervisor receives these events from its process, and passes them to the guard as orders.
// It creates Renew and Detach itself.
const (
	Start   EventKind = iota + 1 // The agent has registered the command.
	Signal                       // The supervisor's process has received Event.Signal.
	Hangup                       // The supervisor has received SIGHUP because its terminal has closed.
	Stop                         // The command should stop, although the lease is healthy.
	Kill                         // All processes must end now, because of Event.Status.Cause.
	Suspend                      // The command has stopped, and the supervisor stops too.
	Resume                       // The supervisor runs again, and so should the command.
	Renew                        // The lease's deadline has moved to Event.Deadline.
	Detach                       // The daemons of the exited command may continue.
)

// The guard observes these events itself.
const (
	Broadcast   EventKind = iota + 21 // The guard or the command's group has received Event.Signal.
	Exit                              // The command has exited, as Event.Status describes.
	Awake                             // A process of the suspended command is not stopped.
	AgentClosed                       // The agent has closed a connection of the suspended job.
)

// The supervisor observes these events itself. The guard also observes the last two.
const (
	Report    EventKind = iota + 41 // The guard has reached Event.Status.
	InUse                           // A nested command or background work still uses the lease.
	PeerPause                       // The guard's process is stopped.
	PeerExit                        // The process of the other state machine has exited.
	Empty                           // All processes of the command have exited.
)

// Event is an input of a state machine. Each kind names the fields that it uses.
type Event struct {
	Kind     EventKind
	Signal   syscall.Signal
	Deadline time.Duration
	Status   Status
}

// ActionKind is the kind of an output.
type ActionKind uint8

// These are the actions. The supervisor uses only the last four.
const (
	Arm           ActionKind = iota + 1 // Set the dead man's switch to Action.At.
	Execute                             // Let the waiting process execute the command.
	Continue                            // Send SIGCONT to the command's group.
	Forward                             // Send Action.Event.Signal to the command or its group.
	Terminate                           // Send the stop signal at once, unless it was delivered recently.
	TerminateRest                       // Send SIGTERM to each other process that has had none recently.
	KillAll                             // Send SIGKILL to all processes of the command.
	Send                                // Pass Action.Event to the other state machine.
	WakePeer                            // Continue the peer's process if it is stopped.
	// Finish is the last action. The guard disarms the dead man's switch and exits. The supervisor
	// releases the lock.
	Finish
)

// Action is an output of a state machine. Each kind names the fields that it uses.
type Action struct {
	Kind  ActionKind
	Event Event
	At    time.Duration
	Alone bool // The signal goes to the command, and not to its group.
}

// AsksToStop reports whether a signal is a request to stop the command.
func AsksToStop(sig syscall.Signal) bool {
	switch sig {
	case syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP, syscall.SIGQUIT, syscall.SIGABRT:
		return true
	default:
		return false
	}
}

// IsReload reports whether a signal asks a server to reload. Only a command with a stop signal
// counts as a server. A server that has not started ignores a reload, because it has yet to read
// its configuration.
func IsReload(sig, stopSignal syscall.Signal) bool {
	return stopSignal != 0 && sig != stopSignal && isForCommand(sig)
}

func contains(events []Event, kind EventKind) bool {
	return slices.ContainsFunc(events, func(e Event) bool { return e.Kind == kind })
}
