package dmutex

import (
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex/lab/testutil"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

// holdIdle acquires locks at different times, and waits until their leases are idle.
func holdIdle(t *testing.T, n *Node, count int, opt Option) (leases []*Lease) {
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

// checksDuring counts how often the node checks a lease within d.
func checksDuring(l *Lease, d time.Duration) int {
	lease := l.backend.(*localLease)
	scheduled := make(map[int64]bool)
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(50 * time.Millisecond) {
		lease.owner.step(func(*loop) { scheduled[int64(lease.checkAt)] = true })
	}
	return len(scheduled) - 1
}

// The processor time of idle leases goes into wakeups of the node, and into checks of each lease.
// Each wakeup reads the clock.
func TestIdleLeasesCauseFewWakeupsAndChecks(t *testing.T) {
	const count = 1000
	for _, tt := range testsize.First(2, []struct {
		name, holder string
		opt          Option
	}{
		{"mutex", "n01", WithLabel("idle")},
		{"own TTL", "n01", WithTTL(10 * time.Second)},
		{"reader", "n01", WithShared()},
		{"slot", "n01", WithLimit(3)},
		{"token", "n01", WithToken()},
		{"client", "edge", WithLongHold()},
	}) {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var readings atomic.Int64
				configure := func(c *Config) {
					c.LeaseTTL = proxy.DefaultLeaseTTL
					c.Role = clientIf(c.Name == "edge")
					if now := c.inputs().Now; c.Name == tt.holder {
						c.inputs().Now = func() time.Duration { readings.Add(1); return now() }
					}
				}
				cl := newCluster(t, options{members: 3}).startEach(configure)
				defer cl.close()
				cl.start("edge", configure)
				lease := holdIdle(t, cl.hosts.Node(tt.holder), count, tt.opt)[0]
				ttl := lease.backend.ttl()
				readings.Store(0)
				time.Sleep(2 * ttl)
				if got := readings.Load() / 2; got > count/2 {
					t.Errorf("%d leases cause %d wakeups per TTL, want at most %d", count, got, count/2)
				}
				if got := checksDuring(lease, 2*ttl) / 2; got > 6 {
					t.Errorf("a lease is checked %d times per TTL, want at most 6", got)
				}
			})
		})
	}
}

// The partitions begin at different times between two checks of a lease.
func TestIdleLeasesAreWarnedInTime(t *testing.T) {
	const count, ttl, tolerance = 800, proxy.DefaultLeaseTTL, 750 * time.Millisecond
	synctest.Test(t, func(t *testing.T) {
		var seen warnings
		cl := newCluster(t, options{members: 3}).startEach(func(c *Config) {
			c.LeaseTTL = ttl
			seen.listen(c)
		})
		defer cl.close()
		holdIdle(t, cl.node(1), count, WithLongHold())
		for phase := time.Duration(0); phase < ttl/4; phase += 700 * time.Millisecond {
			cl.net.SetOffline("n01", true)
			time.Sleep(ttl / 2)
			cl.net.SetOffline("n01", false)
			time.Sleep(ttl + phase)
			synctest.Wait() // Wait for the callback.
			if len(seen.events) != 2*count {
				t.Fatalf("got %d events, want EventLosing and EventRenewed for %d leases", len(seen.events), count)
			}
			for _, e := range seen.events[:count] {
				unrenewed := ttl*9/10 - 2*oneWay - e.Remaining
				if unrenewed < ttl/4 || unrenewed > ttl/4+tolerance || (e.Unrenewed-unrenewed).Abs() > tolerance {
					t.Fatalf("warned %v after the last renewal, and reported %v; want about %v", unrenewed, e.Unrenewed, ttl/4)
				}
			}
			seen.events = nil
		}
	})
}

func TestIdleLeasesAreNotWarnedWhileLinksSlowDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var seen warnings
		cl := newCluster(t, options{members: 3}).startEach(func(c *Config) {
			c.LeaseTTL = proxy.DefaultLeaseTTL
			seen.listen(c)
		})
		defer cl.close()
		holdIdle(t, cl.node(1), 300, WithLongHold())
		for delay := oneWay; delay < 2*time.Second; delay += 50 * time.Millisecond {
			cl.setDelays("n01", delay, "n02", "n03")
			time.Sleep(2 * time.Second)
		}
		synctest.Wait() // Wait for the callback.
		if len(seen.events) > 0 {
			t.Errorf("got %+v, want no warning", seen.events[0])
		}
	})
}
