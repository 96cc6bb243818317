package agent

import (
	"fmt"

	"github.com/treequorum/dmutex/cmd/internal/runner"
)

// Reserve calls [runner.Reserve] for a process that is about to call [Run].
func Reserve() error {
	const (
		blocking = 12 // The writers of the state directory and the log, and calls that are briefly delayed.
		files    = 16 // The listeners, the state directory, and the first connections.
	)
	if err := runner.Reserve(blocking, files); err != nil {
		return fmt.Errorf("cannot start: %w", err)
	}
	return nil
}

// hostWarnings describes the protections that this machine does not let an agent provide.
func hostWarnings() []string {
	if err := (runner.Processes{}).Check(); err != nil {
		return []string{"this agent may release a lock while the command of a stopped or killed caller still runs, because " + err.Error()}
	}
	return nil
}
