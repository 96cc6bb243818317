package agent

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"syscall"

	"github.com/sirupsen/logrus"

	"github.com/treequorum/dmutex/dmutex/x/logging"
	"github.com/treequorum/dmutex/dmutex/x/problem"
	"github.com/treequorum/dmutex/transport/x/advice"
)

const (
	monitoringFlag    = "monitoring"
	monitoringExample = "0.0.0.0:7990"
)

// monitoringAddr returns the setting "monitoring" with an IP address as its host, or an empty
// string if monitoring is off. It rejects host names, because a restart must not wait for a name
// server.
func (c *config) monitoringAddr() (string, error) {
	if c.monitoring == "" {
		return "", nil
	}
	addr := c.monitoring
	switch host, port, _ := strings.Cut(addr, ":"); host {
	case "":
		addr = "0.0.0.0:" + port
	case "localhost":
		addr = "127.0.0.1:" + port
	}
	var err error
	if _, invalid := netip.ParseAddrPort(addr); invalid != nil {
		err = fmt.Errorf("--%s %q: write one IP address and a port, like %s",
			monitoringFlag, c.monitoring, monitoringExample)
	} else if overlaps(addr, c.endpoints.Port) && !strings.HasSuffix(addr, ":0") {
		err = fmt.Errorf("--%s %s has the port of the API: choose another port, as in %s",
			monitoringFlag, c.monitoring, monitoringExample)
	}
	return addr, c.withSources(err, monitoringFlag)
}

// overlaps reports whether listeners on two addresses would exclude each other.
func overlaps(a, b string) bool { return includesAddress(a, b) || includesAddress(b, a) }

// monitoringWarnings reports a monitoring address on which an agent could not listen. If the agent
// is running, it may be using the address itself.
func (c *config) monitoringWarnings(running bool) []string {
	addr, err := c.monitoringAddr()
	if addr == "" || err != nil {
		return nil
	}
	listener, err := listenMonitoring(c.options.Host, addr)
	switch {
	case err == nil:
		_ = listener.Close()
		return nil
	case running && advice.Is(err, syscall.EADDRINUSE):
		return nil
	}
	return []string{"the agent would run without monitoring, because it " + err.Error()}
}

func listenMonitoring(host Host, addr string) (net.Listener, error) {
	listener, err := host.Listen("tcp", addr)
	var remedy string
	switch {
	case err == nil:
		return listener, nil
	case advice.Is(err, syscall.EADDRINUSE):
		remedy = "; stop the process that uses the port, or choose another port"
	case advice.Is(err, syscall.EADDRNOTAVAIL):
		remedy = "; use an address of this host, or " + monitoringExample
	}
	return nil, fmt.Errorf("cannot listen on the monitoring address: %w%s", advice.Add(err), remedy)
}

// monitoringListener keeps the listener for monitoring on the configured address. Locks do not
// depend on that listener, so its failures are only warnings. It is not safe for concurrent use.
type monitoringListener struct {
	host     Host
	serve    func(net.Listener) error
	log      logrus.FieldLogger
	problems problem.Reporter

	addr  string // the address of the open listener, or empty
	close func() // closes the open listener, or is nil
}

// moveTo listens on addr until ctx ends, or stops listening if addr is empty. If addr cannot be
// used, the listener returns to its previous address.
func (m *monitoringListener) moveTo(ctx context.Context, addr string) {
	previous := m.addr
	if previous != "" && previous != addr {
		m.close() // The new address may have the same port.
		m.addr = ""
		m.log.WithField(logging.AddrKey, previous).Info("stopped serving metrics and health checks")
	}
	if addr == m.addr || m.open(ctx, addr) {
		m.problems.Resolve(problem.MonitoringFailed)
	} else if previous != "" {
		m.open(ctx, previous)
	}
}

// open starts to serve on addr, and reports whether that has succeeded.
func (m *monitoringListener) open(ctx context.Context, addr string) bool {
	listener, err := listenMonitoring(m.host, addr)
	if err != nil {
		m.problems.Report(problem.MonitoringFailed, err.Error()+"; then reload")
		return false
	}
	stop := context.AfterFunc(ctx, func() { _ = listener.Close() })
	m.addr = addr
	m.close = func() {
		stop()
		_ = listener.Close()
	}
	log := m.log.WithField(logging.AddrKey, listener.Addr().String())
	log.Info("serving metrics and health checks without an API token")
	go func() {
		if err := m.serve(listener); err != nil {
			m.problems.Report(problem.MonitoringFailed, err.Error()+": restart the agent")
		}
	}()
	return true
}
