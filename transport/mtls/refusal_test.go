package mtls_test

import (
	"context"
	"io"
	"net"
	"os"
	"syscall"
	"testing"

	"github.com/treequorum/dmutex/transport/lab/testca"
	"github.com/treequorum/dmutex/transport/mtls"
)

// brokenConn accepts all writes and fails all reads with err.
type brokenConn struct {
	net.Conn
	err error
}

func (c brokenConn) Read([]byte) (int, error)    { return 0, c.err }
func (c brokenConn) Write(p []byte) (int, error) { return len(p), nil }
func (c brokenConn) Close() error                { return nil }

// A node that stops closes its connections in the middle of their handshakes. That is not a TLS
// failure at either end. A handshake that stalls is still a failure.
func TestInterruptedHandshakeIsNotATLSFailure(t *testing.T) {
	ca := testca.New(t)
	creds := ca.Credentials(ca.Member("c", "a"))
	for _, test := range []struct {
		err              error
		accepted, dialed mtls.Reason
	}{
		{net.ErrClosed, "none", "none"},
		{context.Canceled, "none", "none"},
		{io.EOF, "none", mtls.ReasonByPeer},
		{syscall.ECONNRESET, "none", mtls.ReasonByPeer},
		{syscall.EPIPE, "none", mtls.ReasonByPeer},
		{os.ErrDeadlineExceeded, mtls.ReasonOther, mtls.ReasonOther},
	} {
		conn := brokenConn{err: &net.OpError{Op: "read", Err: test.err}}
		if _, err := creds.Server(t.Context(), conn, admitAll); err == nil || reason(err) != test.accepted {
			t.Errorf("accepted connection, %v: got %v, want the reason %q", test.err, err, test.accepted)
		}
		if _, err := creds.Client(t.Context(), conn, member("b")); err == nil || reason(err) != test.dialed {
			t.Errorf("dialed connection, %v: got %v, want the reason %q", test.err, err, test.dialed)
		}
	}
}

func TestServerReportsThatItsCertificateWasRejected(t *testing.T) {
	ca, other := testca.New(t), testca.New(t)
	x, y := pipe(t)
	done := server(ca.Credentials(ca.Member("c", "b")), y)
	_, _ = other.Credentials(other.Member("c", "a")).Client(t.Context(), x, member("b"))
	if err := <-done; reason(err) != mtls.ReasonRejected {
		t.Errorf("got %v, want the reason %q", err, mtls.ReasonRejected)
	}
}
