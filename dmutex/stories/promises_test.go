package stories

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/lab/testbed"
	"github.com/treequorum/dmutex/dmutex/lab/testutil"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
)

// The tests in this file check figures in the section "Availability" of LIMITS.md.

func TestThousandDistantLeasesSurviveTheCrashOfAMajority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl := startWithDefaultTTL(t, 3)
		cl.Network().SetAll(testbed.Link{Delay: 40 * time.Millisecond})
		leases := holdIdle(t, member(cl, 1), 1000, dmutex.WithLongHold())
		hiccups(t, cl, member(cl, 1), []string{"n02", "n03"})["the others reboot"]()
		time.Sleep(2 * proxy.DefaultLeaseTTL)
		for _, lease := range leases {
			mustUnlock(t, lease)
		}
	})
}

// Without n01 and n05, some of the locks have no tree quorum.
func TestFailoverWithAShortTTLDependsOnTheOtherMembers(t *testing.T) {
	for down, limit := range map[string]time.Duration{"": time.Second, "n05": 6 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			cl := startWithDefaultTTL(t, 5)
			if down != "" {
				cl.Crash(down)
			}
			ttl := dmutex.WithTTL(500 * time.Millisecond)
			var standbys []<-chan lockResult
			for i := range 20 {
				name := fmt.Sprint("leader", i)
				mustLock(t, member(cl, 1).Mutex(name, ttl))
				standbys = append(standbys, lockLater(t.Context(), member(cl, 2).Mutex(name, ttl)))
			}
			time.Sleep(3 * time.Second)
			died := time.Now()
			cl.Network().SetOffline("n01", true)
			for _, standby := range standbys {
				if r := <-standby; r.err != nil || r.at.Sub(died) > limit {
					t.Errorf("down %q: got %v after %v, want the lock within %v", down, r.err, r.at.Sub(died), limit)
				}
			}
		})
	}
}

// holdIdle acquires locks at different times, and waits until their leases are idle.
func holdIdle(t *testing.T, n *dmutex.Node, count int, opt dmutex.Option) (leases []*dmutex.Lease) {
	t.Helper()
	var results []<-chan lockResult
	for i := range count {
		results = append(results, lockLater(t.Context(), n.Mutex(fmt.Sprint("idle", i), opt)))
		time.Sleep(time.Millisecond)
	}
	for _, result := range results {
		r := testutil.Receive(t, result)
		if r.err != nil {
			t.Fatal(r.err)
		}
		leases = append(leases, r.lease)
	}
	time.Sleep(proxy.DefaultLeaseTTL)
	return leases
}
