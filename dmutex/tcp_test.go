package dmutex

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/treequorum/dmutex/dmutex/proxy"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// freePeers returns members on loopback ports that were free a moment ago. The ports lie below the
// ephemeral range, so an outgoing connection cannot take one while its member restarts.
func freePeers(t testing.TB, n int) []Peer {
	t.Helper()
	var peers []Peer
	for try := 0; len(peers) < n; try++ {
		l, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", 10000+rand.IntN(22000)))
		if err == nil {
			defer l.Close()
			peers = append(peers, Peer{Name: fmt.Sprintf("n%02d", len(peers)+1), Addr: l.Addr().String()})
		} else if try > 1000 {
			t.Fatal(err)
		}
	}
	return peers
}

// startTCP starts a cluster on real sockets, and waits until it grants.
func startTCP(t testing.TB, members int) []*Node {
	t.Helper()
	return startTCPWith(t, members, func(*Config) {})
}

// realTTL is the lease time on real sockets: longer than a busy machine stands still.
const realTTL = 5 * time.Second

// startTCPWith is startTCP with each configuration changed.
func startTCPWith(t testing.TB, members int, change func(*Config)) []*Node {
	t.Helper()
	peers := freePeers(t, members)
	nodes := make([]*Node, 0, members)
	var ahead atomic.Int64
	for _, p := range peers {
		cfg := DefaultLocalConfig()
		cfg.LeaseTTL = realTTL
		cfg.Name, cfg.Peers = p.Name, peers
		cfg.hooks.Now = func() time.Duration { return proxy.Now() + time.Duration(ahead.Load()) }
		change(&cfg)
		n, err := Start(cfg)
		if err != nil {
			t.Fatal(err)
		}
		nodes = append(nodes, n)
	}
	ahead.Store(int64(nodes[0].cfg.LeaseTTL) * 5 / 4) // their quarantines are over: nobody holds
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	for _, n := range nodes {
		lease, err := n.Mutex("warm-up").Lock(ctx)
		if err != nil {
			t.Fatalf("%s: %v", n.Name(), err)
		}
		if err := lease.Unlock(); err != nil {
			t.Fatal(err)
		}
	}
	return nodes
}

func closeAll(t testing.TB, nodes []*Node) {
	t.Helper()
	var wg sync.WaitGroup
	for _, n := range nodes {
		wg.Go(func() {
			if err := n.Close(context.Background()); err != nil {
				t.Errorf("close %s: %v", n.Name(), err)
			}
		})
	}
	wg.Wait()
}

// A client's configuration that is copied to a second host brings two processes
// under one name. The newer one takes over; the older one is told, by the members,
// though it listens on nothing.
func TestTwoClientsOfOneName(t *testing.T) {
	t.Parallel()
	nodes := startTCPWith(t, 3, func(c *Config) { c.LeaseTTL = 3 * time.Second })
	defer closeAll(t, nodes)
	start := func() *Node {
		cfg := DefaultLocalConfig()
		cfg.Name, cfg.Peers, cfg.Client, cfg.LeaseTTL = "client", nodes[0].cfg.Peers, true, nodes[0].cfg.LeaseTTL
		n, err := Start(cfg)
		if err != nil {
			t.Fatal(err)
		}
		return n
	}
	older := start()
	defer older.Close(context.Background())
	lease := mustLock(t, older.Mutex("x"))
	time.Sleep(nodes[0].cfg.LeaseTTL * 6 / 5) // real processes: T(1+d) after its start it is no restart any more
	newer := start()
	defer newer.Close(context.Background())
	receive(t, older.Done())
	if err := older.Err(); !errors.Is(err, ErrReplaced) {
		t.Errorf("the older client: %v, want ErrReplaced", err)
	}
	var lost *LostError
	if !errors.As(context.Cause(lease.Context()), &lost) || lost.Reason != LossReplaced {
		t.Errorf("its lease: %v, want lost because replaced", context.Cause(lease.Context()))
	}
	mustUnlock(t, mustLock(t, newer.Mutex("x")))
}

func TestRealSocketsLeaveNothingBehind(t *testing.T) {
	defer goleak.VerifyNone(t)
	nodes := startTCP(t, 3)
	defer closeAll(t, nodes)
	lease := mustLock(t, nodes[0].Mutex("x", WithLabel("test")))
	if token, err := lease.Token(t.Context()); err != nil || token == 0 {
		t.Errorf("token %d, %v", token, err)
	}
	eventually(t, "a try to be told that it is busy", func() bool {
		_, err := nodes[1].Mutex("x").TryLock(t.Context())
		if err == nil {
			t.Fatal("two hold")
		}
		return errors.Is(err, ErrBusy) // or no answer came within T/24
	})
	mustUnlock(t, lease)
	mustUnlock(t, mustLock(t, nodes[2].Mutex("x")))
}
