package dmutex

import (
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex/internal/testbed"
)

// Readers that lock in a loop make their node cache more shares than a member validates at a time.
// A writer must not have to wait for the periodic polls that reach the remaining shares.
func TestCachedSharesDoNotDelayAWriter(t *testing.T) {
	const readers, hold, delay = 100, 5 * time.Millisecond, time.Millisecond
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 3)
		defer w.close()
		w.net.SetAll(testbed.Link{Delay: delay})
		w.startAll()
		var group sync.WaitGroup
		var stop atomic.Bool
		for range readers {
			group.Go(func() {
				for !stop.Load() {
					lease, err := w.node(1).Mutex("x", Shared()).Lock(t.Context())
					if err != nil {
						t.Error(err)
						return
					}
					time.Sleep(hold)
					_ = lease.Unlock()
				}
			})
		}
		time.Sleep(300 * time.Millisecond)
		began := time.Now()
		writer := mustLock(t, w.node(2).Mutex("x"))
		// The members need about one round trip for every 32 shares.
		if waited, want := time.Since(began), hold+20*delay; waited > want {
			t.Errorf("the writer waited for %v, want at most %v", waited, want)
		}
		stop.Store(true)
		mustUnlock(t, writer)
		group.Wait()
	})
}
