package dmutex

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/treequorum/dmutex/dmutex/lab/testbed"
	"github.com/treequorum/dmutex/dmutex/lab/testutil"
	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/node/lab/testsize"
	"github.com/treequorum/dmutex/transport"
	"github.com/treequorum/dmutex/transport/lab/testca"
	"github.com/treequorum/dmutex/transport/x/async"
)

func programSecret() Credentials { return Secret(strings.Repeat("s", 32)) }

func listenOnLoopback(t *testing.T) net.Listener {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	return l
}

// connectProxy is an HTTP proxy that alone knows the addresses of some names.
type connectProxy struct {
	addr    string
	targets sync.Map // from "host:port" to the real address
	tunnels sync.Map // the open connections
}

func (p *connectProxy) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	target, known := p.targets.Load(r.Host)
	if !known || r.Method != http.MethodConnect {
		w.WriteHeader(http.StatusForbidden)
		return
	}
	far, err := net.Dial("tcp", target.(string))
	if err != nil {
		w.WriteHeader(http.StatusBadGateway)
		return
	}
	defer far.Close()
	near, _, _ := http.NewResponseController(w).Hijack()
	defer near.Close()
	p.tunnels.Store(near, nil)
	fmt.Fprint(near, "HTTP/1.1 200 OK\r\n\r\n")
	go func() {
		_, _ = io.Copy(far, near)
		_ = far.Close()
	}()
	_, _ = io.Copy(near, far)
}

func (p *connectProxy) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, network, p.addr)
	if err != nil {
		return nil, err
	}
	fmt.Fprintf(conn, "CONNECT %s HTTP/1.1\r\nHost: %[1]s\r\n\r\n", addr)
	response, err := http.ReadResponse(bufio.NewReader(conn), &http.Request{Method: http.MethodConnect})
	if err == nil && response.StatusCode != http.StatusOK {
		err = errors.New("the proxy answers " + response.Status)
	}
	if err != nil {
		_ = conn.Close()
		return nil, err
	}
	return conn, nil
}

func TestNodesConnectThroughAProxy(t *testing.T) {
	testsize.SkipUnlessFull(t)
	p := new(connectProxy)
	server := httptest.NewServer(p)
	defer server.Close()
	p.addr = server.Listener.Addr().String()
	peers, _ := ParsePeers([]string{"n01=n01.invalid", "n02=n02.invalid", "n03=n03.invalid"})
	behindProxy := func(c *Config) {
		c.Credentials, c.Dial = programSecret(), p.dial
		c.inputs().Lookup = func(_ context.Context, addr string) ([]netip.AddrPort, error) {
			t.Errorf("%s has looked up %s", c.Name, addr)
			return nil, errors.ErrUnsupported
		}
	}
	nodes := startTCP(t, socketOptions{members: 3, config: func(c *Config) {
		behindProxy(c)
		withStateDir(c)
		c.Peers, c.Listener = peers, listenOnLoopback(t)
		p.targets.Store(c.addresses()[c.Name], c.Listener.Addr().String())
	}})
	defer closeAll(t, nodes)
	testutil.Eventually(t, "gossip to pass the proxy", func() bool { return allAlive(nodes[0]) })

	lease := mustLock(t, nodes[0].Mutex("leader"))
	for tunnel := range p.tunnels.Range {
		_ = tunnel.(net.Conn).Close()
	}
	mustUnlock(t, mustLock(t, nodes[1].Mutex("after a restart of the proxy")))
	mustUnlock(t, lease)

	cfg := Config{Name: "app", Role: RoleClient, Peers: []Peer{{"n01", "forbidden.invalid:1"}}}
	behindProxy(&cfg)
	if warnings, err := cfg.Check(t.Context()); len(warnings) > 0 || err != nil {
		t.Errorf("Check: %q, %v", warnings, err)
	}
	client, err := Start(cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer closeAll(t, []*Node{client})
	testutil.Eventually(t, "the status to show the proxy's refusal", func() bool {
		return slices.Contains(sentences(client.Status().Warnings), "this node cannot connect to n01: the proxy answers 403 Forbidden")
	})
}

// recordingConn keeps what is read from a connection, and discards what is written to it.
type recordingConn struct {
	net.Conn

	read *bytes.Buffer
}

func (c recordingConn) Read(b []byte) (int, error)  { return io.TeeReader(c.Conn, c.read).Read(b) }
func (c recordingConn) Write(b []byte) (int, error) { return len(b), nil }

// replayingConn returns what a recordingConn has read, and then the rest.
type replayingConn struct {
	net.Conn

	from io.Reader
}

func (c replayingConn) Read(b []byte) (int, error) { return c.from.Read(b) }

// queueListener accepts the connections that a program passes to it.
type queueListener struct {
	addr   netip.AddrPort
	conns  chan net.Conn
	closed chan struct{}
}

func (l *queueListener) Addr() net.Addr { return net.TCPAddrFromAddrPort(l.addr) }

func (l *queueListener) Close() error { close(l.closed); return nil }

func (l *queueListener) Accept() (net.Conn, error) {
	select {
	case conn := <-l.conns:
		return conn, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

// splitByALPN passes the connections that offer ALPN to the first result, and all others to the
// second.
func splitByALPN(port net.Listener) (nodes, others net.Listener) {
	addr := netip.MustParseAddrPort(port.Addr().String())
	forNodes := &queueListener{addr, make(chan net.Conn), make(chan struct{})}
	forOthers := &queueListener{addr, make(chan net.Conn), make(chan struct{})}
	route := func(conn net.Conn) {
		to, seen := forOthers, new(bytes.Buffer)
		_ = tls.Server(recordingConn{conn, seen}, &tls.Config{GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
			if slices.Contains(hello.SupportedProtos, ALPN) {
				to = forNodes
			}
			return nil, errors.ErrUnsupported
		}}).Handshake()
		select {
		case to.conns <- replayingConn{conn, io.MultiReader(seen, conn)}:
		case <-to.closed:
			_ = conn.Close()
		}
	}
	go func() {
		for conn, err := port.Accept(); err == nil; conn, err = port.Accept() {
			go route(conn)
		}
	}()
	return forNodes, forOthers
}

func TestProgramSharesOnePortWithItsNode(t *testing.T) {
	ca := testca.New(t)
	nodes := startTCP(t, socketOptions{members: 3, config: func(c *Config) {
		port, err := net.Listen("tcp", c.addresses()[c.Name])
		if err != nil {
			t.Fatal(err)
		}
		var web net.Listener
		c.Credentials = programSecret()
		c.Listener, web = splitByALPN(port)
		server := &http.Server{
			Handler:   http.NotFoundHandler(),
			TLSConfig: &tls.Config{Certificates: []tls.Certificate{*ca.KeyPair(ca.Server("127.0.0.1"))}},
		}
		go func() { _ = server.ServeTLS(web, "", "") }()
		t.Cleanup(func() { _ = errors.Join(server.Close(), port.Close()) })
	}})
	mustUnlock(t, mustLock(t, nodes[0].Mutex("x")))
	closeAll(t, nodes)
	if !async.IsClosed(nodes[0].cfg.Listener.(*queueListener).closed) {
		t.Error("the node has not closed its listener")
	}
	browser := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: ca.Pool()}, DisableKeepAlives: true}}
	response, err := browser.Get("https://" + nodes[0].cfg.Peers[0].Addr)
	if err != nil {
		t.Fatal(err)
	}
	_ = response.Body.Close()
}

func TestListenerIsAlwaysClosed(t *testing.T) {
	notADir := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(notADir, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	peers := []Peer{{"a", "127.0.0.1:1"}}
	for name, cfg := range map[string]Config{
		"invalid":      {},
		"failed start": {Peers: peers, Credentials: Insecure(), StateDir: notADir},
		"client":       {Peers: peers, Credentials: Insecure(), Name: "x", Role: RoleClient},
		"standalone":   {Role: RoleStandalone},
	} {
		listener := &queueListener{conns: make(chan net.Conn), closed: make(chan struct{})}
		cfg.Listener = listener
		if n, err := Start(cfg); err == nil {
			closeAll(t, []*Node{n})
		}
		if !async.IsClosed(listener.closed) {
			t.Errorf("%s: the listener is open", name)
		}
	}
}

func TestMisusedListenerIsExplained(t *testing.T) {
	withPrograms(t, "it uses TLS", func(t *testing.T, progs *tlsPrograms) {
		progs.run(Config{Credentials: programSecret(), Listener: tls.NewListener(progs.listen(progs.peers[0].Addr), progs.static("web.test"))})
		progs.run(Config{Credentials: programSecret(), Listener: progs.listen(progs.peers[1].Addr)})
		time.Sleep(time.Second)
		if got := progs.takeWarnings(); !strings.Contains(got, "the listener uses TLS itself") {
			t.Errorf("got the warnings\n%s", got)
		}
	})
	withPrograms(t, "the program has closed it", func(t *testing.T, progs *tlsPrograms) {
		closed := listenOnLoopback(t)
		_ = closed.Close()
		progs.run(Config{Name: "n0", Credentials: programSecret(), Listener: closed})
		time.Sleep(time.Second)
		if got := progs.takeWarnings(); !strings.Contains(got, "cannot accept connections") {
			t.Errorf("got the warnings\n%s", got)
		}
	})
}

// The default port is also that of memberlist, which the program may run itself.
func TestPortThatTheProgramHasTakenIsExplained(t *testing.T) {
	for name, c := range map[string]struct{ program, own string }{
		"the default port": {fmt.Sprint("127.0.0.1:", DefaultPort), "127.0.0.1"},
		"another port":     {"127.0.0.1:0", "127.0.0.1"},
		"IPv6":             {"[::1]:0", "[::1]"},
	} {
		t.Run(name, func(t *testing.T) {
			taken, err := net.Listen("tcp", c.program)
			if err != nil {
				t.Skip("the program cannot listen: ", err)
			}
			defer taken.Close()
			own := fmt.Sprint(c.own, ":", taken.Addr().(*net.TCPAddr).Port)
			cfg := Config{Peers: []Peer{{"a", own}}, NoStateDir: true, Credentials: programSecret()}
			warnings, _ := cfg.Check(t.Context())
			_, err = Start(cfg)
			for _, text := range []string{fmt.Sprint(err), fmt.Sprint(warnings)} {
				if !strings.Contains(text, own+" already has a listener, in this process or") || strings.Contains(text, "agent") {
					t.Errorf("got %q, want the address, and no blame for an agent", text)
				}
			}
		})
	}
}

// withLateAddress returns the configuration of n0 on a machine that has its address once up is set.
func (progs *tlsPrograms) withLateAddress(up *atomic.Bool) Config {
	cfg := Config{Name: "n0", Credentials: programSecret(), NoStateDir: true}
	cfg.inputs().Listen = func(network, addr string) (net.Listener, error) {
		if !up.Load() {
			return nil, &net.OpError{Op: "listen", Net: network, Err: syscall.EADDRNOTAVAIL}
		}
		return progs.listen(addr), nil
	}
	return cfg
}

func TestMemberWaitsForItsAddress(t *testing.T) {
	const missing = "waits for its address 10.0.0.1:1, which its machine does not have"
	for _, delay := range []time.Duration{8 * time.Second, 2 * time.Minute} {
		withPrograms(t, delay.String(), func(t *testing.T, progs *tlsPrograms) {
			progs.peers = progs.peers[:2]
			var up atomic.Bool
			late := progs.run(progs.withLateAddress(&up))
			time.Sleep(delay)
			if err := late.Ready(); !errors.Is(err, ErrNotReady) || !strings.Contains(err.Error(), missing) {
				t.Errorf("Ready: %v, want %q", err, missing)
			}
			if got := progs.takeWarnings(); strings.Contains(got, "warning this node "+missing) != (delay > 10*time.Second) {
				t.Errorf("got the warnings\n%s", got)
			}
			up.Store(true)
			other := progs.run(Config{Credentials: programSecret(), Listener: progs.listen(progs.peers[1].Addr)})
			time.Sleep(programsStart)
			mustUnlock(t, mustLock(t, other.Mutex("x")))
			if err := late.Ready(); err != nil {
				t.Error(err)
			}
		})
	}
	withPrograms(t, "a copy of a member's configuration", func(t *testing.T, progs *tlsPrograms) {
		progs.runMembers(func(string) Credentials { return programSecret() })
		lease := mustLock(t, progs.members()[0].Mutex("leader"))
		clone := progs.run(progs.withLateAddress(new(atomic.Bool)))
		_, err := clone.Mutex("x", WithMaxWait(time.Minute)).Lock(t.Context())
		if err == nil || !strings.Contains(err.Error(), missing) {
			t.Errorf("the copy has got %v, want %q", err, missing)
		}
		if err := errors.Join(lease.Unlock(), progs.members()[0].Err()); err != nil {
			t.Errorf("the real member has got %v", err)
		}
	})
}

// The test assumes that this machine has no address in 192.0.2.0/24 or 2001:db8::/32.
func TestSecondProcessFailsWhileTheFirstWaitsForItsAddress(t *testing.T) {
	if runtime.GOOS != "linux" || os.Getenv("USES_MACOS_FILES") != "" { // .ci/macos sets the variable.
		t.Skip("only Linux reserves the port of a missing address")
	}
	for _, host := range []string{"192.0.2.1", "[2001:db8::1]"} {
		t.Run(host, func(t *testing.T) {
			cfg := Config{Name: "a", Peers: []Peer{{"a", host + ":0"}}, NoStateDir: true, Credentials: programSecret()}
			if warnings, _ := cfg.Check(t.Context()); !strings.Contains(fmt.Sprint(warnings), "which its machine does not have") {
				t.Errorf("Check warns %q", warnings)
			}
			first, err := Start(cfg)
			if errors.Is(err, syscall.EAFNOSUPPORT) {
				t.Skip(err)
			} else if err != nil {
				t.Fatal(err)
			}
			defer closeAll(t, []*Node{first})
			cfg.Listen, cfg.StateDir, cfg.NoStateDir = first.Status().Addr, filepath.Join(t.TempDir(), "state"), false
			if strings.HasSuffix(cfg.Listen, ":0") {
				t.Fatalf("the first process has the address %s, so it has not reserved a port", cfg.Listen)
			}
			if _, err := Start(cfg); !errors.Is(err, transport.ErrPortTaken) {
				t.Errorf("the second process has got %v", err)
			}
			if _, err := os.Stat(cfg.StateDir); err == nil {
				t.Error("the second process has touched its state directory")
			}
		})
	}
}

var errNoStart = errors.New("cannot start")

func (f *flooded) Start(h transport.Handler) error {
	go func() {
		defer close(f.delivered)
		for range 2000 {
			h.Deliver(node.Message{})
		}
	}()
	synctest.Wait()
	return errNoStart
}

func (f *flooded) Close(context.Context) error {
	<-f.delivered
	return nil
}

func TestStandaloneNodeGrantsAtOnce(t *testing.T) {
	cfg := insecureConfig()
	cfg.Name, cfg.Role, cfg.Peers = "dev", RoleStandalone, []Peer{{Name: "dev"}}
	cfg.LeaseTTL = time.Minute // This is longer than any stall of a busy machine.
	n, err := Start(cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer goleak.VerifyNone(t)
	defer n.Close(context.Background())
	ran := false
	err = n.Mutex("x").Do(t.Context(), func(ctx context.Context, _ *Lease) error {
		ran = ctx.Err() == nil
		return nil
	})
	if err != nil || !ran {
		t.Fatalf("Do: %v, ran %v, want nil and true", err, ran)
	}
}

func TestStartNamesThePortThatIsInUse(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	cfg := insecureConfig()
	cfg.LeaseTTL = 3 * time.Second
	cfg.Name, cfg.Peers, cfg.NoStateDir = "a", []Peer{{"a", l.Addr().String()}}, true
	if _, err := Start(cfg); err == nil || !strings.Contains(err.Error(), l.Addr().String()) {
		t.Errorf("Start on a taken port: %v, want an error that names %v", err, l.Addr())
	}
}

func TestStartDoesNotChangeTheConfig(t *testing.T) {
	cfg := insecureConfig()
	cfg.LeaseTTL = time.Second
	peers := freePeers(t, 1)
	cfg.Name, cfg.Peers, cfg.NoStateDir = "n01", peers, true
	n, err := Start(cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close(context.Background())
	if cfg.Listen != "" || cfg.Logger != nil || n.Status().Addr != peers[0].Addr {
		t.Errorf("config %+v, address %s; want the config as it was and %s", cfg, n.Status().Addr, peers[0].Addr)
	}
}

// flooded is a transport that fails to start after it has delivered many messages.
type flooded struct {
	transport.Transport
	delivered chan struct{}
}

func TestFailedStartReturnsWhileMessagesArrive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := insecureConfig()
		cfg.LeaseTTL = 3 * time.Second
		cfg.Name, cfg.Peers, cfg.NoStateDir = "a", []Peer{{"a", "a:1"}}, true
		cfg.inputs().Transport = &flooded{delivered: make(chan struct{})}
		cfg.inputs().NewMutex = testbed.NewMutex
		if _, err := Start(cfg); !errors.Is(err, errNoStart) {
			t.Errorf("Start: %v, want %v", err, errNoStart)
		}
	})
}
