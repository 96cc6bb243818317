package dmutex

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex/lab/testutil"
	"github.com/treequorum/dmutex/transport"
)

func TestMismatchedMemberFailsAndTheOthersContinue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 7).withoutStateDirs()
		defer w.close()
		for _, p := range w.peers {
			w.start(p.Name, func(c *Config) {
				if p.Name == "n07" {
					c.LeaseTTL = 4 * time.Second
				}
			})
		}
		time.Sleep(5 * time.Second)
		if _, err := w.node(7).Mutex("x").Lock(t.Context()); !errors.Is(err, ErrConfigMismatch) {
			t.Errorf("Lock on the mismatched member: %v, want ErrConfigMismatch", err)
		}
		if err := w.node(7).Ready(); !errors.Is(err, ErrConfigMismatch) {
			t.Errorf("Ready of the mismatched member: %v, want ErrConfigMismatch", err)
		}
		mustUnlock(t, mustLock(t, w.node(2).Mutex("x")))
		if err := w.node(2).Ready(); err != nil {
			t.Errorf("ready of the others: %v, want nil", err)
		}
	})
}

// When a peer has moved and its host name still resolves to the old address, another node may
// answer there. The peer then counts as silent, and not as misconfigured.
func TestAnotherNodeAtAPeersAddressIsNotAMismatch(t *testing.T) {
	for _, test := range []struct {
		kind transport.MismatchKind
		want error
	}{{transport.MismatchName, ErrNoQuorum}, {transport.MismatchCluster, ErrConfigMismatch}} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, 3).withoutStateDirs()
			defer w.close()
			n := w.start("n01", nil)
			time.Sleep(2 * n.cfg.LeaseTTL) // Wait until the startup wait is over.
			for _, name := range []string{"n02", "n03"} {
				n.net.PeerMismatch(transport.MismatchError{Kind: test.kind, Peer: name})
			}
			synctest.Wait()
			if err := n.Ready(); !errors.Is(err, test.want) {
				t.Errorf("%v differs: Ready returned %v, want %v", test.kind, err, test.want)
			}
		})
	}
}

// In kubernetes/kubernetes#47671, a node with a short lease duration took the lock of a node with a
// long one. In dmutex, nodes with different settings refuse each other.
// https://github.com/kubernetes/kubernetes/issues/47671
func TestNodeWithAShorterTTLCannotTakeALock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 3).withoutStateDirs()
		defer w.close()
		for i, ttl := range []time.Duration{30 * time.Second, 30 * time.Second, 10 * time.Second} {
			w.start(w.peers[i].Name, func(c *Config) { c.LeaseTTL = ttl })
		}
		time.Sleep(40 * time.Second)
		long, short := w.client("long"), w.start("short", func(c *Config) { c.Role, c.LeaseTTL = RoleClient, 10*time.Second })
		held := mustLock(t, long.Mutex("x"))
		time.Sleep(5 * time.Second)
		resumed := pause(long, 15*time.Second)
		ctx, cancel := context.WithTimeout(t.Context(), 15*time.Second)
		defer cancel()
		waiting := lockLater(ctx, w.node(2).Mutex("x"))
		waitingClient := lockLater(ctx, short.Mutex("x"))
		if _, err := w.node(3).Mutex("x").Lock(ctx); !errors.Is(err, ErrConfigMismatch) {
			t.Errorf("the member whose lease TTL is short: %v, want ErrConfigMismatch", err)
		}
		for _, err := range []error{testutil.Receive(t, waiting).err, testutil.Receive(t, waitingClient).err} {
			if !errors.Is(err, context.DeadlineExceeded) || !errors.Is(err, ErrBusy) {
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
		mustUnlock(t, mustLock(t, w.node(2).Mutex("x")))
	})
}
