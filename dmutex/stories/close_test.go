package stories

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/dmutex/lab/testutil"
	"github.com/treequorum/dmutex/transport/x/async"
)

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
		cl := startCluster(t, lab.Options{Nodes: 3})
		n := member(cl, 1)
		closed := make(chan time.Duration, 1)
		ctx := &lateContext{Context: t.Context(), f: func() {
			go func() {
				began := time.Now()
				_ = n.Close(context.Background())
				closed <- time.Since(began)
			}()
			synctest.Wait()
		}}
		if _, err := n.Mutex("x").Lock(ctx); !errors.Is(err, dmutex.ErrClosed) {
			t.Errorf("lock: %v, want ErrClosed", err)
		}
		if took := testutil.Receive(t, closed); took >= testTTL/4 {
			t.Errorf("Close took %v, as if it had waited for a holder", took)
		}
	})
}

func TestCloseWarnsOfAHolderThatHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl := newCluster(t, lab.Options{Nodes: 1})
		log := startLogged(t, cl, "n01")
		lease := mustLock(t, member(cl, 1).Mutex("x"))
		time.AfterFunc(3*testTTL, func() { mustUnlock(t, lease) })
		if err := member(cl, 1).Close(t.Context()); err != nil {
			t.Errorf("Close: %v, want nil", err)
		}
		if got := log.String(); strings.Count(got, `waits until \"x\" is unlocked`) != 1 {
			t.Errorf("got the log %q, want one warning about the holder", got)
		}
	})
}

// When Close cancels a call that has the lock but has not returned yet, the lock goes to the next
// local caller. That caller must not receive it.
func TestCloseRefusesALeaseThatItHandsOff(t *testing.T) {
	for ms := 20; ms < 60; ms += 3 { // A long hold returns some time after it has a tree quorum.
		synctest.Test(t, func(t *testing.T) {
			cl := startCluster(t, lab.Options{Nodes: 7})
			n := member(cl, 1)
			closing := make(chan struct{})
			lock := func(opts ...dmutex.Option) {
				lease, err := n.Mutex("L", opts...).Lock(context.Background())
				if err != nil {
					return
				}
				if async.IsClosed(closing) {
					t.Errorf("closed after %d ms: Lock returned a lease afterward", ms)
				}
				_ = lease.Unlock()
			}
			go lock(dmutex.WithLongHold())
			time.Sleep(time.Millisecond)
			go lock()
			synctest.Sleep(time.Duration(ms) * time.Millisecond)
			close(closing)
			if err := n.Close(context.Background()); err != nil {
				t.Error(err)
			}
		})
	}
}
