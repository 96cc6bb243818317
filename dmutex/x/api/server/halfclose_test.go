package server

import (
	"bufio"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
)

// sendAndShut sends a request and shuts down the sending side of the connection.
func sendAndShut(t *testing.T, conn net.Conn, request string) {
	t.Helper()
	if _, err := io.WriteString(conn, request); err != nil {
		t.Fatal(err)
	}
	if err := conn.(interface{ CloseWrite() error }).CloseWrite(); err != nil {
		t.Fatal(err)
	}
}

func wantResponse(t *testing.T, conn io.Reader, request, want string) {
	t.Helper()
	response, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		t.Fatalf("%.50q: %v", request, err)
	}
	defer response.Body.Close()
	if body, err := io.ReadAll(response.Body); response.StatusCode != http.StatusOK || !strings.Contains(string(body), want) || err != nil {
		t.Errorf("%.50q: got %s, %q and %v, want 200 and %q", request, response.Status, body, err, want)
	}
}

func TestCallerThatHalfClosesGetsItsResponse(t *testing.T) {
	atSite(t, 3, true, func(t *testing.T, s *site) {
		s.cluster.Links().SetAll(func(string, string) lab.Link { return lab.Link{Delay: 20 * time.Millisecond} })
		lease := s.want("200", "x/acquire", `{"ttl_ms":20000}`)
		header := []string{wire.SecretHeader + ": " + lease.Secret, wire.SequenceHeader + ": 1"}
		for _, test := range [][2]string{
			{post("x/watch", lease.with(`"wait_ms":500,"token":true`)), `"token"`},
			{post("x/begin", beginBody, header...), `"run":true`},
			{post("y/acquire", ""), `"secret"`},
			{get(locksPath + "x/value"), `"data"`},
			{get(locksPath + "x/holders"), `"n01"`},
			{get("/v1/cluster"), `"passing"`},
			{get("/v1/jobs"), `"jobs"`},
			{post("x/acquire", `{"wait_ms":60000}`), `"secret"`}, // It waits for longer than the probes last.
		} {
			conn, _ := s.dial(t.Context(), "tcp", "")
			sendAndShut(t, conn, test[0])
			wantResponse(t, conn, test[0], test[1])
			_ = conn.Close()
		}
	})
}

func TestCallerThatClosesLeavesTheQueue(t *testing.T) {
	atSite(t, 3, true, func(t *testing.T, s *site) {
		s.want("200", "x/acquire", "")
		conn, _ := s.dial(t.Context(), "tcp", "")
		_, _ = io.WriteString(conn, post("x/acquire", `{"wait_ms":60000}`))
		synctest.Wait()
		_ = conn.Close()
		synctest.Wait()
		if waiting := s.cluster.Node("n01").Status().Waiting; waiting != 0 {
			t.Errorf("%d callers wait, want none", waiting)
		}
	})
}

// The caller reads all probes, so its kernel sends nothing when it closes the connection.
func TestCallerThatHalfClosesAndLeavesLaterIsNoticed(t *testing.T) {
	atSite(t, 3, true, func(t *testing.T, s *site) {
		lease := s.lock(client.Options{})
		defer s.unlock(lease)
		holders, _ := s.server.awaitHolders(t.Context(), "x", "", time.Second)
		before := s.server.leases.reservedConns()
		for _, request := range []string{
			post("x/acquire", `{"wait_ms":3600000}`),
			get(locksPath + "x/holders?wait_ms=3600000&index=" + holders.Index),
		} {
			conn, _ := s.dial(t.Context(), "tcp", "")
			sendAndShut(t, conn, request)
			_, _ = io.ReadFull(conn, make([]byte, len(probeBytes)))
			_ = conn.Close()
			time.Sleep(time.Minute)
			if got := s.server.leases.reservedConns(); got != before {
				t.Errorf("%.50q: %d connections are reserved, want %d", request, got, before)
			}
		}
	})
}

func (t *leaseTable) reservedConns() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.conns.total
}

// The kernel must behave as the model of TCP does, with and without TLS.
func TestHalfCloseAndCloseDifferOnRealSockets(t *testing.T) {
	for _, secure := range []bool{false, true} {
		arrived, proceed, left := make(chan struct{}), make(chan struct{}), make(chan struct{})
		handler := allowHalfClose(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			arrived <- struct{}{}
			select {
			case <-proceed:
				writeJSON(w, http.StatusOK, "done")
			case <-r.Context().Done():
				close(left)
			}
		}))
		dial := serveLimited(t, handler, secure)
		for _, waits := range []bool{true, false} {
			conn, err := dial()
			if err != nil {
				t.Fatal(err)
			}
			_ = conn.SetDeadline(time.Now().Add(time.Minute))
			_, _ = io.WriteString(conn, get("/"))
			<-arrived
			if waits {
				sendAndShut(t, conn, "")
				probed := bufio.NewReader(conn)
				_, _ = probed.Peek(1)
				proceed <- struct{}{}
				wantResponse(t, probed, "/", "done")
			}
			_ = conn.Close()
		}
		select {
		case <-left:
		case <-time.After(time.Minute):
			close(proceed)
			t.Error("the server has not noticed that the caller has left")
		}
	}
}
