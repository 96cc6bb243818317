package rig

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/internal/hidden"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/transport/lab/testca"
)

// KeyDir returns the credentials of a directory that has p and trusts the given CAs.
func KeyDir(t testing.TB, trusted []byte, p testca.Pair) dmutex.Credentials {
	t.Helper()
	dir := t.TempDir()
	WriteCredentials(t, dir, map[string][]byte{"ca.crt": trusted, "tls.crt": p.Cert, "tls.key": p.Key})
	return dmutex.KeyDir(dir)
}

// WriteCredentials writes files into a credentials directory.
func WriteCredentials(t testing.TB, dir string, texts map[string][]byte) {
	t.Helper()
	for name, text := range texts {
		if err := os.WriteFile(filepath.Join(dir, name), text, 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

// TLSPrograms adds what programs bring to a cluster with TCP: their own sockets and certificates,
// and a listener for warnings.
type TLSPrograms struct {
	*Cluster

	CA    *testca.CA
	Dials atomic.Int64

	mu       sync.Mutex
	warnings []string
}

// ProgramsStart is the time after which the members of TLSPrograms grant locks.
const ProgramsStart = 20 * time.Second

// WithPrograms runs a subtest in virtual time, with three members that have not started.
func WithPrograms(t *testing.T, name string, test func(t *testing.T, progs *TLSPrograms)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			cl := New(t, Options{Members: 3, TCP: true})
			test(t, &TLSPrograms{Cluster: cl, CA: testca.New(t)})
		})
	})
}

// Run starts a node with the peers, the network and the clock of the cluster.
func (progs *TLSPrograms) Run(cfg dmutex.Config) *dmutex.Node {
	progs.T.Helper()
	cfg.Dial = func(ctx context.Context, _, addr string) (net.Conn, error) {
		progs.Dials.Add(1)
		return progs.Dial(ctx, netip.MustParseAddrPort(addr))
	}
	cfg.OnEvent = func(e status.Event) {
		if e.Kind == status.EventWarning || e.Kind == status.EventLosing || e.Kind == status.EventMemberDown {
			progs.mu.Lock()
			defer progs.mu.Unlock()
			progs.warnings = append(progs.warnings, fmt.Sprintln(e.Kind, e.Message, e.Err))
		}
	}
	cfg.NoStateDir = true
	return progs.launch(cfg)
}

// RunMembers starts the members, which find their own names, and waits until they grant locks.
func (progs *TLSPrograms) RunMembers(credentials func(name string) dmutex.Credentials) {
	for _, p := range progs.Peers {
		n := progs.Run(dmutex.Config{Credentials: credentials(p.Name), Listener: progs.Listen(p.Addr)})
		_, _ = progs.Hosts.Start(p.Name, func(hidden.Inputs) (*dmutex.Node, error) { return n, nil }) // It runs.
	}
	time.Sleep(ProgramsStart)
	progs.TakeWarnings()
}

// TakeWarnings returns the warnings of all nodes since the previous call.
func (progs *TLSPrograms) TakeWarnings() string {
	progs.mu.Lock()
	defer progs.mu.Unlock()
	defer func() { progs.warnings = nil }()
	return strings.Join(progs.warnings, "")
}

// IssueFor returns a certificate for servers and clients, whose only name is a DNS name or a URI.
func IssueFor(ca *testca.CA, name string, options ...testca.Option) *tls.Certificate {
	return ca.KeyPair(ca.Server(name, append(options, func(c *x509.Certificate) {
		if uri, _ := url.Parse(name); uri.Scheme != "" {
			c.DNSNames, c.URIs = nil, []*url.URL{uri}
		}
	})...))
}

// Static returns the TLS configuration of a program with one certificate.
func (progs *TLSPrograms) Static(name string, options ...testca.Option) *tls.Config {
	return &tls.Config{RootCAs: progs.CA.Pool(), Certificates: []tls.Certificate{*IssueFor(progs.CA, name, options...)}}
}

// Asking returns the TLS configuration of a program that asks get for each certificate.
func (progs *TLSPrograms) Asking(get func() (*tls.Certificate, error)) *tls.Config {
	return &tls.Config{
		RootCAs:        progs.CA.Pool(),
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return get() },
	}
}

// ByDNSName accepts NAME.members.test and NAME.clients.test.
func ByDNSName(cert *x509.Certificate) (dmutex.Identity, error) {
	name, domain, _ := strings.Cut(cmp.Or(cert.DNSNames...), ".")
	if domain != "members.test" && domain != "clients.test" {
		return dmutex.Identity{}, errors.New("it belongs to another service")
	}
	return dmutex.Identity{Name: name, Member: domain == "members.test"}, nil
}

// RunImpostor starts a node that claims to be n2, on connections with the forged certificate.
func (progs *TLSPrograms) RunImpostor(forged *tls.Certificate) {
	hostile := testca.InsecureConfig(progs.T, testca.Pair{}, dmutex.ALPN)
	hostile.Certificates = []tls.Certificate{*forged}
	cfg := dmutex.Config{Name: "n2", NoStateDir: true, Credentials: dmutex.Insecure()}
	cfg.Listener = tls.NewListener(progs.Listen(progs.Peers[2].Addr), hostile)
	cfg.Dial = func(ctx context.Context, _, addr string) (net.Conn, error) {
		conn, err := progs.Dial(ctx, netip.MustParseAddrPort(addr))
		if err != nil {
			return nil, err
		}
		return abruptConn{tls.Client(conn, hostile), conn}, nil
	}
	progs.launch(cfg)
}

// abruptConn closes a TLS connection without an alert.
type abruptConn struct {
	net.Conn

	raw net.Conn
}

func (c abruptConn) Close() error { return c.raw.Close() }

// ProgramSecret returns credentials that all nodes of a test can share.
func ProgramSecret() dmutex.Credentials { return dmutex.Secret(strings.Repeat("s", 32)) }

// ListenOnLoopback opens a real port until the test ends.
func ListenOnLoopback(t *testing.T) net.Listener {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	return l
}

// QueueListener accepts the connections that a program passes to it.
type QueueListener struct {
	At     netip.AddrPort
	Conns  chan net.Conn
	Closed chan struct{}
}

// Addr implements net.Listener.
func (l *QueueListener) Addr() net.Addr { return net.TCPAddrFromAddrPort(l.At) }

// Close implements net.Listener.
func (l *QueueListener) Close() error { close(l.Closed); return nil }

// Accept implements net.Listener.
func (l *QueueListener) Accept() (net.Conn, error) {
	select {
	case conn := <-l.Conns:
		return conn, nil
	case <-l.Closed:
		return nil, net.ErrClosed
	}
}

// WithLateAddress returns the configuration of n0 on a machine that has its address once up is set.
func (progs *TLSPrograms) WithLateAddress(up *atomic.Bool) dmutex.Config {
	cfg := dmutex.Config{Name: "n0", Credentials: ProgramSecret(), NoStateDir: true}
	hidden.Pointer(&cfg).Listen = func(network, addr string) (net.Listener, error) {
		if !up.Load() {
			return nil, &net.OpError{Op: "listen", Net: network, Err: syscall.EADDRNOTAVAIL}
		}
		return progs.Listen(addr), nil
	}
	return cfg
}
