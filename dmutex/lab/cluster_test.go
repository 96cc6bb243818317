package lab_test

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
)

const ttl = 3 * time.Second // This is longer than a busy machine stalls.

func withTestTTL(string) dmutex.Config {
	return dmutex.Config{LeaseTTL: ttl}
}

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// onBoth runs a test on an in-memory network in virtual time. With the build tag slow, it runs the
// test again on real sockets. Those runs mostly wait, so the tests run in parallel.
func onBoth(t *testing.T, opts lab.Options, test func(t *testing.T, c *lab.Cluster)) {
	t.Helper()
	t.Parallel()
	opts.Config = withTestTTL
	t.Run("memory", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) { test(t, lab.NewMemory(t, opts)) })
	})
	if onSockets {
		t.Run("sockets", func(t *testing.T) { test(t, lab.New(t, opts)) })
	}
}

// patience limits the wait for an event that must happen.
const patience = time.Minute

func lock(t *testing.T, n *dmutex.Node, name string) *dmutex.Lease {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	lease, err := n.Mutex(name).Lock(ctx)
	if err != nil {
		t.Fatalf("lock on %s: %v", n.Name(), err)
	}
	return lease
}

func unlock(t *testing.T, lease *dmutex.Lease) {
	t.Helper()
	if err := lease.Unlock(); err != nil {
		t.Fatal(err)
	}
}

// awaitLoss waits until a lease is lost, and returns the reason.
func awaitLoss(t *testing.T, lease *dmutex.Lease) status.Reason {
	t.Helper()
	select {
	case <-lease.Context().Done():
	case <-time.After(patience):
		t.Fatalf("the lease has not ended within %v", patience)
	}
	var lost *dmutex.Error
	if !errors.As(context.Cause(lease.Context()), &lost) {
		t.Fatalf("ended with %v, want a loss", context.Cause(lease.Context()))
	}
	return lost.Reason
}

// A killed node releases nothing, so the others must wait until its session expires.
func TestKillReleasesNothing(t *testing.T) {
	onBoth(t, lab.Options{}, func(t *testing.T, c *lab.Cluster) {
		lease := lock(t, c.Node("n02"), "x")
		start := time.Now()
		c.Kill("n02")
		if got := awaitLoss(t, lease); got != status.ReasonClosed {
			t.Errorf("lost: %s, want closed", got)
		}
		next := lock(t, c.Node("n01"), "x")
		if took := time.Since(start); took < ttl*3/4 {
			t.Errorf("the next node acquired the lock after %v: a killed process cannot have released it", took)
		}
		if err := lease.Unlock(); !errors.Is(err, dmutex.ErrLost) {
			t.Errorf("unlock: %v, want ErrLost", err)
		}
		if _, err := c.Node("n02").Mutex("y").Lock(t.Context()); !errors.Is(err, dmutex.ErrClosed) {
			t.Errorf("lock on a killed node: %v, want ErrClosed", err)
		}
		unlock(t, next)
		again, err := c.Restart("n02")
		if err != nil {
			t.Fatal(err)
		}
		if err := c.WaitReady(t.Context()); err != nil {
			t.Fatal(err)
		}
		if c.Node("n02") != again {
			t.Error("Node returns the one that was killed")
		}
		unlock(t, lock(t, again, "x"))
	})
}

// Kill closes the node's connections, so the members learn that a waiter has died. Otherwise they
// would grant the lock to the dead waiter, and the next waiter would wait for its session to
// expire.
func TestKillClosesConnections(t *testing.T) {
	onBoth(t, lab.Options{Clients: 1}, func(t *testing.T, c *lab.Cluster) {
		lease := lock(t, c.Node("n01"), "x")
		queued := make(chan struct{})
		onWaiting := sync.OnceFunc(func() { close(queued) })
		waiter := c.Node("c01").Mutex("x", dmutex.WithProgress(func(status.Waiting) { onWaiting() }))
		go func() { _, _ = waiter.Lock(t.Context()) }() // Kill makes the call fail.
		<-queued

		c.Kill("c01")
		time.Sleep(ttl / 20) // Let the members notice the closed connections.
		start := time.Now()
		unlock(t, lease)
		unlock(t, lock(t, c.Node("n02"), "x"))
		if took := time.Since(start); took > ttl/2 {
			t.Errorf("the handoff took %v, so it waited for the dead waiter's session", took)
		}
	})
}

// A holder that unlocks during Close frees its lock, so nobody waits. This is the control for
// TestKillReleasesNothing.
func TestCloseReleasesAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := lab.NewMemory(t, lab.Options{Config: withTestTTL})
		lease := lock(t, c.Node("n02"), "x")
		go func() {
			<-lease.StepDownRequested()
			_ = lease.Unlock()
		}()
		start := time.Now()
		if err := c.Node("n02").Close(t.Context()); err != nil {
			t.Fatal(err)
		}
		lock(t, c.Node("n01"), "x")
		if took := time.Since(start); took > ttl/2 {
			t.Errorf("the next node acquired the lock after %v", took)
		}
	})
}

func TestIsolatedHolderIsNotifiedFirst(t *testing.T) {
	onBoth(t, lab.Options{}, func(t *testing.T, c *lab.Cluster) {
		lease := lock(t, c.Node("n01"), "x")
		c.Links().Isolate("n01")
		next := lock(t, c.Node("n02"), "x")
		if lease.Context().Err() == nil {
			t.Fatal("two leases at a time")
		}
		// On real sockets the process may have stalled. It then cannot know that it was
		// partitioned.
		_, sockets := c.Links().(*lab.Links)
		if got := awaitLoss(t, lease); got != status.ReasonPartitioned && (!sockets || got != status.ReasonExpired) {
			t.Errorf("lost: %s, want partitioned", got)
		}
		unlock(t, next)
		c.Links().Heal()
		unlock(t, lock(t, c.Node("n01"), "x"))
	})
}

func TestLocksWorkWithoutTheRoot(t *testing.T) {
	onBoth(t, lab.Options{Nodes: 7}, func(t *testing.T, c *lab.Cluster) {
		cluster, _ := proxy.Of(c.Node("n01")).Inspect(context.Background(), "x", "")
		root := cluster.Tree[0].Name
		c.Kill(root)
		for _, name := range c.Names() {
			if name != root {
				unlock(t, lock(t, c.Node(name), "x"))
			}
		}
	})
}

func TestOneWayPartitionReachesClients(t *testing.T) {
	onBoth(t, lab.Options{Clients: 1}, func(t *testing.T, c *lab.Cluster) {
		lease := lock(t, c.Node("c01"), "x")
		// Members reply on the connections that the client has dialed.
		for _, name := range []string{"n01", "n02", "n03"} {
			c.Links().Set(name, "c01", lab.Link{Cut: true})
		}
		awaitLoss(t, lease)
		c.Links().Heal()
		unlock(t, lock(t, c.Node("c01"), "x"))
	})
}

// Without delays, a request and its reply have the same virtual time. The nodes must still see each
// other as reachable.
func TestNodesInMemoryStayReady(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := lab.NewMemory(t, lab.Options{})
		for range 600 {
			time.Sleep(100 * time.Millisecond)
			for _, name := range c.Names() {
				if err := c.Node(name).Ready(); err != nil {
					t.Fatalf("%s: %v", name, err)
				}
			}
		}
	})
}

// Delays are exact in virtual time, so acquiring a free lock takes exactly one round trip.
func TestDelayInMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := lab.NewMemory(t, lab.Options{})
		c.Links().SetAll(func(_, to string) lab.Link {
			if to == "n01" {
				return lab.Link{Delay: 30 * time.Millisecond}
			}
			return lab.Link{Delay: 10 * time.Millisecond}
		})
		time.Sleep(ttl)
		start := time.Now()
		lease := lock(t, c.Node("n01"), "x")
		if took := time.Since(start); took != 40*time.Millisecond {
			t.Errorf("took %v, want 10 ms there and 30 ms back", took)
		}
		unlock(t, lease)
	})
}

func TestLossInMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := lab.NewMemory(t, lab.Options{Seed: 7})
		before := c.Links().Counters("n01", "n02")
		c.Links().Set("n01", "n02", lab.Link{Loss: 0.5})
		time.Sleep(100 * ttl)
		after := c.Links().Counters("n01", "n02")
		sent, lost := after.Packets-before.Packets, after.Dropped-before.Dropped
		if all := sent + lost; lost < all/3 || lost > all*2/3 || all < 100 {
			t.Errorf("%d of %d messages lost, want about half", lost, all)
		}
		if other := c.Links().Counters("n02", "n01"); other.Dropped != 0 {
			t.Errorf("%d messages of the other direction lost", other.Dropped)
		}
	})
}

func TestMemoryRejectsByteLevelFaults(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := lab.NewMemory(t, lab.Options{Nodes: 1, Clients: 1})
		defer func() {
			if recover() == nil {
				t.Error("flipping bits in memory did not panic")
			}
		}()
		c.Links().Set("n01", "c01", lab.Link{Flip: 0.1})
	})
}

func TestRealSocketsAreRefusedInABubble(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if _, err := lab.Start(ctx, lab.Options{}); err == nil || !strings.Contains(err.Error(), "use NewMemory") {
			t.Errorf("got %v, want an error that recommends NewMemory", err)
		}
	})
	links, err := lab.NewLinks(lab.LinksConfig{Members: []string{"a"}})
	if err != nil {
		t.Fatalf("outside of a bubble: %v", err)
	}
	if err := links.Close(); err != nil {
		t.Error(err)
	}
}

func TestFailedStartLeavesNothingRunning(t *testing.T) {
	defer goleak.VerifyNone(t)
	bad := func(string) dmutex.Config { return dmutex.Config{LeaseTTL: -1} }
	for _, start := range []func(context.Context, lab.Options) (*lab.Cluster, error){lab.Start, lab.StartMemory} {
		if _, err := start(t.Context(), lab.Options{Config: bad}); err == nil {
			t.Error("a cluster with a negative lease TTL starts")
		}
		ended, cancel := context.WithCancel(t.Context())
		cancel()
		if _, err := start(ended, lab.Options{}); !errors.Is(err, context.Canceled) {
			t.Errorf("an ended context: %v", err)
		}
	}
}

// token returns the fencing token of a new lease.
func token(t *testing.T, n *dmutex.Node) (token uint64) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if err := n.Mutex("l").Do(ctx, func(ctx context.Context, lease *dmutex.Lease) (err error) {
		token, err = lease.Token(ctx)
		return err
	}); err != nil {
		t.Fatal(err)
	}
	return token
}

// The network has no delay, so virtual time would stop if two nodes kept answering each other.
func TestWipedMemberJoinsAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := lab.NewMemory(t, lab.Options{})
		before := token(t, c.Node("n01"))
		for _, step := range []struct {
			stop    func(string)
			version uint64
		}{{c.Kill, 1}, {c.Wipe, 3}} {
			step.stop("n01")
			n, err := c.Restart("n01")
			if err := errors.Join(err, c.WaitReady(t.Context())); err != nil {
				t.Fatal(err)
			}
			if got := n.Status().Membership; got.Configuration != step.version || token(t, n) <= before {
				t.Errorf("got %+v, want version %d and a higher token", got, step.version)
			}
		}
	})
}

func TestFullDiskCausesAWarning(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := lab.NewMemory(t, lab.Options{})
		for _, full := range []bool{true, false} {
			c.SetDiskFull("n02", full)
			time.Sleep(time.Second)
			if got := c.Node("n02").Status().Warnings; (len(got) > 0) != full {
				t.Errorf("full: %v, but the warnings are %q", full, got)
			}
		}
	})
}

func TestMembersWithoutStateDirsHaveAFixedList(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := lab.NewMemory(t, lab.Options{NoStateDirs: true, Clients: 1})
		if got := c.Node("c01").Status().Membership; !got.Fixed {
			t.Errorf("got %+v, want a fixed list", got)
		}
		err := c.Node("c01").Mutex("x").Do(t.Context(), func(ctx context.Context, lease *dmutex.Lease) error {
			_, err := lease.Token(ctx)
			return err
		})
		if !errors.Is(err, dmutex.ErrNoStorage) {
			t.Errorf("got %v, want the lock and then ErrNoStorage for its token", err)
		}
		defer func() {
			if recover() == nil {
				t.Error("Wipe has accepted a node without a state directory")
			}
		}()
		c.Wipe("n01")
	})
}
