package local_test

import (
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/internal/hidden"
	"github.com/treequorum/dmutex/dmutex/internal/local"
	"github.com/treequorum/dmutex/dmutex/lab/rig"
	"github.com/treequorum/dmutex/dmutex/lab/testutil"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

// holdIdle acquires locks at different times, and waits until their leases are idle.
func holdIdle(t *testing.T, n *dmutex.Node, count int, opt dmutex.Option) (leases []*dmutex.Lease) {
	t.Helper()
	var results []<-chan rig.LockResult
	for i := range count {
		results = append(results, rig.LockLater(t.Context(), n.Mutex(fmt.Sprint("idle", i), opt)))
		time.Sleep(time.Millisecond)
	}
	for _, result := range results {
		r := testutil.Receive(t, result)
		if r.Err != nil {
			t.Fatal(r.Err)
		}
		leases = append(leases, r.Lease)
	}
	time.Sleep(proxy.DefaultLeaseTTL)
	return leases
}

// checksDuring counts how often the node checks a lease within d.
func checksDuring(lease *local.HeldLease, d time.Duration) int {
	scheduled := make(map[int64]bool)
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(50 * time.Millisecond) {
		scheduled[int64(lease.NextCheck())] = true
	}
	return len(scheduled) - 1
}

// The processor time of idle leases goes into wakeups of the node, and into checks of each lease.
// Each wakeup reads the clock.
func TestIdleLeasesCauseFewWakeupsAndChecks(t *testing.T) {
	const count = 1000
	for _, tt := range testsize.First(2, []struct {
		name, holder string
		opt          dmutex.Option
	}{
		{"mutex", "n01", dmutex.WithLabel("idle")},
		{"own TTL", "n01", dmutex.WithTTL(10 * time.Second)},
		{"reader", "n01", dmutex.WithShared()},
		{"slot", "n01", dmutex.WithLimit(3)},
		{"token", "n01", dmutex.WithToken()},
		{"client", "edge", dmutex.WithLongHold()},
	}) {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var readings atomic.Int64
				configure := func(c *dmutex.Config) {
					c.LeaseTTL = proxy.DefaultLeaseTTL
					c.Role = rig.ClientIf(c.Name == "edge")
					if now := hidden.Pointer(c).Now; c.Name == tt.holder {
						hidden.Pointer(c).Now = func() time.Duration { readings.Add(1); return now() }
					}
				}
				cl := rig.New(t, rig.Options{Members: 3}).StartEach(configure)
				defer cl.Close()
				cl.Start("edge", configure)
				lease := inLease(cl, holdIdle(t, cl.Hosts.Node(tt.holder), count, tt.opt)[0])
				ttl := lease.TTL()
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
	testsize.LeaveToCI(t)
	const count, ttl, tolerance = 800, proxy.DefaultLeaseTTL, 750 * time.Millisecond
	synctest.Test(t, func(t *testing.T) {
		var seen warnings
		cl := rig.New(t, rig.Options{Members: 3}).StartEach(func(c *dmutex.Config) {
			c.LeaseTTL = ttl
			seen.listen(c)
		})
		defer cl.Close()
		holdIdle(t, cl.Node(1), count, dmutex.WithLongHold())
		for phase := time.Duration(0); phase < ttl/4; phase += 700 * time.Millisecond {
			cl.Net.SetOffline("n01", true)
			time.Sleep(ttl / 2)
			cl.Net.SetOffline("n01", false)
			time.Sleep(ttl + phase)
			synctest.Wait() // Wait for the callback.
			if len(seen.events) != 2*count {
				t.Fatalf("got %d events, want EventLosing and EventRenewed for %d leases", len(seen.events), count)
			}
			for _, e := range seen.events[:count] {
				unrenewed := ttl*9/10 - 2*rig.OneWay - e.Remaining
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
		cl := rig.New(t, rig.Options{Members: 3}).StartEach(func(c *dmutex.Config) {
			c.LeaseTTL = proxy.DefaultLeaseTTL
			seen.listen(c)
		})
		defer cl.Close()
		holdIdle(t, cl.Node(1), 300, dmutex.WithLongHold())
		for delay := rig.OneWay; delay < 2*time.Second; delay += 50 * time.Millisecond {
			cl.SetDelays("n01", delay, "n02", "n03")
			time.Sleep(2 * time.Second)
		}
		synctest.Wait() // Wait for the callback.
		if len(seen.events) > 0 {
			t.Errorf("got %+v, want no warning", seen.events[0])
		}
	})
}
