package cli

import (
	"errors"
	"fmt"
	"net"
	"os"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/treequorum/dmutex/cmd/internal/agent"
	"github.com/treequorum/dmutex/cmd/internal/supervise/runner"
	"github.com/treequorum/dmutex/transport/x/advice"
)

// The program's own exit statuses follow sysexits.h and the conventions of shells. "dmutex lock"
// also passes on the status of its command.
const (
	exitOK          = 0
	exitFailure     = 1
	exitUsage       = 64
	exitUnavailable = 69  // There is no quorum, or no agent.
	exitLost        = 70  // The lock was lost while the command ran.
	exitSteppedDown = 71  // An operator asked the holder to step down, and the command was stopped.
	exitUnhealthy   = 72  // The command failed its health checks, and was stopped.
	exitStoreFull   = 73  // The members have no room for a value or a job under a new name.
	exitBusy        = 75  // Another caller holds the lock.
	exitNoAttempts  = 76  // The attempts of a job are used up in this period.
	exitDenied      = 77  // The role or the prefix of the API token does not permit the call.
	exitOverdue     = 124 // The command exceeded --max-hold. timeout(1) uses the same status.
	exitCannotRun   = 126 // The host lacks something that running the command needs. Shells use the same status.
	exitSignal      = 128 // The number of the signal is added.
)

// exitError ends the program with a status.
type exitError struct {
	status int
	err    error        // the message to print, or nil
	death  runner.Death // the signal that the program raises instead of exiting, if possible
}

func (e *exitError) Error() string {
	if e.err == nil {
		return fmt.Sprintf("exit status %d", e.status)
	}
	return e.err.Error()
}

func (e *exitError) Unwrap() error { return e.err }

// endedBy returns the error that makes the program kill itself with sig, a signal that it has
// caught.
func endedBy(sig os.Signal) *exitError {
	s, _ := sig.(syscall.Signal)
	return &exitError{status: exitSignal + int(s), death: runner.Death{Signal: s}}
}

// usageErrorf reports invalid arguments.
func usageErrorf(format string, args ...any) error {
	return &exitError{status: exitUsage, err: fmt.Errorf(format, args...)}
}

// unavailablef reports a failure that may end once the agent or a quorum is available.
func unavailablef(format string, args ...any) error {
	return &exitError{status: exitUnavailable, err: fmt.Errorf(format, args...)}
}

// usageArgs turns the errors of check into usage errors.
func usageArgs(check cobra.PositionalArgs) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if err := check(cmd, args); err != nil {
			return usageErrorf("%w; see %s --help", err, cmd.CommandPath())
		}
		return nil
	}
}

// exitOf determines how the program ends after a command has failed.
func exitOf(err error) *exitError {
	if exit, ok := errors.AsType[*exitError](err); ok {
		return exit
	}
	// systemd gives up after exitUsage.
	if _, ok := errors.AsType[*agent.ConfigError](err); ok && !advice.IsTemporary(err) {
		return &exitError{status: exitUsage, err: err}
	}
	if _, ok := errors.AsType[*net.DNSError](err); ok { // The name may resolve at the next attempt.
		return &exitError{status: exitUnavailable, err: err}
	}
	return &exitError{status: exitFailure, err: err}
}
