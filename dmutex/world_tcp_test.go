package dmutex

import (
	"context"
	"net"
	"net/netip"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex/lab/testbed"
)

// tcpRoundTrip is so long that a TryLock would not outlast a dial.
const tcpRoundTrip = 100 * time.Millisecond

// tcpWorld is like world, for the tests that concern connections. Its nodes use the TCP transport
// on the machines of the testbed. The members are n0, n1 and n2.
type tcpWorld struct {
	t         *testing.T
	net       *testbed.TCPNetwork
	outside   *testbed.Process // All connections start in this process.
	peers     []Peer
	members   []*Node
	ttl       time.Duration // the lease TTL of the members that start next
	clientTTL time.Duration
}

// newTCPWorld returns a world in which no node runs yet.
func newTCPWorld(t *testing.T) *tcpWorld {
	members := []string{"n0", "n1", "n2"}
	w := &tcpWorld{t: t, net: testbed.NewTCPNetwork(testbed.NewNetwork(1), append(members, "outside")...)}
	w.net.SetAll(testbed.Link{Delay: tcpRoundTrip / 2})
	w.outside = w.net.Machine("outside").Start()
	for _, name := range members {
		w.peers = append(w.peers, Peer{Name: name, Addr: w.net.Machine(name).Addr(1)})
	}
	t.Cleanup(func() {
		w.outside.Kill()
		time.Sleep(time.Minute) // The connections end.
	})
	return w
}

func startTCPWorld(t *testing.T) *tcpWorld { return startTCPWorldWithTTLs(t, testTTL, testTTL) }

// startTCPWorldWithTTLs starts the members without TLS, and waits until they grant locks.
func startTCPWorldWithTTLs(t *testing.T, members, clients time.Duration) *tcpWorld {
	w := newTCPWorld(t)
	w.ttl, w.clientTTL = members, clients
	for _, peer := range w.peers {
		w.members = append(w.members, w.start(peer.Name, w.dial))
	}
	time.Sleep(3 * members)
	return w
}

// machineAt returns the machine of the member with the given address, or the machine outside.
func (w *tcpWorld) machineAt(addr string) *testbed.Machine {
	for _, peer := range w.peers {
		if peer.Addr == addr {
			return w.net.Machine(peer.Name)
		}
	}
	return w.net.Machine("outside")
}

// listen opens the port of a member.
func (w *tcpWorld) listen(addr string) net.Listener {
	l, err := w.machineAt(addr).Start().Listen("tcp", addr)
	if err != nil {
		w.t.Error(err)
	}
	return l
}

func (w *tcpWorld) dial(ctx context.Context, to netip.AddrPort) (net.Conn, error) {
	time.Sleep(tcpRoundTrip) // This round trip stands for TLS.
	return w.outside.Dial(ctx, "tcp", to.String())
}

// launch runs a node until the test ends. The node keeps the inputs Listen and Dial of cfg.
func (w *tcpWorld) launch(cfg Config) *Node {
	w.t.Helper()
	own := *cfg.inputs()
	cfg.Peers = w.peers
	w.machineAt(cfg.addresses()[cfg.Name]).Start().Configure(&cfg)
	cfg.inputs().Listen, cfg.inputs().Dial = own.Listen, own.Dial
	n, err := Start(cfg)
	if err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(func() { closeWithin(n, 0) })
	return n
}

// start starts a node without TLS. It is a client unless it has the name of a member.
func (w *tcpWorld) start(name string, dial func(context.Context, netip.AddrPort) (net.Conn, error)) *Node {
	cfg := insecureConfig()
	cfg.Name, cfg.Peers, cfg.LeaseTTL = name, w.peers, w.clientTTL
	if cfg.Role = clientIf(!cfg.isListed()); cfg.isListed() {
		cfg.StateDir, cfg.LeaseTTL = testbed.MemoryPath, w.ttl
	}
	cfg.inputs().Dial = dial
	cfg.inputs().Listen = func(_, addr string) (net.Listener, error) { return w.listen(addr), nil }
	n := w.launch(cfg)
	initInBackground(w.t, n)
	return n
}

// restart stops a member for the given time, and returns when the member is ready again.
func (w *tcpWorld) restart(i int, away time.Duration) {
	_ = w.members[i].Close(w.t.Context())
	time.Sleep(away)
	w.members[i] = w.start(w.peers[i].Name, w.dial)
	for limit := time.Now().Add(3 * w.ttl); w.members[i].Ready() != nil && time.Now().Before(limit); {
		time.Sleep(tcpRoundTrip)
	}
}
