package rig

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

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/internal/hidden"
	"github.com/treequorum/dmutex/dmutex/lab/testbed"
	"github.com/treequorum/dmutex/dmutex/lab/testutil"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
	"github.com/treequorum/dmutex/dmutex/x/leaseclock"
	"github.com/treequorum/dmutex/node/lab/testsize"
	"github.com/treequorum/dmutex/transport/lab/freeport"
)

// TCPRoundTrip is so long that a TryLock would not outlast a dial.
const TCPRoundTrip = 100 * time.Millisecond

// addMachines gives each member a machine on a model of TCP, for the tests that concern
// connections. All other nodes run on the machine "outside".
func (cl *Cluster) addMachines(members int) {
	var names []string
	for i := range members {
		names = append(names, fmt.Sprint("n", i))
	}
	cl.Hosts = testbed.NewHosts[*dmutex.Node](nil, 0)
	cl.machines = testbed.NewTCPNetwork(cl.Net, append(names, "outside")...)
	cl.Net.SetAll(testbed.Link{Delay: TCPRoundTrip / 2})
	cl.outside = cl.machines.Machine("outside").Start()
	for _, name := range names {
		cl.Peers = append(cl.Peers, dmutex.Peer{Name: name, Addr: cl.machines.Machine(name).Addr(1)})
	}
	cl.T.Cleanup(func() {
		cl.outside.Kill()
		time.Sleep(time.Minute) // The connections end.
	})
}

// machineAt returns the machine of the member with the given address, or the machine outside.
func (cl *Cluster) machineAt(addr string) *testbed.Machine {
	for _, peer := range cl.Peers {
		if peer.Addr == addr {
			return cl.machines.Machine(peer.Name)
		}
	}
	return cl.machines.Machine("outside")
}

// Listen opens the port of a member.
func (cl *Cluster) Listen(addr string) net.Listener {
	l, err := cl.machineAt(addr).Start().Listen("tcp", addr)
	if err != nil {
		cl.T.Error(err)
	}
	return l
}

// Dial opens a connection from the machine outside.
func (cl *Cluster) Dial(ctx context.Context, to netip.AddrPort) (net.Conn, error) {
	time.Sleep(TCPRoundTrip) // This round trip stands for TLS.
	return cl.outside.Dial(ctx, "tcp", to.String())
}

// useSockets gives a node the sockets of the machines. It is a client unless it has the name of a
// member.
func (cl *Cluster) useSockets(cfg *dmutex.Config) {
	cfg.Role = ClientIf(OwnAddr(cfg) == "")
	hidden.Pointer(cfg).Dial = cl.Dial
	hidden.Pointer(cfg).Listen = func(_, addr string) (net.Listener, error) { return cl.Listen(addr), nil }
}

// launchOnMachine runs a node until the test ends. The node keeps the inputs Listen and Dial of cfg.
func (cl *Cluster) launchOnMachine(cfg dmutex.Config) (*dmutex.Node, error) {
	own := *hidden.Pointer(&cfg)
	cfg.Peers = cl.Peers
	cl.machineAt(OwnAddr(&cfg)).Start().Configure(&cfg)
	hidden.Pointer(&cfg).Listen, hidden.Pointer(&cfg).Dial = own.Listen, own.Dial
	n, err := dmutex.Start(cfg)
	if err == nil {
		cl.T.Cleanup(func() { CloseWithin(n, 0) })
	}
	return n, err
}

// launch is like launchOnMachine, for a node that must start.
func (cl *Cluster) launch(cfg dmutex.Config) *dmutex.Node {
	cl.T.Helper()
	n, err := cl.launchOnMachine(cfg)
	if err != nil {
		cl.T.Fatal(err)
	}
	return n
}

// StopFor stops a member for the given time, and returns when the member is ready again.
func (cl *Cluster) StopFor(name string, away time.Duration) {
	_ = cl.At(name).Close(cl.T.Context())
	time.Sleep(away)
	n := cl.Start(name, nil)
	for limit := time.Now().Add(3 * cl.TTL); n.Ready() != nil && time.Now().Before(limit); {
		time.Sleep(TCPRoundTrip)
	}
}

// FreePeers returns members on loopback ports that are reserved until the test ends.
func FreePeers(t testing.TB, n int) (peers []dmutex.Peer) {
	t.Helper()
	testsize.LeaveToCI(t)
	for i, addr := range freeport.Addrs(t, n) {
		peers = append(peers, dmutex.Peer{Name: fmt.Sprintf("n%02d", i+1), Addr: addr})
	}
	return peers
}

// CloseAll stops nodes concurrently.
func CloseAll(t testing.TB, nodes []*dmutex.Node) {
	t.Helper()
	var wg sync.WaitGroup
	for _, n := range nodes {
		wg.Go(func() {
			testbed.Stop(n)
		})
	}
	wg.Wait()
}

// MustInit founds a cluster.
func MustInit(t testing.TB, n *dmutex.Node) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), testutil.Patience)
	defer cancel()
	if err := n.Init(ctx); err != nil {
		t.Fatal(err)
	}
}

// InitInBackground calls Init, which returns when the node knows a cluster or stops.
func InitInBackground(t testing.TB, n *dmutex.Node) { go func() { _ = n.Init(t.Context()) }() }

// realTTL is the lease TTL on real sockets. It is longer than any stall of a busy machine.
const realTTL = 5 * time.Second

// StartOnSockets runs one node on real sockets until the test ends. The function change may alter
// its configuration.
func StartOnSockets(t testing.TB, name string, peers []dmutex.Peer, change func(*dmutex.Config)) *dmutex.Node {
	t.Helper()
	cfg := InsecureConfig()
	cfg.Name, cfg.Peers, cfg.LeaseTTL = name, peers, realTTL
	change(&cfg)
	cfg.NoStateDir = cfg.StateDir == ""
	n, err := dmutex.Start(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { testbed.Stop(n) })
	return n
}

// SocketOptions describes the members that StartTCP starts.
type SocketOptions struct {
	Members int
	Config  func(*dmutex.Config) // alters the configuration of each member, unless it is nil
}

// StartTCP starts members on real sockets, and waits until they grant locks.
func StartTCP(t testing.TB, opts SocketOptions) []*dmutex.Node {
	t.Helper()
	peers := FreePeers(t, opts.Members)
	nodes := make([]*dmutex.Node, 0, opts.Members)
	var ahead atomic.Int64
	for _, p := range peers {
		nodes = append(nodes, StartOnSockets(t, p.Name, peers, func(c *dmutex.Config) {
			hidden.Pointer(c).Now = func() time.Duration { return leaseclock.Now() + time.Duration(ahead.Load()) }
			if opts.Config != nil {
				opts.Config(c)
			}
		}))
	}
	// Skip the startup wait. That is safe, because no lock is held.
	ahead.Store(int64(proxy.Of(nodes[0]).LeaseTTL()) * 5 / 4)
	MustInit(t, nodes[0])
	// A request that finds no tree quorum would make the members vote for the majority for a while.
	testutil.Eventually(t, "all members to be up", func() bool {
		return !slices.ContainsFunc(nodes, func(n *dmutex.Node) bool {
			isAbsent := func(m status.Member) bool { return m.State != status.StateUp }
			return slices.ContainsFunc(n.Status().Members, isAbsent)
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
