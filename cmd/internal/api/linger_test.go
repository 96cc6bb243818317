package api

import (
	"context"
	"io"
	"net"
	"testing"
	"time"

	"github.com/sirupsen/logrus"

	"github.com/treequorum/dmutex/dmutex/dmutextest/still"
)

// The last line reaches a caller that is just sending a ping: the server does not
// close a connection on which something is under way, which would reset it.
func TestLastLineReachesWhoSends(t *testing.T) {
	still.Try(t, func(t testing.TB) {
		const tries = 200
		began := time.Now()
		w := &world{t: t, node: &fakeNode{calls: make(chan *fakeCall, 1)}, began: began}
		log := logrus.New()
		log.SetOutput(io.Discard)
		server := NewServer(ServerConfig{Node: w.node, TTL: time.Minute, Clock: w.clock, Processes: &fakeProcesses{}, Log: log})
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		served := make(chan error, 1)
		go func() { served <- server.Serve(listener) }()
		client := NewClient(listener.Addr().String(), w.clock, "")
		for i := range tries {
			hold, err := client.open(t.Context(), "nightly", Hello{})
			if err != nil {
				t.Fatal(err)
			}
			lease := newFakeLease(w.clock() + time.Minute)
			(<-w.node.calls).answer <- outcome{lease: lease}
			pings := make(chan struct{})
			go func() {
				defer close(pings)
				for hold.ping() == nil { // ends with the connection
				}
			}()
			if last, err := lastState(hold, func() { lease.lose("cut off") }); err != nil || last.State != KindLost {
				t.Errorf("try %d: the stream ends with %+v, %v, want %q", i, last, err, KindLost)
			}
			hold.Close()
			<-pings
		}
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		if err := server.Shutdown(ctx, keepNode); err != nil {
			t.Error(err)
		}
		if err := <-served; err != nil {
			t.Error(err)
		}
	})
}

// lastState calls lose once the lock is held, and reads to the end.
func lastState(hold *Hold, lose func()) (State, error) {
	var last State
	for {
		state, err := hold.next()
		switch {
		case err == io.EOF: //nolint:errorlint // what a stream that was whole ends with
			return last, nil
		case err != nil:
			return last, err
		case state.State == KindHeld && last.State != KindHeld:
			lose()
		case state.State == KindLost:
			return state, nil
		}
		last = state
	}
}

// A body that is announced and does not come keeps no connection for long, with a token
// or without one, whatever the path.
func TestBodyThatDoesNotComeIsNotWaitedFor(t *testing.T) {
	for _, head := range []string{"POST /v1/locks/a", "GET /healthz", "GET /v1/status"} {
		inWorld(t, 0, func(t *testing.T, w *world) {
			w.server.SetToken("0123456789abcdef")
			conn, err := w.listener.dial(t.Context(), "tcp", "")
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			if _, err := io.WriteString(conn, head+" HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: 1000\r\n\r\n"); err != nil {
				t.Fatal(err)
			}
			began := time.Now()
			if err := conn.SetReadDeadline(began.Add(10 * time.Minute)); err != nil {
				t.Fatal(err)
			}
			_, _ = io.Copy(io.Discard, conn)
			if took := time.Since(began); took > 2*helloTimeout {
				t.Errorf("%s: the connection was kept for %v, want at most %v", head, took, 2*helloTimeout)
			}
		})
	}
}
