package agent

import (
	"context"
	"io"
	"net"
	"os"
	"strings"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"
	"github.com/coreos/go-systemd/v22/journal"
	"github.com/sirupsen/logrus"
)

// statusInterval is the longest time between two checks of the node's readiness.
const statusInterval = time.Second

// notifyTimeout bounds a notification. A busy systemd must not delay a restart, during which leases
// are running out.
const notifyTimeout = 50 * time.Millisecond

// notifier sends notifications to systemd; see sd_notify(3). It keeps its socket open, whereas
// [daemon.SdNotify] opens one for each message. A shortage of file descriptors therefore cannot
// starve the watchdog.
type notifier struct {
	socket net.Conn // nil if the process does not run under systemd
}

func dialSystemd(log logrus.FieldLogger) notifier {
	address := os.Getenv("NOTIFY_SOCKET")
	if address == "" {
		return notifier{}
	}
	socket, err := net.Dial("unixgram", address)
	if err != nil {
		log.WithError(err).Warn("cannot notify systemd that the agent has started")
	}
	return notifier{socket}
}

func (n notifier) close() {
	if n.socket != nil {
		_ = n.socket.Close() // Datagrams that were sent are not lost.
	}
}

// notify sends one message, and reports whether it was sent.
func (n notifier) notify(message string) bool {
	if n.socket == nil {
		return false
	}
	_ = n.socket.SetWriteDeadline(time.Now().Add(notifyTimeout)) // If this fails, so does Write.
	_, err := n.socket.Write([]byte(message))
	return err == nil
}

// report notifies systemd that the agent has started. It then keeps the status of the service
// current and feeds the watchdog, until ctx ends. It returns at once without systemd.
//
// The ready function waits for the node's event loop. If that loop hangs, the watchdog is not fed,
// and systemd restarts the agent.
func (n notifier) report(ctx context.Context, ready func() error) {
	if n.socket == nil {
		return
	}
	interval := statusInterval
	watchdog, _ := daemon.SdWatchdogEnabled(false) // An invalid value disables the watchdog.
	if watchdog > 0 {
		interval = min(interval, watchdog/2)
	}
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	for started, reported := false, ""; ctx.Err() == nil; { // Each tick repeats what could not be sent.
		started = started || n.notify(daemon.SdNotifyReady)
		status := "STATUS=ready to grant and acquire locks"
		if err := ready(); err != nil {
			status = "STATUS=not ready: " + strings.ReplaceAll(err.Error(), "\n", "; ")
		}
		if status != reported && n.notify(status) {
			reported = status
		}
		if watchdog > 0 {
			n.notify(daemon.SdNotifyWatchdog)
		}
		select {
		case <-ticker.C:
		case <-ctx.Done():
		}
	}
}

// isJournal reports whether w is connected to the systemd journal.
func isJournal(w io.Writer) bool {
	connected, _ := journal.StderrIsJournalStream()
	return connected && w == io.Writer(os.Stderr)
}
