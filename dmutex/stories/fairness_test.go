package stories

import (
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/dmutex/lab/testbed"
)

// Readers that lock in a loop make their nodes cache more shares than one poll of a member
// validates. The members must still notify all of those nodes as soon as a writer arrives.
func TestCachedSharesDoNotDelayAWriter(t *testing.T) {
	const clients, readersPerClient, hold, delay = 4, 40, 5 * time.Millisecond, 10 * time.Millisecond
	synctest.Test(t, func(t *testing.T) {
		cl := newCluster(t, lab.Options{Nodes: 3})
		cl.Network().SetAll(testbed.Link{Delay: delay})
		startMembers(t, cl, nil)
		var readers sync.WaitGroup
		var stop atomic.Bool
		read := func(m *dmutex.Mutex) {
			for !stop.Load() {
				lease, err := m.Lock(t.Context())
				if err != nil {
					t.Error(err)
					return
				}
				time.Sleep(hold)
				_ = lease.Unlock()
			}
		}
		for i := range clients {
			client := startNode(t, cl, fmt.Sprint("client", i), func(c *dmutex.Config) { c.Role = dmutex.RoleClient })
			for range readersPerClient {
				readers.Go(func() { read(client.Mutex("x", dmutex.WithShared())) })
			}
		}
		time.Sleep(60 * delay)
		began := time.Now()
		writer := mustLock(t, member(cl, 2).Mutex("x"))
		// The Request, the Validate, the Release and the Grant each take one delay.
		if waited, want := time.Since(began), hold+4*delay; waited > want {
			t.Errorf("the writer waited for %v, want at most %v", waited, want)
		}
		stop.Store(true)
		mustUnlock(t, writer)
		readers.Wait()
	})
}
