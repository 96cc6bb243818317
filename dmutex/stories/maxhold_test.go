package stories

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/dmutextest"
	"github.com/treequorum/dmutex/dmutex/status"
)

const clusterTTL = 3 * time.Second

// inCluster runs a test in virtual time, with three members and a one-way delay of 10 ms.
func inCluster(t *testing.T, test func(t *testing.T, c *dmutextest.Cluster)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c := dmutextest.NewMemory(t, dmutextest.Options{Config: func(string) dmutex.Config {
			return dmutex.Config{LeaseTTL: clusterTTL}
		}})
		c.SetLink(dmutextest.Link{Delay: 10 * time.Millisecond})
		test(t, c)
	})
}

// waitFor acquires and releases lock x, and returns how long it had to wait.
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

// A function that ignores its context is notified at the limit, and its lock is released one lease
// TTL later.
func TestMaxHoldReleasesTheLockOfABlockedFunction(t *testing.T) {
	inCluster(t, func(t *testing.T, c *dmutextest.Cluster) {
		notified := make(chan time.Duration, 1)
		hangs, result := make(chan struct{}), make(chan error, 1)
		began := time.Now()
		go func() {
			result <- c.Node("n01").Mutex("x", dmutex.WithMaxHold(time.Minute)).Do(t.Context(), func(ctx context.Context, _ *dmutex.Lease) error {
				<-ctx.Done()
				notified <- time.Since(began)
				<-hangs
				return nil
			})
		}()
		time.Sleep(time.Second)
		wantBetween(t, "time until the next lease", time.Second+waitFor(t, c.Node("n02")), time.Minute+clusterTTL, time.Minute+clusterTTL+100*time.Millisecond)
		wantBetween(t, "time until the notification", <-notified, time.Minute, time.Minute+100*time.Millisecond)
		close(hangs)
		var lost *dmutex.Error
		if err := <-result; !errors.As(err, &lost) || lost.Reason != status.ReasonOverdue {
			t.Errorf("Do returned %v, want a loss as overdue", err)
		}
	})
}

func TestMaxHoldReleasesTheLockWhenTheFunctionReturns(t *testing.T) {
	inCluster(t, func(t *testing.T, c *dmutextest.Cluster) {
		stopped := make(chan error, 1)
		go func() {
			stopped <- c.Node("n01").Mutex("x", dmutex.WithMaxHold(time.Minute)).Do(t.Context(), func(ctx context.Context, _ *dmutex.Lease) error {
				<-ctx.Done()
				time.Sleep(time.Second) // The work takes a second to stop.
				return context.Cause(ctx)
			})
		}()
		time.Sleep(time.Second)
		wantBetween(t, "time until the next lease", time.Second+waitFor(t, c.Node("n02")), time.Minute+time.Second, time.Minute+time.Second+100*time.Millisecond)
		if err := <-stopped; !errors.Is(err, dmutex.ErrLost) {
			t.Errorf("Do returned %v, want ErrLost", err)
		}
		if err := c.Node("n01").Mutex("x", dmutex.WithMaxHold(time.Minute)).Do(t.Context(), func(context.Context, *dmutex.Lease) error { return nil }); err != nil {
			t.Errorf("a short lease: %v", err)
		}
	})
}
