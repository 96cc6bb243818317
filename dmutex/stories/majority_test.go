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

// When a whole path of the tree is down, no tree quorum is left. The other four members must grant
// locks by majority within one lease TTL, and existing leases must survive. When the path returns,
// a lock needs only a tree quorum again.
func TestMajorityGrantsLocksWhenATreePathIsDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl := startCluster(t, lab.Options{Nodes: 7})
		held := mustLock(t, member(cl, 3).Mutex(testutil.Unrotated("held")))
		before, err := held.Token(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		free := mustLock(t, member(cl, 5).Mutex(testutil.Unrotated("free")))
		last, err := free.Token(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		mustUnlock(t, free)
		time.Sleep(2 * time.Second)
		for _, name := range []string{"n04", "n02", "n01"} {
			cl.Crash(name)
		}
		begin := time.Now()
		lease := mustLock(t, member(cl, 6).Mutex(testutil.Unrotated("free")))
		if took := time.Since(begin); took > 3*time.Second {
			t.Errorf("a free lock took %v with 4, 2 and 1 killed, want at most one lease TTL", took)
		}
		if token, err := lease.Token(t.Context()); err != nil || token <= last {
			t.Errorf("token %d, %v; want one above %d", token, err, last)
		}
		mustUnlock(t, lease)
		time.Sleep(10 * time.Second)
		if err := context.Cause(held.Context()); err != nil {
			t.Errorf("the lease from a tree quorum ended with %v, want it to continue by majority", err)
		}
		mustUnlock(t, held)
		again := mustLock(t, member(cl, 7).Mutex(testutil.Unrotated("held")))
		if token, err := again.Token(t.Context()); err != nil || token <= before {
			t.Errorf("token %d, %v; want one above %d", token, err, before)
		}
		mustUnlock(t, again)

		for _, name := range []string{"n04", "n02", "n01"} {
			startNode(t, cl, name, nil)
		}
		// Wait until the startup wait is over and all votes are for the tree again.
		time.Sleep(12 * time.Second)
		sent := lockMessages(cl)
		mustUnlock(t, mustLock(t, member(cl, 7).Mutex(testutil.Unrotated("free"))))
		time.Sleep(time.Second)
		if got := lockMessages(cl) - sent; got != 6 {
			t.Errorf("a lock costs %d messages after the three returned, want 6", got)
		}
	})
}

// With seven members, the path {4, 2, 1} and the majority {3, 5, 6, 7} do not intersect, so simply
// accepting either would be unsafe. In this partition, the path must lose its lease before the
// majority acquires the lock.
func TestDisjointPathAndMajorityNeverBothHold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl := startCluster(t, lab.Options{Nodes: 7})
		small := mustLock(t, member(cl, 1).Mutex(testutil.Unrotated("x"))) // The quorum is the path {4, 2, 1}.
		split := func(up bool) {
			for _, a := range []string{"n01", "n02", "n04"} {
				for _, b := range []string{"n03", "n05", "n06", "n07"} {
					cl.Network().SetConnected(a, b, up)
				}
			}
		}
		split(false)
		acquired := make(chan time.Time, 1)
		go func() {
			lease := mustLock(t, member(cl, 7).Mutex(testutil.Unrotated("x")))
			acquired <- time.Now()
			time.Sleep(20 * time.Second)
			mustUnlock(t, lease)
		}()
		testutil.Receive(t, small.Context().Done())
		notified := time.Now()
		if at := testutil.Receive(t, acquired); at.Before(notified) {
			t.Errorf("the majority had the lock %v before the path's holder was notified of its loss", notified.Sub(at))
		}
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		if _, err := member(cl, 2).Mutex(testutil.Unrotated("x")).Lock(ctx); !errors.Is(err, dmutex.ErrNoQuorum) {
			t.Errorf("lock on the side without a majority: %v, want ErrNoQuorum", err)
		}
		split(true)
		mustUnlock(t, mustLock(t, member(cl, 2).Mutex(testutil.Unrotated("x"))))
	})
}

// lockMessages returns the number of messages about locks that the running nodes have sent.
func lockMessages(cl *lab.Cluster) (sum uint64) {
	for _, n := range cl.Running() {
		sum += lab.Traffic(n).LockMessages
	}
	return sum
}
