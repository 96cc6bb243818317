package dmutex

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex/lab/testbed"
	"github.com/treequorum/dmutex/dmutex/lab/testutil"
	"github.com/treequorum/dmutex/dmutex/x/leaseclock"
	"github.com/treequorum/dmutex/node/lab/testsize"
	"github.com/treequorum/dmutex/transport/lab/freeport"
	"github.com/treequorum/dmutex/transport/lab/testca"
)

// tcpRoundTrip is so long that a TryLock would not outlast a dial.
const tcpRoundTrip = 100 * time.Millisecond

// addMachines gives each member a machine on a model of TCP, for the tests that concern
// connections. All other nodes run on the machine "outside".
func (cl *cluster) addMachines(members int) {
	var names []string
	for i := range members {
		names = append(names, fmt.Sprint("n", i))
	}
	cl.hosts = testbed.NewHosts[*Node](nil, 0)
	cl.machines = testbed.NewTCPNetwork(cl.net, append(names, "outside")...)
	cl.net.SetAll(testbed.Link{Delay: tcpRoundTrip / 2})
	cl.outside = cl.machines.Machine("outside").Start()
	for _, name := range names {
		cl.peers = append(cl.peers, Peer{Name: name, Addr: cl.machines.Machine(name).Addr(1)})
	}
	cl.t.Cleanup(func() {
		cl.outside.Kill()
		time.Sleep(time.Minute) // The connections end.
	})
}

// machineAt returns the machine of the member with the given address, or the machine outside.
func (cl *cluster) machineAt(addr string) *testbed.Machine {
	for _, peer := range cl.peers {
		if peer.Addr == addr {
			return cl.machines.Machine(peer.Name)
		}
	}
	return cl.machines.Machine("outside")
}

// listen opens the port of a member.
func (cl *cluster) listen(addr string) net.Listener {
	l, err := cl.machineAt(addr).Start().Listen("tcp", addr)
	if err != nil {
		cl.t.Error(err)
	}
	return l
}

func (cl *cluster) dial(ctx context.Context, to netip.AddrPort) (net.Conn, error) {
	time.Sleep(tcpRoundTrip) // This round trip stands for TLS.
	return cl.outside.Dial(ctx, "tcp", to.String())
}

// useSockets gives a node the sockets of the machines. It is a client unless it has the name of a
// member.
func (cl *cluster) useSockets(cfg *Config) {
	cfg.Role = clientIf(!cfg.isListed())
	cfg.inputs().Dial = cl.dial
	cfg.inputs().Listen = func(_, addr string) (net.Listener, error) { return cl.listen(addr), nil }
}

// withDial makes a node dial through the given function.
func withDial(dial func(context.Context, netip.AddrPort) (net.Conn, error)) func(*Config) {
	return func(c *Config) { c.inputs().Dial = dial }
}

// launchOnMachine runs a node until the test ends. The node keeps the inputs Listen and Dial of cfg.
func (cl *cluster) launchOnMachine(cfg Config) (*Node, error) {
	own := *cfg.inputs()
	cfg.Peers = cl.peers
	cl.machineAt(cfg.addresses()[cfg.Name]).Start().Configure(&cfg)
	cfg.inputs().Listen, cfg.inputs().Dial = own.Listen, own.Dial
	n, err := Start(cfg)
	if err == nil {
		cl.t.Cleanup(func() { closeWithin(n, 0) })
	}
	return n, err
}

// launch is like launchOnMachine, for a node that must start.
func (cl *cluster) launch(cfg Config) *Node {
	cl.t.Helper()
	n, err := cl.launchOnMachine(cfg)
	if err != nil {
		cl.t.Fatal(err)
	}
	return n
}

// stopFor stops a member for the given time, and returns when the member is ready again.
func (cl *cluster) stopFor(name string, away time.Duration) {
	_ = cl.at(name).Close(cl.t.Context())
	time.Sleep(away)
	n := cl.start(name, nil)
	for limit := time.Now().Add(3 * cl.ttl); n.Ready() != nil && time.Now().Before(limit); {
		time.Sleep(tcpRoundTrip)
	}
}

// freePeers returns members on loopback ports that are reserved until the test ends.
func freePeers(t testing.TB, n int) (peers []Peer) {
	t.Helper()
	testsize.LeaveToCI(t)
	for i, addr := range freeport.Addrs(t, n) {
		peers = append(peers, Peer{Name: fmt.Sprintf("n%02d", i+1), Addr: addr})
	}
	return peers
}

func closeAll(t testing.TB, nodes []*Node) {
	t.Helper()
	var wg sync.WaitGroup
	for _, n := range nodes {
		wg.Go(func() {
			testbed.Stop(n)
		})
	}
	wg.Wait()
}

// crash kills a node on real sockets, as the death of its process would.
func crash(n *Node) {
	close(n.cfg.inputs().Crash)
	<-n.Done()
}

// withStateDir gives a member an empty state directory in memory. On real sockets, the
// first start then takes about a second longer.
func withStateDir(c *Config) {
	c.StateDir = testbed.MemoryPath
	c.inputs().Disk = new(testbed.MemoryDisk)
}

// mustInit founds a cluster.
func mustInit(t testing.TB, n *Node) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), testutil.Patience)
	defer cancel()
	if err := n.Init(ctx); err != nil {
		t.Fatal(err)
	}
}

// initInBackground calls Init, which returns when the node knows a cluster or stops.
func initInBackground(t testing.TB, n *Node) { go func() { _ = n.Init(t.Context()) }() }

// realTTL is the lease TTL on real sockets. It is longer than any stall of a busy machine.
const realTTL = 5 * time.Second

// startOnSockets runs one node on real sockets until the test ends. The function change may alter
// its configuration.
func startOnSockets(t testing.TB, name string, peers []Peer, change func(*Config)) *Node {
	t.Helper()
	cfg := insecureConfig()
	cfg.Name, cfg.Peers, cfg.LeaseTTL = name, peers, realTTL
	change(&cfg)
	cfg.NoStateDir = cfg.StateDir == ""
	n, err := Start(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { testbed.Stop(n) })
	return n
}

// socketOptions describes the members that startTCP starts.
type socketOptions struct {
	members int
	config  func(*Config) // alters the configuration of each member, unless it is nil
}

// startTCP starts members on real sockets, and waits until they grant locks.
func startTCP(t testing.TB, opts socketOptions) []*Node {
	t.Helper()
	peers := freePeers(t, opts.members)
	nodes := make([]*Node, 0, opts.members)
	var ahead atomic.Int64
	for _, p := range peers {
		nodes = append(nodes, startOnSockets(t, p.Name, peers, func(c *Config) {
			c.inputs().Now = func() time.Duration { return leaseclock.Now() + time.Duration(ahead.Load()) }
			if opts.config != nil {
				opts.config(c)
			}
		}))
	}
	// Skip the startup wait. That is safe, because no lock is held.
	ahead.Store(int64(nodes[0].cfg.LeaseTTL) * 5 / 4)
	mustInit(t, nodes[0])
	// A request that finds no tree quorum would make the members vote for the majority for a while.
	testutil.Eventually(t, "all members to be up", func() bool {
		return !slices.ContainsFunc(nodes, func(n *Node) bool {
			return len(n.view().Unavailable("", false).Missing)+len(n.view().Unavailable("", false).Starting) > 0
		})
	})
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	for _, n := range nodes {
		lease, err := n.Mutex("warm-up").Lock(ctx)
		if err != nil {
			t.Fatalf("%s: %v", n.Name(), err)
		}
		if err := lease.Unlock(); err != nil {
			t.Fatal(err)
		}
	}
	return nodes
}

// secure gives a member its certificate.
func secure(t testing.TB, ca *testca.CA, c *Config) {
	t.Helper()
	issue := ca.Member
	if c.isClient() {
		issue = ca.Client
	}
	c.Credentials = keyDir(t, ca.PEM, issue(c.Cluster, c.Name))
}

// allAlive reports whether the node's gossip shows every member as alive.
func allAlive(n *Node) bool {
	return countAlive(n, n.cfg.Peers) == len(n.cfg.Peers)
}

// countAlive returns how many of the peers are alive according to the node's gossip.
func countAlive(n *Node, peers []Peer) (count int) {
	for _, p := range peers {
		if n.net.gossip.Member(p.Name).Alive {
			count++
		}
	}
	return count
}
