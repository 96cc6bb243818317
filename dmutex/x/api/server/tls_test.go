package server

import (
	"context"
	"crypto/tls"
	"net"
	"net/netip"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
	"github.com/treequorum/dmutex/node/lab/testsize"
	"github.com/treequorum/dmutex/transport/lab/testca"
)

// certify returns a certificate for a host, and the configuration of a caller that trusts its CA.
func certify(t *testing.T, host string) (*tls.Certificate, *tls.Config) {
	t.Helper()
	ca := testca.New(t)
	return ca.KeyPair(ca.Server(host)), &tls.Config{RootCAs: ca.Pool(), MinVersion: tls.VersionTLS12}
}

// serveOnLoopback starts a server whose locks are all busy, and returns its port.
func serveOnLoopback(t *testing.T, cert *tls.Certificate) string {
	t.Helper()
	node := &fakeNode{}
	cfg := Config{
		Node: node, Clock: func() time.Duration { return time.Hour }, Log: quietLog(), Tokens: []string{testToken}, AnyHost: true,
	}
	if cert != nil {
		cfg.Certificate = func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return cert, nil }
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := New(cfg)
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(func() { _ = server.http.server.Close() })
	return strings.TrimPrefix(listener.Addr().String(), "127.0.0.1")
}

// Each name has two addresses, of which the first refuses connections.
func TestTLSVerifiesTheNameAndExplainsMistakes(t *testing.T) {
	testsize.SkipUnlessFull(t)
	cert, trust := certify(t, "agents.example")
	_, otherCA := certify(t, "agents.example")
	secure, plain := serveOnLoopback(t, cert), serveOnLoopback(t, nil)
	later := trust.Clone()
	later.Time = func() time.Time { return time.Now().AddDate(2, 0, 0) }
	for name, test := range map[string]struct {
		addr  string
		trust *tls.Config
		want  string
	}{
		"the right name":  {"https://agents.example" + secure, trust, "busy"},
		"another name":    {"https://other.example" + secure, trust, "use a host that the agent's certificate lists"},
		"the IP address":  {"https://127.0.0.1" + secure, trust, "use a host that the agent's certificate lists"},
		"another CA":      {"https://agents.example" + secure, otherCA, "--api-ca-file"},
		"an expired one":  {"https://agents.example" + secure, later, "check the clock"},
		"HTTP to TLS":     {"http://agents.example" + secure, nil, "requires TLS: write its address as https://"},
		"TLS to HTTP":     {"https://agents.example" + plain, trust, "does not use TLS"},
		"after a bad one": {"https://other.example" + secure + ",https://agents.example" + secure, trust, "busy"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := client.New(client.Config{
				Addr: test.addr, TLS: test.trust, Token: testToken,
				Lookup: func(context.Context, string, string) ([]netip.Addr, error) {
					return []netip.Addr{netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("127.0.0.1")}, nil
				},
				Dial: func(ctx context.Context, network, addr string) (net.Conn, error) {
					if !strings.HasPrefix(addr, "127.") {
						return nil, syscall.ECONNREFUSED
					}
					return new(net.Dialer).DialContext(ctx, network, addr)
				},
			})
			defer c.Close()
			_, err := c.Value(t.Context(), "", time.Second) // The empty name is refused without the node.
			if status.CodeOf(err) == status.CodeBadRequest {
				_, err = c.TryLock(t.Context(), "x", client.Options{})
			}
			if got := string(status.CodeOf(err)) + err.Error(); !strings.Contains(got, test.want) {
				t.Errorf("got %q, want %q", got, test.want)
			}
		})
	}
}
