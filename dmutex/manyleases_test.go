package dmutex

import (
	"errors"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// manyLeases is large enough that a node checks only some of its leases at a time.
const manyLeases = 1200

// holdMany acquires manyLeases locks on a node.
func holdMany(t *testing.T, n *Node, opts ...Option) []*Lease {
	t.Helper()
	results := make([]<-chan got, 0, manyLeases)
	leases := make([]*Lease, 0, manyLeases)
	for i := range manyLeases {
		results = append(results, lockLater(t.Context(), n.Mutex(strconv.Itoa(i), opts...)))
		if i%100 == 99 {
			time.Sleep(4 * oneWay)
		}
	}
	for _, result := range results {
		r := receive(t, result)
		if r.err != nil {
			t.Fatal(r.err)
		}
		leases = append(leases, r.lease)
	}
	return leases
}

func TestEachOfManyLeasesHasACurrentDeadlineAndIsWarnedBeforeItsLoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var warned atomic.Int32
		w := newWorld(t, 3).startEach(func(c *Config) {
			c.OnEvent = func(e Event) {
				if e.Kind == EventLosing {
					warned.Add(1)
				}
			}
		})
		defer w.close()
		leases := holdMany(t, w.node(1))
		time.Sleep(2 * lanTTL)
		want := lanTTL*9/10 - lanTTL/16 - 2*oneWay // The last KeepAlive is at most T/16 old.
		for _, lease := range leases {
			if got := lease.Remaining(); got < want {
				t.Fatalf("lock %s has %v left, want at least %v", lease.Name(), got, want)
			}
		}
		w.net.Isolate("n01", true)
		time.Sleep(lanTTL * 2 / 3)
		if got := warned.Load(); got != manyLeases {
			t.Errorf("%d leases were warned within 2/3 of the TTL, want %d", got, manyLeases)
		}
	})
}

func TestTimeLimitOfOneOfManyLeasesIsMet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 3).startAll()
		defer w.close()
		holdMany(t, w.node(1))
		const limit = 1234 * time.Millisecond
		lease := mustLock(t, w.node(1).Mutex("limited", WithMaxHold(limit)))
		began := time.Now()
		receive(t, lease.Context().Done())
		if got := time.Since(began); got != limit || !errors.Is(lease.Unlock(), ErrLost) {
			t.Errorf("the lease ended after %v, want a loss after %v", got, limit)
		}
	})
}
