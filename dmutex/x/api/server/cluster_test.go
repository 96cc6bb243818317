package server

import (
	"cmp"
	"context"
	"net"
	"path/filepath"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	logtest "github.com/sirupsen/logrus/hooks/test"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
)

// stateKind says where the members have their state directories.
type stateKind int

const (
	noState  stateKind = iota
	inMemory           // The members have values and fencing tokens.
	onDisk             // Members with an agent use the real disk, which a clean restart needs.
)

func onDiskIf(hasState bool) stateKind {
	if hasState {
		return onDisk
	}
	return noState
}

// clusterOptions describes a [cluster].
type clusterOptions struct {
	members int // A single member is standalone.
	agents  int // The first members have an agent each. Zero means one, and three is the limit.
	state   stateKind
	ttl     time.Duration // The members' lease TTL, or zero for testTTL.
	tokens  []string      // The API tokens of the agents.
	anyHost bool          // See Config.AnyHost.
}

// cluster is the harness of the HTTP API. It runs real nodes and servers in virtual time, on the
// simulated machines n01, n02 and n03. The machine "web" has only callers.
//
// Fields and methods that name no host refer to the agent on n01.
type cluster struct {
	t       *testing.T
	ttl     time.Duration // The members' lease TTL.
	tokens  []string      // The API tokens of the next agent that starts.
	anyHost bool
	clock   func() time.Duration // The clock of the nodes.
	net     *lab.TCPNetwork      // The network between callers and agents.
	nodes   *lab.Cluster
	agents  map[string]*testAgent // The latest agent of each host.

	server   *Server
	listener atomic.Pointer[testListener]
	client   *client.Client
	log      *logtest.Hook
	stateDir string

	spec      specPart
	processes *fakeProcesses
	sockets   string       // The directory for the files of the drains.
	stalled   atomic.Int64 // Nanoseconds that are added to the clock of the servers.
	promises  sync.Map     // The secrets of each *reply that has promised the lock.
	delays    sync.Map     // The delay of each slow method of the node, by its name.
}

func agentHosts() []string { return []string{"n01", "n02", "n03"} }

// inCluster starts a cluster, runs f, and stops the cluster.
func inCluster(t *testing.T, opts clusterOptions, f func(t *testing.T, c *cluster)) {
	t.Helper()
	if opts.state == onDisk && runtime.GOOS != "linux" {
		t.Skip("clean restarts need Linux")
	}
	inVirtualTime(t, func(t *testing.T) {
		c := &cluster{
			t:         t,
			ttl:       cmp.Or(opts.ttl, testTTL),
			tokens:    opts.tokens,
			anyHost:   opts.anyHost,
			clock:     newClock(),
			net:       lab.NewTCPNetwork(1, append(agentHosts(), "web")...),
			agents:    map[string]*testAgent{},
			spec:      readSpec(t),
			processes: newFakeProcesses(),
			sockets:   t.TempDir(),
		}
		defer time.AfterFunc(200*c.ttl, func() { panic(t.Name() + " waits forever") }).Stop()
		hosts := agentHosts()[:max(1, opts.agents)]
		c.startNodes(opts, hosts)
		c.client = client.New(client.Config{Dial: c.dial, Clock: c.clock, BootID: testBoot})
		for _, host := range hosts {
			c.serve(host)
		}
		if len(hosts) == 1 {
			defer c.stop()
		} else {
			defer c.killAgents() // Tests with several agents leave some of them stopped or broken.
		}
		f(t, c)
	})
}

// startNodes starts the members, of which the given hosts will have agents.
func (c *cluster) startNodes(opts clusterOptions, hosts []string) {
	dirs := map[string]string{}
	if opts.state == onDisk {
		for _, host := range hosts {
			dirs[host] = c.t.TempDir()
		}
	}
	c.stateDir = dirs["n01"]
	c.nodes = lab.NewMemory(c.t, lab.Options{
		Nodes:       opts.members,
		NoStateDirs: opts.state == noState,
		Config: func(name string) dmutex.Config {
			cfg := dmutex.Config{LeaseTTL: c.ttl, StateDir: dirs[name]}
			if opts.members == 1 {
				cfg.Role = dmutex.RoleStandalone
			}
			return cfg
		},
	})
}

// serve starts a server for the running node of a host.
func (c *cluster) serve(host string) {
	log := quietLog()
	lines := logtest.NewLocal(log)
	a := serveAgent(c.listen(host, apiPort), Config{
		Node:      checkedLocks{proxy.Of(c.nodes.Node(host)), c},
		Drift:     0.1,
		Clock:     func() time.Duration { return c.clock() + time.Duration(c.stalled.Load()) },
		Log:       log,
		Tokens:    c.tokens,
		AnyHost:   c.anyHost,
		BootID:    testBoot,
		Processes: c.processes,
		DrainFile: filepath.Join(c.sockets, host),
	})
	c.agents[host] = a
	if host == "n01" {
		c.server, c.log = a.Server, lines
		c.listener.Store(a.listener)
	}
}

func (c *cluster) listen(host string, port uint16) *testListener {
	return listen(c.t, c.net.Machine(host), port)
}

func (c *cluster) addr(host string) string { return c.net.Machine(host).Addr(apiPort) }

func (c *cluster) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	return c.listener.Load().dial(ctx, network, addr)
}

// setTokens changes the API tokens of the running agents, and of later ones.
func (c *cluster) setTokens(tokens ...string) {
	c.tokens = tokens
	for _, a := range c.agents {
		a.SetTokens(tokens...)
	}
}

// stopAgent stops an agent and its node cleanly, and returns a function that starts them again.
func (c *cluster) stopAgent(host string) (start func()) {
	ctx, cancel := context.WithTimeout(c.t.Context(), 2*time.Minute)
	defer cancel()
	node := c.nodes.Node(host)
	err := c.agents[host].Shutdown(ctx, func() error { return node.Close(c.t.Context()) })
	if err != nil || node.Err() == nil {
		c.t.Errorf("Shutdown has not closed the node: %v", err)
	}
	return func() { c.startAgent(host) }
}

// startAgent starts the node and the server of a host again.
func (c *cluster) startAgent(host string) {
	if _, err := c.nodes.Restart(host); err != nil {
		c.t.Error(err)
	}
	c.serve(host)
}

func (c *cluster) killAgents() {
	for _, a := range c.agents {
		_ = a.http.server.Close()
		a.listener.process.Kill()
	}
	synctest.Sleep(time.Minute)
}

func (c *cluster) closeNode() error { return c.nodes.Node("n01").Close(c.t.Context()) }

// stop stops the agent cleanly, and checks that it has freed everything.
func (c *cluster) stop() {
	c.stopAgent("n01")
	time.Sleep(time.Second) // net/http lingers on a connection with an unread body.
	wantNothingLeft(c.t, c.server)
}

func (c *cluster) start() { c.startAgent("n01") }

func (c *cluster) restart() {
	c.stop()
	c.start()
}
