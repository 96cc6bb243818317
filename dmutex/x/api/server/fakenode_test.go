package server

import (
	"cmp"
	"context"
	"errors"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
)

// fakeNode is a node with scripted status. The tests of leases use a real cluster instead.
type fakeNode struct {
	proxy.Target // It is nil, so the methods for values and jobs panic.

	notReady error
	forceErr error
	lockErr  error // The result of Lock, if it is not a busy lock.

	mu     sync.Mutex
	locks  []status.Lock
	looks  atomic.Int64 // calls of Inspect
	reads  int          // the number of locks that Inspect reads at most, or zero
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

func (n *fakeNode) Inspect(ctx context.Context, lock, prefix string) (status.Cluster, error) {
	n.looks.Add(1)
	if n.slow {
		<-ctx.Done()
	}
	_, err := n.InspectLock(ctx, lock)
	c := status.Cluster{Node: n.Status(), Tree: []status.TreeMember{}, Locks: append([]status.Lock{}, n.locks...), OKToStop: prefix == ""}
	c.Locks = slices.DeleteFunc(c.Locks, func(l status.Lock) bool { return !strings.HasPrefix(l.Name, prefix) })
	if c.Truncated = n.reads > 0 && len(c.Locks) > n.reads; c.Truncated {
		c.Locks = c.Locks[:n.reads]
	}
	return c, err
}

func (n *fakeNode) AwaitHolders(context.Context, string, time.Duration, func([]status.Holder) bool) ([]status.Holder, error) {
	return nil, errors.ErrUnsupported
}

func (*fakeNode) Name() string { return "fake" }

func (n *fakeNode) AnnounceStop() {}

func (n *fakeNode) MarkUnclean(string) {}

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

func (n *fakeNode) Status() status.Node {
	return status.Node{Name: "a", Peers: map[string]string{}, Members: []status.Member{}, Membership: status.Membership{Voters: []string{}}}
}

// stubbedServer is a server with a fake node, and a client, in virtual time. No cluster runs.
type stubbedServer struct {
	t        *testing.T
	clock    func() time.Duration
	node     *fakeNode
	server   *Server
	listener *testListener
	client   *client.Client
}

// withFakeNode runs f in virtual time, and checks that the server then stops.
func withFakeNode(t *testing.T, f func(t *testing.T, s *stubbedServer)) {
	t.Helper()
	inVirtualTime(t, func(t *testing.T) {
		s := &stubbedServer{t: t, clock: newClock(), node: &fakeNode{}}
		a := serveAgent(listen(t, lab.NewTCPNetwork(1, "n01").Machine("n01"), apiPort), Config{
			Node: s.node, Clock: s.clock, Log: quietLog(),
			History: func(bool) wire.History {
				return wire.History{Entries: []wire.HistoryEntry{{Text: "b is up"}, {Text: "b is down"}}}
			},
		})
		s.server, s.listener = a.Server, a.listener
		s.client = client.New(client.Config{Dial: s.listener.dial})
		f(t, s)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := s.server.Shutdown(ctx, keepNode); err != nil {
			t.Errorf("Shutdown: %v", err)
		}
		if err := <-a.served; err != nil {
			t.Errorf("Serve: %v", err)
		}
		wantNothingLeft(t, s.server)
	})
}
