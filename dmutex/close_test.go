package dmutex

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex/internal/testutil"
)

func TestCloseEndsCallsAndLeases(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 3).startAll()
		defer w.close()
		lease := mustLock(t, w.node(1).Mutex("x"))
		failed := make(chan error, 1)
		go func() {
			_, err := w.node(1).Mutex("x").Lock(context.Background())
			failed <- err
		}()
		got := make(chan *Lease, 1)
		go func() { got <- mustLock(t, w.node(2).Mutex("x")) }()
		time.Sleep(time.Second)
		begin := time.Now()
		if err := w.node(1).Close(t.Context()); err != nil {
			t.Fatalf("close: %v", err)
		}
		if err := receive(t, failed); !errors.Is(err, ErrClosed) {
			t.Errorf("waiting call: %v, want ErrClosed", err)
		}
		var lost *LostError
		if !errors.As(context.Cause(lease.Context()), &lost) || lost.Reason != LossClosed {
			t.Errorf("cause %v, want lost because closed", context.Cause(lease.Context()))
		}
		second := receive(t, got)
		if took := time.Since(begin); took > 3*time.Second/4+2*oneWay {
			t.Errorf("the next holder acquired the lock %v after Close, want at most a quarter of the lease TTL", took)
		}
		mustUnlock(t, second)
		if _, err := w.node(1).Mutex("x").Lock(t.Context()); !errors.Is(err, ErrClosed) || !errors.Is(w.node(1).Err(), ErrClosed) {
			t.Errorf("lock after close: %v, want ErrClosed", err)
		}
	})
}

// A holder that stops when its context ends must have stopped before another node acquires the
// lock. That also applies when the context ends because the node closes.
func TestCloseWaitsForHoldersToUnlock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 3).startAll()
		defer w.close()
		resource := testutil.NewResource(t)
		const stopping = 200 * time.Millisecond
		started, ended := make(chan struct{}), make(chan error, 1)
		go func() {
			ended <- w.node(1).Do(context.Background(), "x", func(ctx context.Context) error {
				leave := resource.Enter("n01")
				close(started)
				<-ctx.Done()
				time.Sleep(stopping)
				leave()
				return nil
			})
		}()
		receive(t, started)
		served := make(chan struct{})
		go func() {
			lease := mustLock(t, w.node(2).Mutex("x"))
			leave := resource.Enter("n02")
			leave()
			mustUnlock(t, lease)
			close(served)
		}()
		time.Sleep(time.Second)
		begin := time.Now()
		if err := w.node(1).Close(t.Context()); err != nil {
			t.Fatal(err)
		}
		receive(t, served)
		if took := time.Since(begin); took > stopping+time.Second/10 {
			t.Errorf("close and handoff took %v, want little more than the holder's %v", took, stopping)
		}
		if err := receive(t, ended); !errors.Is(err, ErrLost) {
			t.Errorf("Do of the closed node: %v, want ErrLost", err)
		}
	})
}

// lateContext calls f during the second call of Err. Lock makes that call after it has received the
// lease and before it returns.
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

func TestCloseDoesNotWaitForALeaseThatLockNeverReturned(t *testing.T) {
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
		if took := receive(t, closed); took >= testTTL/4 {
			t.Errorf("Close took %v, as if it had waited for a holder", took)
		}
	})
}

// A lease that Close ends counts as lost, even if its holder unlocks it in time.
func TestCloseReportsEachLeaseAsLostOnce(t *testing.T) {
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
			t.Errorf("reported %q and counted %v losses, want one loss and no release", got, loss)
		}
	})
}

// When Close cancels a call that has the lock but has not returned yet, the lock goes to the next
// local caller. That caller must not start to work under a lock that is about to be released.
func TestCloseEndsALeaseThatItHandsOff(t *testing.T) {
	for ms := 20; ms < 60; ms += 3 { // A long hold returns some time after it has a tree quorum.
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
						t.Errorf("closed after %d ms: Lock returned a lease that ended only %v later", ms, late)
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
