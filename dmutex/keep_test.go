package dmutex_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/dmutextest"
	"github.com/treequorum/dmutex/dmutex/proxy"
)

const keepTTL = 3 * time.Second

// inCluster runs a test with three members and 10 ms between them, in virtual time.
func inCluster(t *testing.T, test func(t *testing.T, c *dmutextest.Cluster)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c := dmutextest.NewMemory(t, dmutextest.Options{Config: func(string) dmutex.Config {
			cfg := dmutex.DefaultLANConfig()
			cfg.LeaseTTL = keepTTL
			return cfg
		}})
		c.Links().SetAll(func(string, string) dmutextest.Link { return dmutextest.Link{Delay: 10 * time.Millisecond} })
		test(t, c)
	})
}

// waitFor locks x on a node, and returns how long that took.
func waitFor(t *testing.T, n *dmutex.Node) time.Duration {
	t.Helper()
	began := time.Now()
	lease, err := n.Mutex("x").Lock(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	took := time.Since(began)
	if err := lease.Unlock(); err != nil {
		t.Error(err)
	}
	return took
}

func wantBetween(t *testing.T, what string, got, least, most time.Duration) {
	t.Helper()
	if got < least || got > most {
		t.Errorf("%s: %v, want %v to %v", what, got, least, most)
	}
}

// A function that hangs after its context has ended, and a lease that a panic left behind,
// block the lock for the longest hold and T, and no longer; nobody has it before the one that
// hangs was told.
func TestMaxHoldEndsWhatHangs(t *testing.T) {
	inCluster(t, func(t *testing.T, c *dmutextest.Cluster) {
		told := make(chan time.Duration, 1)
		hangs, result := make(chan struct{}), make(chan error, 1)
		began := time.Now()
		go func() {
			result <- c.Node("n01").Do(t.Context(), "x", func(ctx context.Context) error {
				<-ctx.Done()
				told <- time.Since(began)
				<-hangs
				return nil
			}, dmutex.WithMaxHold(time.Minute))
		}()
		time.Sleep(time.Second)
		wantBetween(t, "the next one has the lock after", time.Second+waitFor(t, c.Node("n02")), time.Minute+keepTTL, time.Minute+keepTTL+100*time.Millisecond)
		wantBetween(t, "told after", <-told, time.Minute, time.Minute+100*time.Millisecond)
		close(hangs)
		var lost *dmutex.LostError
		if err := <-result; !errors.As(err, &lost) || lost.Reason != dmutex.LossOverdue {
			t.Errorf("Do returned %v, want a loss as overdue", err)
		}
	})
}

func TestMaxHoldGivesTheLockOnAtUnlock(t *testing.T) {
	inCluster(t, func(t *testing.T, c *dmutextest.Cluster) {
		stopped := make(chan error, 1)
		go func() {
			stopped <- c.Node("n01").Do(t.Context(), "x", func(ctx context.Context) error {
				<-ctx.Done()
				time.Sleep(time.Second) // to stop
				return context.Cause(ctx)
			}, dmutex.WithMaxHold(time.Minute))
		}()
		time.Sleep(time.Second)
		wantBetween(t, "the next one has the lock after", time.Second+waitFor(t, c.Node("n02")), time.Minute+time.Second, time.Minute+time.Second+100*time.Millisecond)
		if err := <-stopped; !errors.Is(err, dmutex.ErrLost) {
			t.Errorf("Do returned %v, want ErrLost", err)
		}
		if err := c.Node("n01").Do(t.Context(), "x", func(context.Context) error { return nil }, dmutex.WithMaxHold(time.Minute)); err != nil {
			t.Errorf("a short hold: %v", err)
		}
	})
}

func TestKeepHoldsUntilThen(t *testing.T) {
	inCluster(t, func(t *testing.T, c *dmutextest.Cluster) {
		keep := func(d time.Duration) proxy.Lease {
			t.Helper()
			lease, err := c.Node("n01").Proxy().Lock(t.Context(), proxy.Request{Lock: "x"})
			if err == nil {
				err = lease.Detach(d)
			}
			if err != nil {
				t.Fatal(err)
			}
			return lease
		}
		keep(time.Hour)
		info, err := c.Node("n02").InspectLock(t.Context(), "x")
		if err != nil || info.Holder == nil {
			t.Fatalf("no holder: %+v, %v", info, err)
		}
		wantBetween(t, "others see it kept for", time.Duration(info.Holder.Detached), time.Hour-time.Second, time.Hour)
		wantBetween(t, "kept for", waitFor(t, c.Node("n02")), time.Hour-time.Second, time.Hour+100*time.Millisecond)

		lease := keep(time.Hour)
		if err := lease.Detach(time.Minute); err != nil {
			t.Error(err)
		}
		wantBetween(t, "kept for less after all", waitFor(t, c.Node("n02")), time.Minute-time.Second, time.Minute+100*time.Millisecond)
		if err := lease.Detach(time.Minute); !errors.Is(err, dmutex.ErrNotHeld) {
			t.Errorf("Keep after the end: %v, want ErrNotHeld", err)
		}

		if err := keep(time.Hour).Unlock(); err != nil {
			t.Error(err)
		}
		wantBetween(t, "unlocked", waitFor(t, c.Node("n02")), 0, 100*time.Millisecond)
	})
}

// A clean end does not free what the node holds by itself: it runs out. What else it held is
// free at once.
func TestKeepOutlivesClose(t *testing.T) {
	inCluster(t, func(t *testing.T, c *dmutextest.Cluster) {
		n := c.Node("n01")
		for name, keeps := range map[string]bool{"x": true, "other": false} {
			lease, err := n.Proxy().Lock(t.Context(), proxy.Request{Lock: name})
			if err == nil && keeps {
				err = lease.Detach(time.Hour)
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		if err := n.Close(t.Context()); err != nil {
			t.Error(err)
		}
		began := time.Now()
		other, err := c.Node("n02").Mutex("other").Lock(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		wantBetween(t, "the other lock is free after", time.Since(began), 0, keepTTL/4)
		_ = other.Unlock()
		wantBetween(t, "the kept lock is free after", time.Since(began)+waitFor(t, c.Node("n02")), keepTTL, keepTTL*5/4)
	})
}
