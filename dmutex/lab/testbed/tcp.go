package testbed

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"
	"syscall"
	"time"
)

const (
	// firstSYNTimeout is the time until a lost SYN is retransmitted. It doubles with each loss.
	firstSYNTimeout = time.Second
	// acceptBacklog is the number of connections that may wait for Accept.
	acceptBacklog = 1024
)

// TCPNetwork is a set of machines that are connected by a model of TCP. It blocks only on channels
// and timers, so whole programs can run on it inside a [testing/synctest] bubble.
//
// As in a kernel, a write does not wait, and Close withdraws nothing. Data that is sent during a
// partition is retransmitted with exponential backoff. A request that its sender has abandoned can
// therefore arrive after the requests of newer connections.
//
// All methods of a TCPNetwork, its machines and their processes are safe for concurrent use.
type TCPNetwork struct {
	*Network // It holds the faults of the links.

	names    []string
	machines []*Machine // The slice never changes.

	mu        sync.Mutex // It also guards the machines, the processes and the sockets.
	listeners map[netip.AddrPort]*listener
	sockets   map[*socket]struct{} // The sockets that are open or have data to retransmit.
	started   uint64               // The number of processes so far.
}

// NewTCPNetwork returns a network with one machine for each name, whose links are those of links.
// The machines have the addresses 10.0.0.1, 10.0.0.2 and so on.
func NewTCPNetwork(links *Network, names ...string) *TCPNetwork {
	n := &TCPNetwork{
		Network:   links,
		names:     names,
		listeners: make(map[netip.AddrPort]*listener),
		sockets:   make(map[*socket]struct{}),
	}
	ip := netip.MustParseAddr("10.0.0.0")
	for _, name := range names {
		ip = ip.Next()
		n.machines = append(n.machines, newMachine(n, name, ip))
	}
	return n
}

// Machine returns the named machine. It panics if there is none.
func (n *TCPNetwork) Machine(name string) *Machine {
	i := slices.Index(n.names, name)
	if i < 0 {
		panic(fmt.Sprintf("testbed: no machine %q: the machines are %q", name, n.names))
	}
	return n.machines[i]
}

// Break resets the connections between two machines. Data that has not arrived yet is lost.
func (n *TCPNetwork) Break(a, b string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for c := range n.sockets {
		if c.route.from.name == a && c.route.to.name == b {
			c.reset(time.Now())
			c.peer.reset(time.Now())
		}
	}
}

// route is the direction from one machine to another, or to itself.
type route struct {
	direction *Direction

	from, to *Machine
}

func (n *TCPNetwork) route(from, to *Machine) route {
	return route{direction: n.Direction(from.name, to.name), from: from, to: to}
}

// isOpen reports whether a packet that is sent now arrives. The caller must hold the network's
// mutex.
func (r route) isOpen() bool {
	link, _ := r.direction.Current()
	return !link.Blocked() && !r.from.off && !r.to.off
}

// arrival returns the time at which data that is sent now arrives. It may flip a bit of the data.
func (r route) arrival(data []byte) time.Time {
	due, _ := r.direction.Chunk(data, time.Now())
	return due
}

// roundTrip returns the time that a handshake takes, and reports whether it gets through.
func (n *TCPNetwork) roundTrip(from, to *Machine) (time.Duration, bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	out := n.route(from, to)
	back := n.route(to, from)
	return time.Until(out.arrival([]byte{0})) + time.Until(back.arrival([]byte{0})), out.isOpen() && back.isOpen()
}

// Dial is like [net.Dialer.DialContext], for the address "IP:port" of a machine.
func (p *Process) Dial(ctx context.Context, network, address string) (net.Conn, error) {
	n := p.machine.net
	to, _ := netip.ParseAddrPort(address)
	i := slices.IndexFunc(n.machines, func(m *Machine) bool { return m.ip == to.Addr() })
	fail := func(err error) (net.Conn, error) {
		return nil, &net.OpError{Op: "dial", Net: network, Addr: net.TCPAddrFromAddrPort(to), Err: err}
	}
	if i < 0 {
		return fail(syscall.ENETUNREACH)
	}
	for timeout := firstSYNTimeout; ; timeout *= 2 {
		wait, open := n.roundTrip(p.machine, n.machines[i])
		if !open {
			wait = timeout
		}
		select {
		case <-time.After(wait):
		case <-p.killed:
			return fail(errKilled)
		case <-ctx.Done():
			return fail(ctx.Err())
		}
		if open {
			break
		}
	}
	c, err := n.connect(p, to)
	if err != nil {
		return fail(err)
	}
	return c, nil
}

// connect creates both ends of a connection whose handshake has got through.
func (n *TCPNetwork) connect(from *Process, to netip.AddrPort) (*socket, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	l := n.listeners[to]
	switch {
	case from.isKilled():
		return nil, errKilled
	case l == nil || len(l.queue) == cap(l.queue):
		return nil, syscall.ECONNREFUSED
	}
	near := newSocket(from, l.process.machine, netip.AddrPortFrom(from.machine.ip, 1<<15))
	far := newSocket(l.process, from.machine, to)
	near.peer = far
	far.peer = near
	l.queue <- far
	return near, nil
}

// listener is a listening socket.
type listener struct {
	process *Process
	addr    netip.AddrPort
	queue   chan *socket // It is closed with the listener.
}

// Listen is like [net.Listen]. The address must consist of the machine's IP address and a port.
func (p *Process) Listen(network, address string) (net.Listener, error) {
	n := p.machine.net
	addr, _ := netip.ParseAddrPort(address)
	n.mu.Lock()
	defer n.mu.Unlock()
	var err error
	switch {
	case p.isKilled():
		err = errKilled
	case addr.Addr() != p.machine.ip:
		err = syscall.EADDRNOTAVAIL
	case n.listeners[addr] != nil:
		err = syscall.EADDRINUSE
	default:
		n.listeners[addr] = &listener{process: p, addr: addr, queue: make(chan *socket, acceptBacklog)}
		return n.listeners[addr], nil
	}
	return nil, &net.OpError{Op: "listen", Net: network, Addr: net.TCPAddrFromAddrPort(addr), Err: err}
}

func (l *listener) Addr() net.Addr { return net.TCPAddrFromAddrPort(l.addr) }

func (l *listener) Accept() (net.Conn, error) {
	c, ok := <-l.queue
	if !ok {
		return nil, net.ErrClosed
	}
	return c, nil
}

func (l *listener) Close() error {
	n := l.process.machine.net
	n.mu.Lock()
	defer n.mu.Unlock()
	l.close()
	return nil
}

// close closes the listener and the connections that it has not accepted. The caller must hold the
// network's mutex.
func (l *listener) close() {
	n := l.process.machine.net
	if n.listeners[l.addr] != l {
		return
	}
	delete(n.listeners, l.addr)
	close(l.queue)
	for c := range l.queue {
		c.close()
	}
}
