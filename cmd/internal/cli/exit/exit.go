// Package exit defines the exit statuses of the dmutex program, and the errors that carry them.
package exit

import (
	"errors"
	"fmt"
	"net"
	"os"
	"syscall"

	"github.com/treequorum/dmutex/cmd/internal/agent"
	"github.com/treequorum/dmutex/cmd/internal/supervise/runner"
	"github.com/treequorum/dmutex/transport/x/advice"
)

// The program's own exit statuses follow sysexits.h and the conventions of shells. "dmutex lock"
// also passes on the status of its command, and status.Code has those of failed calls.
const (
	OK          = 0
	Failure     = 1
	Usage       = 64
	Unavailable = 69  // There is no quorum, or no agent.
	Lost        = 70  // The lock was lost while the command ran.
	SteppedDown = 71  // An operator asked the holder to step down, and the command was stopped.
	Unhealthy   = 72  // The command failed its health checks, and was stopped.
	Busy        = 75  // Another caller holds the lock.
	Denied      = 77  // The role or the prefix of the API token does not permit the call.
	Overdue     = 124 // The command exceeded --max-hold. timeout(1) uses the same status.
	CannotRun   = 126 // The host lacks something that running the command needs. Shells use the same status.
	Signal      = 128 // The number of the signal is added.
)

// Error ends the program with a status.
type Error struct {
	Status int
	Err    error        // the message to print, or nil
	Death  runner.Death // the signal that the program raises instead of exiting, if possible
}

func (e *Error) Error() string {
	if e.Err == nil {
		return fmt.Sprintf("exit status %d", e.Status)
	}
	return e.Err.Error()
}

func (e *Error) Unwrap() error { return e.Err }

// BySignal returns the error that makes the program kill itself with sig, a signal that it has
// caught.
func BySignal(sig os.Signal) *Error {
	s, _ := sig.(syscall.Signal)
	return &Error{Status: Signal + int(s), Death: runner.Death{Signal: s}}
}

// Usagef reports invalid arguments.
func Usagef(format string, args ...any) error {
	return &Error{Status: Usage, Err: fmt.Errorf(format, args...)}
}

// Unavailablef reports a failure that may end once the agent or a quorum is available.
func Unavailablef(format string, args ...any) error {
	return &Error{Status: Unavailable, Err: fmt.Errorf(format, args...)}
}

// Busyf reports a failure that may end once another caller has released a lock.
func Busyf(format string, args ...any) error {
	return &Error{Status: Busy, Err: fmt.Errorf(format, args...)}
}

// Of determines how the program ends after a command has failed.
func Of(err error) *Error {
	if known, ok := errors.AsType[*Error](err); ok {
		return known
	}
	// systemd gives up after Usage.
	if _, ok := errors.AsType[*agent.ConfigError](err); ok && !advice.IsTemporary(err) {
		return &Error{Status: Usage, Err: err}
	}
	if _, ok := errors.AsType[*net.DNSError](err); ok { // The name may resolve at the next attempt.
		return &Error{Status: Unavailable, Err: err}
	}
	return &Error{Status: Failure, Err: err}
}
