package dmutex

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// lateContext runs f when somebody asks for its error for the second time: Lock does once
// it has been given the lease, and has not returned yet.
type lateContext struct {
	context.Context
	asked int
	f     func()
}

func (c *lateContext) Err() error {
	if c.asked++; c.asked == 2 {
		c.f()
	}
	return c.Context.Err()
}

// Close does not wait for the holder of a lease that Lock never returned.
func TestCloseWaitsForNoLeaseThatLockThrewAway(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 3).startAll()
		defer w.close()
		n := w.node(1)
		closed := make(chan time.Duration, 1)
		ctx := &lateContext{Context: t.Context(), f: func() {
			go func() {
				began := time.Now()
				_ = n.Close(context.Background())
				closed <- time.Since(began)
			}()
			synctest.Wait()
		}}
		if _, err := n.Mutex("x").Lock(ctx); !errors.Is(err, ErrClosed) {
			t.Errorf("lock: %v, want ErrClosed", err)
		}
		if took := receive(t, closed); took >= lanTTL/4 {
			t.Errorf("Close took %v, as if somebody held a lock", took)
		}
	})
}

// What Close ends is told and counted as lost, once, also when its holder unlocks it in time.
func TestCloseTellsLossesAsLosses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, l := listening(t, 3)
		defer w.close()
		n := w.node(1)
		lease := mustLock(t, n.Mutex("x"))
		var loss uint64
		context.AfterFunc(lease.Context(), func() {
			loss = n.Status().Counters.Lost
			if err := lease.Unlock(); !errors.Is(err, ErrLost) {
				t.Errorf("unlock: %v, want ErrLost", err)
			}
		})
		if err := n.Close(context.Background()); err != nil {
			t.Error(err)
		}
		got := l.of("n01", lease.RequestID())
		if !slices.Contains(got, `n01 lost x closed ""`) || slices.Contains(got, "n01 released x after 0s") || loss != 1 {
			t.Errorf("told %q and counted %v losses, want one loss and no release", got, loss)
		}
	})
}

// A call that has the lock, and was not told yet, passes it on when Close ends it. The next one is
// ended as well: it must not begin to work under a lock that is about to be released.
func TestCloseEndsWhoGetsTheLockMeanwhile(t *testing.T) {
	for ms := 20; ms < 60; ms += 3 { // a long hold is told some time after it has the lock
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, 7).startAll()
			defer w.close()
			n := w.node(1)
			closing := make(chan struct{})
			lock := func(opts ...Option) {
				lease, err := n.Mutex("L", opts...).Lock(context.Background())
				if err != nil {
					return
				}
				if isClosed(closing) {
					got := time.Now()
					<-lease.Context().Done()
					if late := time.Since(got); late > 0 {
						t.Errorf("closed after %d ms: Lock returns a lease, and its holder is told %v later", ms, late)
					}
				}
				_ = lease.Unlock()
			}
			go lock(WithLongHold())
			time.Sleep(time.Millisecond)
			go lock()
			time.Sleep(time.Duration(ms) * time.Millisecond)
			close(closing)
			if err := n.Close(context.Background()); err != nil {
				t.Error(err)
			}
		})
	}
}
