package agent

import (
	"context"
	"io"
	"net"
	"os"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"
	"github.com/coreos/go-systemd/v22/journal"
	"github.com/sirupsen/logrus"

	"github.com/treequorum/dmutex/cmd/internal/console"
	"github.com/treequorum/dmutex/cmd/internal/supervise/systemd"
	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
	"github.com/treequorum/dmutex/dmutex/x/problem"
)

// statusInterval is the longest time between two checks of the node's readiness.
const statusInterval = time.Second

// notifyTimeout bounds a notification. A busy systemd must not delay a restart, during which leases
// are running out.
const notifyTimeout = 50 * time.Millisecond

func dialSystemd(log logrus.FieldLogger) systemd.Notifier {
	n, err := systemd.Dial(notifyTimeout)
	if err != nil {
		problem.Log(log.WithError(err), problem.Setup, "cannot notify systemd that the agent has started")
	}
	return n
}

// keepingHost is a Host whose ports stay open while systemd restarts the agent.
type keepingHost struct {
	Host

	ports *systemd.Ports
}

func (h keepingHost) Listen(network, address string) (net.Listener, error) {
	return h.ports.Keep(h.Host.Listen)(network, address)
}

func (h keepingHost) Start(cfg dmutex.Config) (*dmutex.Node, error) {
	proxy.KeepPort(&cfg, h.ports.Keep)
	return h.Host.Start(cfg)
}

// keepPorts lets systemd keep the ports that the agent opens from now on. Only the main process of a
// service can get them back.
func (a *agent) keepPorts(manager systemd.Notifier) {
	if manager.Connected() && systemd.IsMainProcess() {
		a.ports = systemd.InheritPorts(manager)
		a.config.options.Host = keepingHost{Host: a.config.options.Host, ports: a.ports}
	}
}

// reportTo notifies systemd that the agent has started. It then keeps the status of the service
// current and feeds the watchdog, until ctx ends. It returns at once without systemd.
//
// The ready function waits for the node's event loop. If that loop hangs, the watchdog is not fed,
// and systemd restarts the agent.
func reportTo(ctx context.Context, n systemd.Notifier, ready func() error) {
	if !n.Connected() {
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
		started = started || n.Notify(daemon.SdNotifyReady)
		status := "STATUS=ready to grant and acquire locks"
		if err := ready(); err != nil {
			status = "STATUS=not ready: " + console.Escape(err.Error())
		}
		if status != reported && n.Notify(status) {
			reported = status
		}
		if watchdog > 0 {
			n.Notify(daemon.SdNotifyWatchdog)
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
