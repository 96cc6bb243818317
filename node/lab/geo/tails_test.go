package geo

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

// command holds the options of "dmutex lock".
var command = node.CallOptions{LongHold: true, Token: true}

// fiveSites returns the layout of docs/compare, and options with the default TTL.
func fiveSites(t *testing.T) (Layout, Options) {
	t.Helper()
	l, err := Regions("ap-southeast-1", "eu-central-1", "eu-west-1", "us-east-1", "us-west-2")
	if err != nil {
		t.Fatal(err)
	}
	return l, Options{TTL: 15 * time.Second, Samples: 100, Seed: 1}
}

func atMost(t *testing.T, what string, got, limit time.Duration) {
	t.Helper()
	t.Logf("%s: %v", what, got)
	if got == 0 || got > limit {
		t.Errorf("%s: got %v, want at most %v", what, got, limit)
	}
}

func TestHandoffToAStandby(t *testing.T) {
	l, o := fiveSites(t)
	r := measure(t, l, o, "handoff: dmutex lock")
	atMost(t, "the mean", r.Mean(), 100*time.Millisecond)
	atMost(t, "the slowest", r.Percentile(100), 165*time.Millisecond)
}

func TestFreeLockWithLostPackets(t *testing.T) {
	testsize.LeaveToCI(t)
	l, o := fiveSites(t)
	o.Loss, o.Jitter, o.Samples = 0.01, 0.2, 1000
	atMost(t, "p99", measure(t, l, o, "free: dmutex lock").Percentile(99), 240*time.Millisecond)
}

// withSlowMember returns a cluster in which all round trips of one member have just become a second
// longer. The other members are its callers.
func withSlowMember(t *testing.T, slow int) *cluster {
	t.Helper()
	l, o := fiveSites(t)
	c := start(t, l, o)
	c.callers = without(c.up, slow)
	for _, site := range c.callers {
		l.RoundTrips[site][slow] += time.Second
		l.RoundTrips[slow][site] += time.Second
	}
	return c
}

// startFree begins a call for a new lock, and records its result.
func (c *cluster) startFree(site int, options node.CallOptions, r *Result) {
	c.start(site, &lock{name: fmt.Sprint("free", c.lastID)}, options, func(k *call) { r.record(k.holds(), c.now-k.began) })
}

// finish waits for n results, none of which may be a failure, and then for any loss of a lease.
func (c *cluster) finish(t *testing.T, r *Result, n int) {
	t.Helper()
	c.runUntil(func() bool { return r.Cases() == n })
	if c.sleep(c.TTL); c.err != nil || r.Failures > 0 {
		t.Fatalf("%d calls have failed; the cluster's error is %v", r.Failures, c.err)
	}
	slices.Sort(r.times)
}

func TestFreeLockWithASlowMember(t *testing.T) {
	const calls = 100
	for slow := range 5 {
		c := withSlowMember(t, slow)
		options := command
		var r Result
		for i := range calls {
			options.Try = i%3 == 0
			c.startFree(c.callers[i%len(c.callers)], options, &r)
			c.sleep(200 * time.Millisecond)
		}
		c.finish(t, &r, calls)
		atMost(t, "the slowest call without "+c.layout.Sites[slow], r.Percentile(100), 240*time.Millisecond)
	}
}

// Most calls of a burst find no room at the spare members (R55), so they substitute the slow one.
func TestBurstWithASlowMember(t *testing.T) {
	calls := testsize.Of(1000, 10_000)
	for slow := range 5 {
		c := withSlowMember(t, slow)
		options := command
		var r Result
		for i := range calls {
			options.Try = i%3 == 0
			c.startFree(c.callers[0], options, &r)
		}
		c.finish(t, &r, calls)
		atMost(t, "the slowest call without "+c.layout.Sites[slow], r.Percentile(100), time.Second)
	}
}

func TestSlotsChangeHandsInParallel(t *testing.T) {
	testsize.LeaveToCI(t)
	const callers, period = 32, 10 * time.Second
	l, o := fiveSites(t)
	c := start(t, l, o)
	semaphore := &lock{name: "pool", slots: make(map[string]*lock)}
	options := command
	options.Limit = 64
	var leases float64
	var hold func(*call)
	hold = func(k *call) {
		leases++
		c.after(time.Second/2+c.random(time.Second), func() {
			c.unlock(k)
			c.start(k.member.site, semaphore, options, hold)
		})
	}
	for i := range callers {
		c.start(i%len(l.Sites), semaphore, options, hold)
	}
	c.sleep(period)
	leases = 0
	c.sleep(period)
	rate := leases / period.Seconds()
	if t.Logf("%.1f leases per second", rate); rate < 20 || c.err != nil {
		t.Errorf("want at least 20; the cluster's error is %v", c.err)
	}
}
