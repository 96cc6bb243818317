package api

import (
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// withConns runs f with a server that may have 12 connections, 8 of them for holders and waiters.
func withConns(t *testing.T, f func(t *testing.T, w *world)) {
	t.Helper()
	inWorld(t, 0, func(t *testing.T, w *world) {
		w.sleep(0)
		w.server.cfg.MaxConns = func() int { return 12 }
		f(t, w)
	})
}

func TestStatusIsAnsweredWhileOthersOccupyAllConnections(t *testing.T) {
	for name, request := range map[string]string{
		"silent":     "",
		"keep-alive": "GET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n",
		"watching":   "GET /v1/watch HTTP/1.1\r\nHost: localhost\r\n\r\n",
		"waiting":    "POST /v1/locks/a HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n3\r\n{}\n\r\n",
	} {
		t.Run(name, func(t *testing.T) {
			withConns(t, func(t *testing.T, w *world) {
				began := time.Now()
				for range 36 {
					conn, err := w.listener.dial(t.Context(), "", "")
					if err != nil {
						t.Fatal(err)
					}
					defer func() { _ = conn.Close() }()
					go func(conn net.Conn) {
						_, _ = io.WriteString(conn, request)
						_, _ = io.Copy(io.Discard, conn)
					}(conn)
				}
				if _, err := w.client.Status(t.Context()); err != nil || time.Since(began) > time.Second {
					t.Errorf("got %v after %v, want an answer within 1s", err, time.Since(began))
				}
			})
		})
	}
}

func TestNewCallersLeaveRoomForClaims(t *testing.T) {
	withConns(t, func(t *testing.T, w *world) {
		w.node.mu.Lock()
		w.node.left = map[string]*fakeLease{"ticket": newFakeLease(w.clock() + testTTL)}
		w.node.mu.Unlock()
		for range 7 {
			w.ask("nightly", Hello{})
		}
		_, err := w.client.open(t.Context(), "nightly", Hello{})
		if refusal, ok := errors.AsType[*Error](err); !ok || refusal.Code != CodeOverloaded || !strings.Contains(refusal.Message, "open files") {
			t.Errorf("the eighth new caller got %v, want %q with advice on open files", err, CodeOverloaded)
		}
		if err := w.server.enter(true); err != nil {
			t.Errorf("the claim got %v, want the reserved place", err)
		}
	})
}

func TestBusyKeepAliveClientsDoNotKeepOthersOut(t *testing.T) {
	withConns(t, func(t *testing.T, w *world) {
		done := make(chan struct{})
		for range 12 {
			client := &http.Client{Transport: &http.Transport{DialContext: w.listener.dial}}
			go func() {
				defer func() { done <- struct{}{} }()
				defer client.CloseIdleConnections()
				for range 30 {
					if response, err := client.Get("http://localhost/healthz"); err == nil {
						_, _ = io.Copy(io.Discard, response.Body)
						_ = response.Body.Close()
					}
					time.Sleep(100 * time.Millisecond)
				}
			}()
		}
		w.sleep(time.Second / 2)
		began := time.Now()
		if _, err := w.client.Status(t.Context()); err != nil || time.Since(began) > time.Second {
			t.Errorf("got %v after %v, want an answer within 1s", err, time.Since(began))
		}
		for range 12 {
			<-done
		}
	})
}

func TestLocksHeldOverHTTPDoNotCountAsConnections(t *testing.T) {
	atSite(t, 1, false, func(_ *testing.T, s *site) {
		synctest.Wait()
		s.server.cfg.MaxConns = func() int { return 3 } // Two callers may keep a connection open.
		for _, name := range []string{"x", "y", "z"} {
			s.want("200", name+"/acquire", "")
		}
	})
}
