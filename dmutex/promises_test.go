package dmutex

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex/lab/testbed"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
)

// The tests in this file check figures in the section "Availability" of LIMITS.md.

func TestThousandDistantLeasesSurviveTheCrashOfAMajority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := defaultWorld(t, 3)
		defer w.close()
		w.net.SetAll(testbed.Link{Delay: 40 * time.Millisecond})
		leases := holdIdle(t, w.node(1), 1000, WithLongHold())
		hiccups(w, w.node(1), []string{"n02", "n03"})["the others reboot"]()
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
			w := defaultWorld(t, 5)
			defer w.close()
			if down != "" {
				w.hosts.Crash(down)
			}
			ttl := WithTTL(500 * time.Millisecond)
			var standbys []<-chan lockResult
			for i := range 20 {
				name := fmt.Sprint("leader", i)
				mustLock(t, w.node(1).Mutex(name, ttl))
				standbys = append(standbys, lockLater(t.Context(), w.node(2).Mutex(name, ttl)))
			}
			time.Sleep(3 * time.Second)
			died := time.Now()
			w.net.SetOffline("n01", true)
			for _, standby := range standbys {
				if r := <-standby; r.err != nil || r.at.Sub(died) > limit {
					t.Errorf("down %q: got %v after %v, want the lock within %v", down, r.err, r.at.Sub(died), limit)
				}
			}
		})
	}
}
