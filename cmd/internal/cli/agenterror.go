package cli

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"syscall"

	"github.com/treequorum/dmutex/dmutex/x/client"
	"github.com/treequorum/dmutex/transport/x/advice"
)

// agentError adds the exit status, and advice if there is any, to the error of a call to the agent.
func agentError(err error) error {
	if advice.Is(err, syscall.ECONNREFUSED) {
		err = fmt.Errorf("%w; %s, or give the address of an agent or an embedded node with --api or DMUTEX_API",
			err, howToStart(os.DirFS("/")))
	}
	status := exitUnavailable
	switch client.CodeOf(err) {
	case client.CodeBusy, client.CodeOverloaded:
		status = exitBusy
	case client.CodeBadRequest, client.CodeUnauthorized:
		status = exitUsage
	case client.CodeStoreFull:
		status = exitStoreFull
	case client.CodeNoAttemptsLeft:
		status = exitNoAttempts
	case client.CodePermissionDenied:
		status = exitDenied
	case client.CodeNotHeld:
		status = exitFailure
		if errors.Is(err, client.ErrLost) {
			status = exitLost
		}
	default:
		if errors.Is(err, client.ErrTLS) {
			status = exitUsage
		}
	}
	return &exitError{status: status, err: err}
}

// howToStart returns advice on how to start an agent, based on what is installed in the file system
// machine. It never recommends --dev, because each machine would then have its own locks, and a
// cron job would run on all of them.
func howToStart(machine fs.FS) string {
	for _, units := range []string{"etc/systemd/system", "usr/lib/systemd/system"} {
		if _, err := fs.Stat(machine, units+"/dmutex-agent.service"); err == nil {
			return `start it with "systemctl start dmutex-agent"`
		}
	}
	return `start one with "dmutex agent" (see "dmutex agent --help")`
}
