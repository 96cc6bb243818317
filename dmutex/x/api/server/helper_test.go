package server

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"io"
	"net/http"
	"net/netip"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
)

const (
	testTTL  = 3 * time.Second
	testBoot = "boot-1"
)

// fakeNode is a node with scripted status. The tests of leases use a real cluster instead.
type fakeNode struct {
	proxy.Target // It is nil, so the methods for values and jobs panic.

	notReady error
	forceErr error
	lockErr  error // The result of Lock, if it is not a busy lock.

	mu     sync.Mutex
	shows  status.Cluster
	looks  atomic.Int64 // calls of Inspect
	slow   bool         // Inspect waits for the end of its context
	forces []string     // what Force was given

	locked atomic.Pointer[string] // The name in the latest call of Lock.
}

func (n *fakeNode) Lock(_ context.Context, r proxy.Request) (proxy.Lease, error) {
	n.locked.Store(&r.Lock)
	return nil, cmp.Or[error](n.lockErr, &status.Error{Code: status.CodeBusy})
}

func (n *fakeNode) Claim(context.Context, string, string) (proxy.Lease, error) {
	return nil, dmutex.ErrNotHeld
}

func (n *fakeNode) Unclaimed() []proxy.Unclaimed { return nil }

func (n *fakeNode) Inspect(ctx context.Context, lock string) (status.Cluster, error) {
	n.looks.Add(1)
	if n.slow {
		<-ctx.Done()
	}
	_, err := n.InspectLock(ctx, lock)
	return n.shows, err
}

func (n *fakeNode) AwaitHolders(context.Context, string, time.Duration, func([]status.Holder) bool) ([]status.Holder, error) {
	return nil, errors.ErrUnsupported
}

func (n *fakeNode) AnnounceStop() {}

func (n *fakeNode) NoteOverload() {}

func (n *fakeNode) Leads(string) bool { return false }

func (n *fakeNode) LeaseTTL() time.Duration { return testTTL }

func (n *fakeNode) Suspends() bool { return false }

func (n *fakeNode) Suspend() error { return errors.ErrUnsupported }

func (*fakeNode) SaveAddress(string, netip.AddrPort) {}

func (n *fakeNode) Init(context.Context) error { return errors.ErrUnsupported }

func (n *fakeNode) InspectLock(_ context.Context, name string) (status.Lock, error) {
	if name == "bad" {
		return status.Lock{}, &status.Error{Code: status.CodeBadRequest, Message: "a bad name"}
	}
	return status.Lock{Name: name, Quorum: []string{"a", "b"}, Missing: []string{"c"}, Available: true}, nil
}

func (n *fakeNode) ForceUnlock(_ context.Context, lock string, r status.UnlockRequest) (wire.Forced, error) {
	leaseID, who := r.LeaseID, r.By
	n.mu.Lock()
	defer n.mu.Unlock()
	if who == "" {
		return wire.Forced{}, dmutex.ErrInvalid
	}
	n.forces = append(n.forces, who+" "+leaseID)
	return wire.Forced{Lock: lock, Host: "web", Node: "b", RequestID: "b.1.2.3", LeaseID: "b.1.2.3.4"}, n.forceErr
}

func (n *fakeNode) RequestStepDown(_ context.Context, _ string, r status.UnlockRequest) error {
	leaseID, who, successor := r.LeaseID, r.By, r.Successor
	n.mu.Lock()
	defer n.mu.Unlock()
	n.forces = append(n.forces, who+" "+leaseID+" to "+successor)
	return n.forceErr
}

func (n *fakeNode) Ready() error { return n.notReady }

func (n *fakeNode) Status() status.Node { return status.Node{Name: "a"} }

// world is a server with a fake node, and a client, in virtual time.
type world struct {
	*rig

	node     *fakeNode
	server   *Server
	listener *testListener
	client   *client.Client
}

// inWorld runs f in virtual time, and checks that the server then stops.
func inWorld(t *testing.T, maxLeases int, f func(t *testing.T, w *world)) {
	t.Helper()
	inRig(t, func(t *testing.T, r *rig) {
		w := &world{rig: r, node: &fakeNode{}}
		a := r.startAgent("n01", Config{
			Node: w.node, MaxLeases: maxLeases,
			History: func() wire.History {
				return wire.History{Entries: []wire.HistoryEntry{{Text: "b is up"}, {Text: "b is down"}}}
			},
		})
		w.server, w.listener = a.Server, a.listener
		w.client = client.New(client.Config{Dial: w.listener.dial})
		f(t, w)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := w.server.Shutdown(ctx, keepNode); err != nil {
			t.Errorf("Shutdown: %v", err)
		}
		if err := <-a.served; err != nil {
			t.Errorf("Serve: %v", err)
		}
		wantNothingLeft(t, w.server)
	})
}

func (w *world) sleep(d time.Duration) { sleep(d) }

// sleep advances virtual time, and then waits until all goroutines are blocked.
func sleep(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func keepNode() error { return nil }

// raw sends the text of a request unchanged, and returns the status and the body of the response.
func (w *world) raw(request string) (int, string) {
	w.t.Helper()
	conn, err := w.listener.dial(w.t.Context(), "", "")
	if err != nil {
		w.t.Fatal(err)
	}
	defer func() { _ = conn.Close() }()
	if err := conn.SetDeadline(time.Now().Add(10 * time.Minute)); err != nil { // The response must end.
		w.t.Fatal(err)
	}
	// The server may respond before it has read everything.
	go func() { _, _ = io.WriteString(conn, request) }()
	method, _, _ := strings.Cut(request, " ")
	response, err := http.ReadResponse(bufio.NewReader(conn), &http.Request{Method: method})
	if err != nil {
		w.t.Fatalf("no response to %.80q: %v", request, err)
	}
	defer func() { _ = response.Body.Close() }()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		w.t.Fatalf("body of the response to %.80q: %v", request, err)
	}
	return response.StatusCode, string(body)
}

func (*fakeNode) Name() string { return "fake" }

// post returns the text of a POST request. The target is a lock's name, a slash, and a call.
func post(target, body string, headers ...string) string {
	lines := append([]string{"POST /v1/locks/" + target + " HTTP/1.1", "Host: 127.0.0.1:7980"}, headers...)
	return strings.Join(lines, "\r\n") + "\r\nContent-Length: " + strconv.Itoa(len(body)) + "\r\n\r\n" + body
}
