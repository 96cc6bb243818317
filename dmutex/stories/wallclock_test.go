package stories

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/internal/hidden"
	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/dmutex/lab/testutil"
)

// In kubernetes/client-go#448, leases expired early or late because expiry was computed from the
// timestamps of peers. Here the wall clocks are minutes apart, and jump.
// https://github.com/kubernetes/client-go/issues/448
func TestLeasesIgnoreWallClocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl := newCluster(t, lab.Options{Nodes: 3})
		var jump [3]atomic.Int64
		for i, off := range []time.Duration{300 * time.Second, 0, -300 * time.Second} {
			startNode(t, cl, cl.Members()[i], func(c *dmutex.Config) {
				hidden.Pointer(c).Wall = func() time.Time { return time.Now().Add(off + time.Duration(jump[i].Load())) }
			})
		}
		time.Sleep(4 * time.Second)
		var last uint64
		for round := range 6 {
			for i := range 3 {
				held := mustLock(t, member(cl, i+1).Mutex("x"))
				token, err := held.Token(t.Context())
				if err != nil || token <= last {
					t.Errorf("n%02d: token %d after %d, %v; want a higher one", i+1, token, last, err)
				}
				last = token
				next := lockLater(t.Context(), member(cl, (i+1)%3+1).Mutex("x"))
				for step := range 6 { // This takes three lease TTLs.
					jump[(i+step)%3].Add(int64(300-200*((round+step)%4)) * int64(time.Second))
					time.Sleep(testTTL / 2)
					if left := held.Remaining(); left < testTTL/2 {
						t.Errorf("n%02d: remaining %v after a jump, want at least half the lease TTL", i+1, left)
					}
				}
				expectWaiting(t, next, "it is held")
				freed := time.Now()
				mustUnlock(t, held)
				g := testutil.Receive(t, next)
				if took := g.at.Sub(freed); g.err != nil || took > 2*oneWay {
					t.Errorf("handoff took %v, %v; want at most two one-way delays", took, g.err)
				}
				mustUnlock(t, g.lease)
				time.Sleep(oneWay)
			}
		}
	})
}

// CockroachDB nodes whose clock had been ahead before a reboot mistook their previous process for
// another node. In this test, the network also returns late after the reboot.
func TestMemberRejoinsAfterItsWallClockWasSetBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl := newCluster(t, lab.Options{Nodes: 3, NoStateDirs: true})
		startNode(t, cl, "n01", nil)
		startNode(t, cl, "n03", nil)
		startNode(t, cl, "n02", func(c *dmutex.Config) {
			hidden.Pointer(c).Wall = func() time.Time { return time.Now().Add(time.Hour) }
		})
		time.Sleep(2 * testTTL)
		mustUnlock(t, mustLock(t, member(cl, 2).Mutex("x")))
		cl.Kill("n02")
		cl.Network().SetOffline("n02", true)
		n := startNode(t, cl, "n02", nil)
		time.Sleep(10 * time.Second)
		cl.Network().SetOffline("n02", false)
		began := time.Now()
		mustUnlock(t, mustLock(t, n.Mutex("x")))
		if took := time.Since(began); took > 2*testTTL {
			t.Errorf("the member acquired a lock %v after its network returned, want at most %v", took, 2*testTTL)
		}
		time.Sleep(2 * testTTL)
		if err := n.Ready(); err != nil {
			t.Errorf("Ready: %v", err)
		}
	})
}
