package server

import (
	"context"
	"io"
	"net"
	"testing"
	"time"

	"github.com/sirupsen/logrus"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
)

const apiPort = 7980

// rig runs the servers of all tests in virtual time, on the simulated machines n01, n02 and n03.
// The machine "web" has only callers. The types world, site, hosts and pair add their callers to
// it.
type rig struct {
	t       *testing.T
	began   time.Time
	net     *lab.TCPNetwork
	cluster *lab.Cluster // It is nil if the server has a fake node.
}

func agentHosts() []string { return []string{"n01", "n02", "n03"} }

func inRig(t *testing.T, f func(t *testing.T, r *rig)) {
	t.Helper()
	inVirtualTime(t, func(t *testing.T) {
		f(t, &rig{t: t, began: time.Now(), net: lab.NewTCPNetwork(1, append(agentHosts(), "web")...)})
	})
}

// clock is the clock of the nodes. It starts at one hour, so that no reading is near zero.
func (r *rig) clock() time.Duration { return time.Hour + time.Since(r.began) }

// startNodes starts a cluster, or a standalone node if there is only one member. The map has the
// state directories on the real disk, by the names of their members.
func (r *rig) startNodes(opts lab.Options, ttl time.Duration, dirs map[string]string) {
	opts.Config = func(name string) dmutex.Config {
		cfg := dmutex.Config{LeaseTTL: ttl, StateDir: dirs[name]}
		if opts.Nodes == 1 {
			cfg.Role = dmutex.RoleStandalone
		}
		return cfg
	}
	r.cluster = lab.NewMemory(r.t, opts)
}

// testListener is the listener of a process of its own.
type testListener struct {
	net.Listener

	process *lab.Process
}

func (r *rig) listen(host string, port uint16) *testListener {
	machine := r.net.Machine(host)
	process := machine.Start()
	listener, err := process.Listen("tcp", machine.Addr(port))
	if err != nil {
		r.t.Fatal(err)
	}
	return &testListener{listener, process}
}

// dial connects to the listener from the same machine, whatever the address is.
func (l *testListener) dial(ctx context.Context, network, _ string) (net.Conn, error) {
	return l.process.Dial(ctx, network, l.Addr().String())
}

// testAgent is a running server.
type testAgent struct {
	*Server

	listener *testListener
	served   chan error // The result of Serve.
}

// configOf returns the configuration of a server for the node of a host.
func (r *rig) configOf(host string) Config {
	node := r.cluster.Node(host)
	return Config{Node: proxy.Of(node), Drift: 0.1}
}

// startAgent starts a server on a host. It supplies the clock and the log, unless cfg has them.
func (r *rig) startAgent(host string, cfg Config) *testAgent {
	if cfg.Clock == nil {
		cfg.Clock = r.clock
	}
	if cfg.Log == nil {
		cfg.Log = quietLog()
	}
	a := &testAgent{Server: New(cfg), listener: r.listen(host, apiPort), served: make(chan error, 1)}
	go func() { a.served <- a.Serve(a.listener) }()
	return a
}

func quietLog() *logrus.Logger {
	log := logrus.New()
	log.SetOutput(io.Discard)
	return log
}
