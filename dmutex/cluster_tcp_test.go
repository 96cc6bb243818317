package dmutex

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"time"

	"github.com/treequorum/dmutex/dmutex/lab/testbed"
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
