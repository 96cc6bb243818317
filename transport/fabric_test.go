package transport

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"net/netip"
	"sync"
	"syscall"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/treequorum/dmutex/transport/lab/testca"
	"github.com/treequorum/dmutex/transport/mtls"
)

// newVirtualFabric connects its nodes through in-memory pipes, so that timeouts can be tested in
// virtual time.
func newVirtualFabric() *tcpFabric {
	f := newTCPFabric()
	f.virtual = true
	f.dial = func(_ context.Context, to netip.AddrPort) (net.Conn, error) {
		f.mu.Lock()
		defer f.mu.Unlock()
		for _, p := range f.ports {
			if p.Addr().String() == to.String() {
				return pipeTo(p), nil
			}
		}
		return nil, fmt.Errorf("dial %v: %w", to, syscall.ECONNREFUSED)
	}
	return f
}

// quietPort returns a Port that never accepts from its listener, because a goroutine that waits for
// the kernel would stop virtual time.
func quietPort(t *testing.T, cfg PortConfig) *Port {
	t.Helper()
	tcp, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	return newPort(tcp, cfg)
}

// pipeTo opens an in-memory connection to a Port.
func pipeTo(p *Port) net.Conn {
	near, far := net.Pipe()
	p.admit(far)
	return near
}

// connectClient opens an in-memory connection from a client to a member, and exchanges hellos. The
// connection is closed when the test ends.
func (f *tcpFabric) connectClient(t *testing.T, client, member string) net.Conn {
	t.Helper()
	conn := pipeTo(f.ports[member])
	t.Cleanup(func() { _ = conn.Close() })
	if _, err := conn.Write(opening(t, clientHello(client, member))); err != nil {
		t.Fatal(err)
	}
	if _, err := readHello(bufio.NewReader(conn)); err != nil {
		t.Fatal(err)
	}
	return conn
}

// fabric creates transports of one kind that can reach each other.
type fabric interface {
	// start returns a started transport. A client accepts no connections.
	start(t *testing.T, name string, as role, h Handler) Transport
	// stop closes a transport, so that its name can start again at another address.
	stop(t *testing.T, name string)
}

// testLimits makes the timeouts so long that a busy machine cannot trigger them. A test of a
// timeout sets its own value.
func testLimits() Limits {
	return Limits{
		Dial: time.Minute, Handshake: time.Minute, Read: time.Minute, Write: time.Minute,
		Silence: time.Minute, QueueAge: time.Minute,
		BackoffMax: 50 * time.Millisecond, Drain: 200 * time.Millisecond,
	}
}

// tcpFabric creates TCP transports. A node gets a new port each time it starts.
type tcpFabric struct {
	mu       sync.Mutex
	addrs    map[string]string
	live     map[string]*TCP
	ports    map[string]*Port
	lim      Limits
	seed     uint64
	tls      bool
	ca       *testca.CA                   // created on the first start with tls
	creds    map[string]*mtls.Credentials // by node name
	refusals map[string]*mtls.RefusalCounter
	virtual  bool // connections are in-memory pipes
	hosts    *Resolver
	closed   sync.Map // addresses of stopped nodes
	dial     func(ctx context.Context, to netip.AddrPort) (net.Conn, error)
}

// prepare issues credentials for a node that has none yet.
func (f *tcpFabric) prepare(t *testing.T, name string, as role) {
	t.Helper()
	if f.refusals[name] == nil {
		f.refusals[name] = mtls.NewRefusalCounter(nil)
	}
	if !f.tls || f.creds[name] != nil {
		return
	}
	if f.ca == nil {
		f.ca = testca.New(t)
	}
	issue := f.ca.Member
	if as == roleClient {
		issue = f.ca.Client
	}
	f.creds[name] = f.ca.Credentials(issue("test", name))
}

// list sets the address of a member on all running nodes.
func (f *tcpFabric) list(name, addr string) {
	f.addrs[name] = addr
	for _, tr := range f.live {
		tr.SetPeers(f.addrs)
	}
}

func (f *tcpFabric) start(t *testing.T, name string, as role, h Handler) Transport {
	t.Helper()
	cfg := TCPConfig{Name: name, Cluster: "test", Peers: f.addrs, Resolver: f.hosts, Seed: f.seed, Limits: f.lim}
	f.seed++
	f.prepare(t, name, as)
	cfg.TLS, cfg.Refusals = f.creds[name], f.refusals[name]
	if as == roleMember {
		p := f.listen(t, PortConfig{Handshake: f.lim.Handshake, TLS: cfg.TLS, Refusals: cfg.Refusals})
		cfg.Port = p
		f.mu.Lock()
		f.ports[name] = p
		f.mu.Unlock()
	}
	tr := NewTCP(cfg)
	tr.cfg.Dial = f.dialLoopback
	if f.dial != nil {
		tr.cfg.Dial = f.dial
	}
	if err := tr.Start(h); err != nil {
		t.Fatal(err)
	}
	f.live[name] = tr
	if as == roleMember {
		f.list(name, cfg.Port.Addr().String())
	}
	t.Cleanup(func() { f.stop(t, name) })
	return tr
}

func (f *tcpFabric) listen(t *testing.T, cfg PortConfig) *Port {
	t.Helper()
	if f.virtual {
		return quietPort(t, cfg)
	}
	p, err := Listen("127.0.0.1:0", cfg)
	if err != nil {
		t.Fatal(err)
	}
	f.closed.Delete(p.Addr().String())
	return p
}

// testSendBuffer is the size in bytes of the send buffer of a dialed socket. The size is far below
// the default of several megabytes, so that testDropOldest fills the buffer quickly. The buffer
// must hold the data that TestCloseDeliversMessagesInFlight sends beyond the receive window.
const testSendBuffer = 200 << 10

// dialLoopback dials over TCP. Another process may have taken the port of a stopped node, so such
// a dial goes to a port that always refuses.
//
// The connection allows data to remain unacknowledged for one minute. With the usual timeout, the
// kernel of a busy machine could abort the connection while a test blocks the receiver.
func (f *tcpFabric) dialLoopback(ctx context.Context, to netip.AddrPort) (net.Conn, error) {
	if _, closed := f.closed.Load(to.String()); closed {
		to = netip.AddrPortFrom(to.Addr(), 1)
	}
	conn, err := DialTCP(ctx, to)
	if err != nil {
		return nil, err
	}
	tcp := conn.(*net.TCPConn)
	setUnackedTimeout(tcp, time.Minute)
	// Ignore the error: the default buffer only makes the tests slower.
	_ = tcp.SetWriteBuffer(testSendBuffer)
	return tcp, nil
}

func (f *tcpFabric) stop(t *testing.T, name string) {
	t.Helper()
	if tr := f.live[name]; tr != nil {
		delete(f.live, name)
		closeNow(t, tr)
	}
	f.mu.Lock()
	p := f.ports[name]
	delete(f.ports, name)
	f.mu.Unlock()
	if p != nil {
		f.closed.Store(p.Addr().String(), true)
		if err := p.Close(); err != nil {
			t.Errorf("closing the port of %s: %v", name, err)
		}
	}
}

func newTCPFabric() *tcpFabric {
	return &tcpFabric{
		addrs: map[string]string{}, live: map[string]*TCP{}, ports: map[string]*Port{}, lim: testLimits(),
		creds: map[string]*mtls.Credentials{}, refusals: map[string]*mtls.RefusalCounter{},
	}
}

// newTLSFabric is like newTCPFabric, but it uses TLS.
func newTLSFabric() *tcpFabric {
	f := newTCPFabric()
	f.tls = true
	return f
}

// memoryFabric creates the transports of a network that needs no addresses.
type memoryFabric struct {
	join func(name string) Transport
	live map[string]Transport
}

func (f *memoryFabric) start(t *testing.T, name string, _ role, h Handler) Transport {
	t.Helper()
	tr := f.join(name)
	if err := tr.Start(h); err != nil {
		t.Fatal(err)
	}
	f.live[name] = tr
	t.Cleanup(func() { f.stop(t, name) })
	return tr
}

func (f *memoryFabric) stop(t *testing.T, name string) {
	t.Helper()
	if tr := f.live[name]; tr != nil {
		delete(f.live, name)
		closeNow(t, tr)
	}
}

// newFabric returns a TCP fabric and checks at the end of the test that no goroutine is left.
func newFabric(t *testing.T) *tcpFabric {
	t.Helper()
	t.Cleanup(func() { goleak.VerifyNone(t) })
	return newTCPFabric()
}

func newSecureFabric(t *testing.T) *tcpFabric {
	t.Helper()
	t.Cleanup(func() { goleak.VerifyNone(t) })
	return newTLSFabric()
}
