package server

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"path/filepath"
	"testing"
	"time"

	"github.com/sirupsen/logrus"

	"github.com/treequorum/dmutex/dmutex/x/api/access"
)

// An arrival is a connection that waits in the kernel's backlog.
type arrival struct {
	input string
	leave func(net.Conn) error // It is called after the input has been sent.
}

func stay(net.Conn) error { return nil }

func resetConn(c net.Conn) error { return errors.Join(c.(*net.TCPConn).SetLinger(0), c.Close()) }

// isAccepted reports whether a listener passes an arrival on, or only the connection behind it.
func isAccepted(t *testing.T, listener net.Listener, secure bool, a arrival) bool {
	t.Helper()
	next := arrival{"GET /next HTTP/1.1\r\n\r\n", stay}
	for _, a := range []arrival{a, next} {
		conn, err := net.Dial(listener.Addr().Network(), listener.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		_, err = io.WriteString(conn, a.input)
		if err := errors.Join(err, a.leave(conn)); err != nil {
			t.Fatal(err)
		}
	}
	time.Sleep(20 * time.Millisecond) // The kernel may deliver the packets after the calls have returned.
	limiter := newLimitedServer(nil, func() int { return 100 }, nil, &Config{Log: logrus.New()}).limiter
	if secure {
		limiter.tls = new(tls.Config)
	}
	accepted, err := (&limitedListener{Listener: listener, limiter: limiter}).Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer accepted.Close()
	input := make([]byte, 4<<10)
	n, _ := accepted.(*conn).socket.Conn.Read(input)
	if got := string(input[:n]); got != a.input && got != next.input {
		t.Fatalf("the accepted connection has the input %q", got)
	}
	return string(input[:n]) == a.input
}

// During a flood, most connections in the kernel's backlog belong to callers that have given up. A
// holder that needs a new connection waits behind them.
func TestAbandonedConnsAreClosedAtOnce(t *testing.T) {
	port := func(*testing.T) (net.Listener, error) { return net.Listen("tcp", "127.0.0.1:0") }
	socket := func(t *testing.T) (net.Listener, error) {
		return access.ListenSocket(filepath.Join(t.TempDir(), "s"))
	}
	acquire := post("x/acquire", `{"wait_ms":1000}`)
	renew := post("x/renew", `{}`)
	const inspect = "GET /v1/locks/acquire HTTP/1.1\r\n\r\n"
	const hello = "\x16\x03\x01"
	for name, test := range map[string]struct {
		listen   func(*testing.T) (net.Listener, error)
		secure   bool
		arrival  arrival
		accepted bool
	}{
		"acquire":               {port, false, arrival{acquire, stay}, true},
		"acquire, half-closed":  {port, false, arrival{acquire, closeWrite}, false},
		"acquire, closed":       {port, false, arrival{acquire, net.Conn.Close}, false},
		"acquire, reset":        {port, false, arrival{acquire, resetConn}, false},
		"renew, closed":         {port, false, arrival{renew, net.Conn.Close}, true},
		"inspect, half-closed":  {port, false, arrival{inspect, closeWrite}, true},
		"nothing, closed":       {port, false, arrival{"", net.Conn.Close}, false},
		"nothing, reset":        {port, false, arrival{"", resetConn}, false},
		"hello":                 {port, true, arrival{hello, stay}, true},
		"hello, closed":         {port, true, arrival{hello, net.Conn.Close}, false},
		"local acquire":         {socket, true, arrival{acquire, stay}, true},
		"local acquire, closed": {socket, true, arrival{acquire, net.Conn.Close}, false},
		"local renew, closed":   {socket, true, arrival{renew, net.Conn.Close}, true},
	} {
		t.Run(name, func(t *testing.T) {
			listener, err := test.listen(t)
			if err != nil {
				t.Fatal(err)
			}
			defer listener.Close()
			if got := isAccepted(t, listener, test.secure, test.arrival); got != test.accepted {
				t.Errorf("accepted: got %v, want %v", got, test.accepted)
			}
		})
	}
}
