package agent

import (
	"context"
	"io"
	"os"
	"strings"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"
	"github.com/coreos/go-systemd/v22/journal"
	"github.com/sirupsen/logrus"
)

// statusInterval is the longest time between two checks of the node's readiness.
const statusInterval = time.Second

// reportToSystemd notifies systemd that the agent has started. It then keeps the status of the
// service current and feeds the watchdog, until ctx ends. It returns at once if the process does not
// run under systemd. See sd_notify(3).
//
// The ready function waits for the node's event loop. If that loop hangs, the watchdog is not fed,
// and systemd restarts the agent.
func reportToSystemd(ctx context.Context, ready func() error, log logrus.FieldLogger) {
	if sent, err := daemon.SdNotify(false, daemon.SdNotifyReady); !sent {
		if err != nil {
			log.WithError(err).Warn("cannot notify systemd that the agent has started")
		}
		return
	}
	interval := statusInterval
	watchdog, _ := daemon.SdWatchdogEnabled(false) // An invalid value disables the watchdog.
	if watchdog > 0 {
		interval = min(interval, watchdog/2)
	}
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	for reported := ""; ctx.Err() == nil; {
		status := "STATUS=ready to grant and acquire locks"
		if err := ready(); err != nil {
			status = "STATUS=not ready: " + strings.ReplaceAll(err.Error(), "\n", "; ")
		}
		if status != reported {
			if sent, _ := daemon.SdNotify(false, status); sent {
				reported = status
			}
		}
		if watchdog > 0 {
			_, _ = daemon.SdNotify(false, daemon.SdNotifyWatchdog) // The next tick tries again.
		}
		select {
		case <-ticker.C:
		case <-ctx.Done():
		}
	}
}

// reportStopping notifies systemd that the agent is stopping. It waits only briefly, because a busy
// systemd must not delay a restart, during which nobody renews the leases.
func reportStopping() {
	const timeout = 50 * time.Millisecond
	done := make(chan struct{})
	go func() {
		defer close(done)
		_, _ = daemon.SdNotify(false, daemon.SdNotifyStopping) // systemd also notices the exit.
	}()
	select {
	case <-done:
	case <-time.After(timeout):
	}
}

// isJournal reports whether w is connected to the systemd journal.
func isJournal(w io.Writer) bool {
	connected, _ := journal.StderrIsJournalStream()
	return connected && w == io.Writer(os.Stderr)
}
