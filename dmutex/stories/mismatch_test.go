package stories

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/dmutex/lab/testutil"
)

func TestMismatchedMemberFailsAndTheOthersContinue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl := newCluster(t, lab.Options{Nodes: 7, NoStateDirs: true})
		for _, name := range cl.Members() {
			startNode(t, cl, name, func(c *dmutex.Config) {
				if name == "n07" {
					c.LeaseTTL = 4 * time.Second
				}
			})
		}
		time.Sleep(5 * time.Second)
		if _, err := member(cl, 7).Mutex("x").Lock(t.Context()); !errors.Is(err, dmutex.ErrConfigMismatch) {
			t.Errorf("Lock on the mismatched member: %v, want ErrConfigMismatch", err)
		}
		if err := member(cl, 7).Ready(); !errors.Is(err, dmutex.ErrConfigMismatch) {
			t.Errorf("Ready of the mismatched member: %v, want ErrConfigMismatch", err)
		}
		mustUnlock(t, mustLock(t, member(cl, 2).Mutex("x")))
		if err := member(cl, 2).Ready(); err != nil {
			t.Errorf("ready of the others: %v, want nil", err)
		}
	})
}

// In kubernetes/kubernetes#47671, a node with a short lease duration took the lock of a node with a
// long one. In dmutex, nodes with different settings refuse each other.
// https://github.com/kubernetes/kubernetes/issues/47671
func TestNodeWithAShorterTTLCannotTakeALock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl := newCluster(t, lab.Options{Nodes: 3, NoStateDirs: true})
		for i, ttl := range []time.Duration{30 * time.Second, 30 * time.Second, 10 * time.Second} {
			startNode(t, cl, cl.Members()[i], func(c *dmutex.Config) { c.LeaseTTL = ttl })
		}
		time.Sleep(40 * time.Second)
		long, short := startClient(t, cl, "long"), startNode(t, cl, "short", func(c *dmutex.Config) { c.Role, c.LeaseTTL = dmutex.RoleClient, 10*time.Second })
		held := mustLock(t, long.Mutex("x"))
		time.Sleep(5 * time.Second)
		resumed := cl.Pause("long", 15*time.Second)
		ctx, cancel := context.WithTimeout(t.Context(), 15*time.Second)
		defer cancel()
		waiting := lockLater(ctx, member(cl, 2).Mutex("x"))
		waitingClient := lockLater(ctx, short.Mutex("x"))
		if _, err := member(cl, 3).Mutex("x").Lock(ctx); !errors.Is(err, dmutex.ErrConfigMismatch) {
			t.Errorf("the member whose lease TTL is short: %v, want ErrConfigMismatch", err)
		}
		for _, err := range []error{testutil.Receive(t, waiting).err, testutil.Receive(t, waitingClient).err} {
			if !errors.Is(err, context.DeadlineExceeded) || !errors.Is(err, dmutex.ErrBusy) {
				t.Errorf("a waiter while the holder is paused: %v, want ErrBusy at the deadline", err)
			}
		}
		left := held.Remaining()
		t.Logf("paused for 15s, the holder has %v left", left)
		if left <= 0 {
			t.Error("the lease ended during a pause of half the lease TTL")
		}
		testutil.Receive(t, resumed)
		time.Sleep(time.Minute)
		if held.Remaining() < 20*time.Second {
			t.Errorf("remaining %v a minute after the pause, want at least 20s", held.Remaining())
		}
		mustUnlock(t, held)
		mustUnlock(t, mustLock(t, member(cl, 2).Mutex("x")))
	})
}
