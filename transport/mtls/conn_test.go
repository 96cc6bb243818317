package mtls_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/treequorum/dmutex/transport/lab/testca"
	"github.com/treequorum/dmutex/transport/mtls"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func member(name string) mtls.Identity {
	return mtls.Identity{Cluster: "c", Role: mtls.RoleMember, Name: name}
}

// pipe returns both ends of a loopback connection, with deadlines set.
func pipe(t *testing.T) (a, b net.Conn) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	if a, err = net.Dial("tcp", l.Addr().String()); err != nil {
		t.Fatal(err)
	}
	if b, err = l.Accept(); err != nil {
		t.Fatal(err)
	}
	for _, c := range []net.Conn{a, b} {
		t.Cleanup(func() { c.Close() })
		if err := c.SetDeadline(time.Now().Add(20 * time.Second)); err != nil {
			t.Fatal(err)
		}
	}
	return a, b
}

// server runs the accepting end of a handshake and reports its result.
func server(c *mtls.Credentials, raw net.Conn) <-chan error {
	done := make(chan error, 1)
	go func() {
		conn, err := c.Server(context.Background(), raw, admitAll)
		if err != nil {
			raw.Close()
		} else {
			_, err = conn.Write([]byte("hello"))
		}
		done <- err
	}()
	return done
}

func reason(err error) mtls.Reason {
	if e, ok := errors.AsType[*mtls.Error](err); ok {
		return e.Reason
	}
	return "none"
}

func usages(u ...x509.ExtKeyUsage) func(*x509.Certificate) {
	return func(c *x509.Certificate) { c.ExtKeyUsage = u }
}

func TestMembersAuthenticateEachOther(t *testing.T) {
	ca := testca.New(t)
	a, b := ca.Credentials(ca.Member("c", "a")), ca.Credentials(ca.Member("c", "b"))
	x, y := pipe(t)
	done := server(b, y)
	conn, err := a.Client(t.Context(), x, member("b"))
	if err != nil {
		t.Fatal(err)
	}
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	if conn.Peer() != member("b") || conn.ConnectionState().NegotiatedProtocol != mtls.Protocol || conn.ConnectionState().Version != tls.VersionTLS13 {
		t.Errorf("at the other end is %v with %q, TLS %x", conn.Peer(), conn.ConnectionState().NegotiatedProtocol, conn.ConnectionState().Version)
	}
	y.Close() // A killed process sends no close_notify alert either.
	if got, err := io.ReadAll(conn); string(got) != "hello" || err != nil {
		t.Errorf("read %q, %v; want hello and a clean end", got, err)
	}
}

func TestServerRefusesInvalidClients(t *testing.T) {
	ca, other := testca.New(t), testca.New(t)
	b := ca.Credentials(ca.Member("c", "b"))
	alpn := []string{mtls.Protocol}
	for name, c := range map[string]struct {
		pair      testca.Pair
		protocols []string
		change    func(*tls.Config)
		want      mtls.Reason
	}{
		"none":            {testca.Pair{}, alpn, nil, mtls.ReasonNoCertificate},
		"another CA":      {other.Member("c", "a"), alpn, nil, mtls.ReasonUnknownCA},
		"expired":         {ca.Member("c", "a", testca.Expired), alpn, nil, mtls.ReasonExpired},
		"not valid yet":   {ca.Member("c", "a", testca.NotYetValid), alpn, nil, mtls.ReasonNotYetValid},
		"another cluster": {ca.Member("d", "a"), alpn, nil, mtls.ReasonWrongName},
		"no identity":     {ca.Member("c", "a", func(c *x509.Certificate) { c.URIs = nil }), alpn, nil, mtls.ReasonWrongName},
		"a CA":            {ca.Member("c", "a", func(c *x509.Certificate) { c.IsCA, c.BasicConstraintsValid = true, true }), alpn, nil, mtls.ReasonWrongRole},
		"two identities":  {ca.Member("c", "a", func(c *x509.Certificate) { c.URIs = append(c.URIs, c.URIs[0]) }), alpn, nil, mtls.ReasonWrongName},
		"client only, for a member": {
			ca.Member("c", "a", usages(x509.ExtKeyUsageClientAuth)), alpn, nil, mtls.ReasonWrongRole,
		},
		"server only":      {ca.Client("c", "a", usages(x509.ExtKeyUsageServerAuth)), alpn, nil, mtls.ReasonWrongRole},
		"no protocol":      {ca.Member("c", "a"), nil, nil, mtls.ReasonOther},
		"unknown protocol": {ca.Member("c", "a"), []string{"h2"}, nil, mtls.ReasonOther},
		"TLS 1.2":          {ca.Member("c", "a"), alpn, func(c *tls.Config) { c.MaxVersion = tls.VersionTLS12 }, mtls.ReasonOther},
	} {
		t.Run(name, func(t *testing.T) {
			x, y := pipe(t)
			done := server(b, y)
			config := testca.InsecureConfig(t, c.pair, c.protocols...)
			if c.change != nil {
				c.change(config)
			}
			got, err := io.ReadAll(tls.Client(x, config))
			if len(got) > 0 || err == nil {
				t.Errorf("the refused peer read %q, %v; want nothing and an error", got, err)
			}
			if err := <-done; reason(err) != c.want {
				t.Errorf("server error: %v, want %q", err, c.want)
			}
		})
	}
}

func TestClientRefusesImpostors(t *testing.T) {
	ca, other := testca.New(t), testca.New(t)
	a := ca.Credentials(ca.Member("c", "a"))
	alpn := []string{mtls.Protocol}
	for name, c := range map[string]struct {
		pair      testca.Pair
		protocols []string
		want      mtls.Reason
	}{
		"another CA":      {other.Member("c", "b"), alpn, mtls.ReasonUnknownCA},
		"expired":         {ca.Member("c", "b", testca.Expired), alpn, mtls.ReasonExpired},
		"not valid yet":   {ca.Member("c", "b", testca.NotYetValid), alpn, mtls.ReasonNotYetValid},
		"another name":    {ca.Member("c", "x"), alpn, mtls.ReasonWrongName},
		"another cluster": {ca.Member("d", "b"), alpn, mtls.ReasonWrongName},
		"client": {
			ca.Client("c", "b", usages(x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth)), alpn, mtls.ReasonWrongRole,
		},
		"client's usage": {ca.Client("c", "b"), alpn, mtls.ReasonWrongRole},
		"no protocol":    {ca.Member("c", "b"), nil, mtls.ReasonOther},
	} {
		t.Run(name, func(t *testing.T) {
			x, y := pipe(t)
			done := make(chan error, 1)
			go func() {
				s := tls.Server(y, testca.InsecureConfig(t, c.pair, c.protocols...))
				err := s.Handshake()
				if err == nil && len(s.ConnectionState().PeerCertificates) > 0 {
					err = errors.New("it was shown a certificate")
				}
				y.Close()
				done <- err
			}()
			_, err := a.Client(t.Context(), x, member("b"))
			if reason(err) != c.want {
				t.Errorf("client error: %v, want %q", err, c.want)
			}
			x.Close()
			if err := <-done; err == nil || strings.Contains(err.Error(), "shown") {
				t.Errorf("the imposter's handshake: %v, want an error", err)
			}
		})
	}
	t.Run("plain", func(t *testing.T) {
		x, y := pipe(t)
		if _, err := y.Write([]byte("DMX\x01hello")); err != nil {
			t.Fatal(err)
		}
		if _, err := a.Client(t.Context(), x, member("b")); reason(err) != mtls.ReasonPlain {
			t.Errorf("client error: %v, want %q", err, mtls.ReasonPlain)
		}
	})
	t.Run("closes the connection", func(t *testing.T) {
		x, y := pipe(t)
		y.Close()
		if _, err := a.Client(t.Context(), x, member("b")); reason(err) != mtls.ReasonByPeer {
			t.Errorf("client error: %v, want %q", err, mtls.ReasonByPeer)
		}
	})
}

// Without session tickets, a peer cannot resume a session after its CA was removed.
func TestSessionsAreNotResumed(t *testing.T) {
	ca := testca.New(t)
	b := ca.Credentials(ca.Member("c", "b"))
	config := testca.InsecureConfig(t, ca.Member("c", "a"), mtls.Protocol)
	config.ClientSessionCache = tls.NewLRUClientSessionCache(4)
	config.ServerName = "b"
	for range 2 {
		x, y := pipe(t)
		done := server(b, y)
		conn := tls.Client(x, config)
		var five [5]byte
		if _, err := io.ReadFull(conn, five[:]); err != nil {
			t.Fatal(err)
		}
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		if conn.ConnectionState().DidResume {
			t.Error("a session was resumed")
		}
	}
	if _, ok := config.ClientSessionCache.Get("b"); ok {
		t.Error("the client has a ticket")
	}
}

func TestHandshakeIsBounded(t *testing.T) {
	ca := testca.New(t)
	x, y := pipe(t)
	done := server(ca.Credentials(ca.Member("c", "b")), y)
	const claimed = 60 << 10 // crypto/tls accepts a ClientHello of up to 64 KiB.
	hello := append([]byte{1, 0, claimed >> 8, 0}, make([]byte, claimed)...)
	sent := 0
	for len(hello) > 0 {
		n := min(len(hello), 16<<10)
		record := binary.BigEndian.AppendUint16([]byte{0x16, 3, 1}, uint16(n))
		if _, err := x.Write(append(record, hello[:n]...)); err != nil {
			break
		}
		hello, sent = hello[n:], sent+n
	}
	if err := <-done; reason(err) != mtls.ReasonOther || !strings.Contains(err.Error(), "32768 bytes") {
		t.Errorf("after %d bytes server error: %v, want the limit of 32768 bytes", sent, err)
	}
}

func TestRecheckDetectsExpiryAndRemovedCA(t *testing.T) {
	ca, next := testca.New(t), testca.New(t)
	a, pair := ca.Credentials(ca.Member("c", "a")), ca.Member("c", "b", testca.ValidFor(time.Hour))
	b := ca.Credentials(pair)
	x, y := pipe(t)
	done := server(b, y)
	conn, err := a.Client(t.Context(), x, member("b"))
	if err != nil {
		t.Fatal(err)
	}
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	if err := conn.Recheck(time.Now()); err != nil {
		t.Errorf("at once: %v", err)
	}
	if err := conn.Recheck(time.Now().Add(59 * time.Minute)); err != nil {
		t.Errorf("a minute before the end: %v", err)
	}
	if err := conn.Recheck(time.Now().Add(61 * time.Minute)); reason(err) != mtls.ReasonExpired {
		t.Errorf("a minute after the end: %v, want %q", err, mtls.ReasonExpired)
	}
	changed := a.Changed()
	replace := func(roots []byte, p testca.Pair) {
		t.Helper()
		if err := a.Replace(testca.Credentials(t, roots, p)); err != nil {
			t.Fatal(err)
		}
	}
	replace(append(append([]byte(nil), ca.PEM...), next.PEM...), next.Member("c", "a"))
	select {
	case <-changed:
	default:
		t.Error("Changed did not report the replacement")
	}
	if err := conn.Recheck(time.Now()); err != nil {
		t.Errorf("with both CAs: %v", err)
	}
	replace(next.PEM, next.Member("c", "a"))
	if err := conn.Recheck(time.Now()); reason(err) != mtls.ReasonUnknownCA {
		t.Errorf("without the old CA: %v, want %q", err, mtls.ReasonUnknownCA)
	}
}

// A CA file that is damaged or still being written is refused as a whole. Trusting only its
// readable part would close all connections that depend on the other CAs.
func TestDamagedCAFileIsRefused(t *testing.T) {
	ca, other := testca.New(t), testca.New(t)
	node := ca.Member("c", "a")
	half := other.PEM[:len(other.PEM)/2]
	for name, text := range map[string][]byte{
		"the second is truncated": slices.Concat(ca.PEM, half),
		"the first is truncated":  slices.Concat(half, ca.PEM),
	} {
		if _, err := mtls.New(text, node.Cert, node.Key); err == nil || !strings.Contains(err.Error(), "2 certificates begin, but only ") {
			t.Errorf("%s: %v, want an error that counts them", name, err)
		}
	}
	if _, err := mtls.New(slices.Concat([]byte("# both\n"), ca.PEM, []byte("\n"), other.PEM), node.Cert, node.Key); err != nil {
		t.Errorf("two complete certificates with text between them: %v", err)
	}
}

func admitAll(bool) bool { return true }
