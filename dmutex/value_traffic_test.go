package dmutex

import (
	"fmt"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex/lab/testbed"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

// trafficCase is a workload for five members, of which e may be faulty.
type trafficCase struct {
	name    string
	deleted bool // whether the stored records are deletions
	fault   func(*cluster)
	every   time.Duration            // the time between two calls of write
	write   func(cl *cluster, i int) // nil if the cluster is idle
}

// bytesSent returns what the members have sent. It adds 100 bytes per frame for TLS, TCP and IP.
func (cl *cluster) bytesSent() (bytes uint64) {
	for _, n := range cl.hosts.Running() {
		stats := n.net.transport.Stats()
		bytes += stats.BytesOut + 100*stats.FramesOut
	}
	return bytes
}

// rate returns the bytes per second that a member sends and receives, with the given number of
// stored values.
func (c trafficCase) rate(t *testing.T, values int) (rate float64) {
	const members, span = "abcde", 3 * time.Minute
	runCluster(t, options{leaseTTL: 10 * time.Second, steps: "found abcde abcde, wait, stop abcde"}, func(t *testing.T, cl *cluster) {
		data := "v"
		if c.deleted {
			data = ""
		}
		for _, name := range letters(members) {
			preload(t, cl.disk(name), name, values, data)
		}
		cl.do("run abcde abcde")
		if c.fault != nil {
			c.fault(cl)
		}
		cl.do("wait")
		before, began := cl.bytesSent(), time.Now()
		for i := 0; time.Since(began) < span; i++ {
			next := time.After(c.every)
			if c.write != nil {
				c.write(cl, i)
			}
			<-next
		}
		rate = 2 * float64(cl.bytesSent()-before) / float64(len(members)) / time.Since(began).Seconds()
		if age := time.Since(cl.at("b").Status().CaughtUp); age > 30*time.Second {
			t.Errorf("with %d values, the latest catch-up of b began %v ago, want one in each period", values, age)
		}
	})
	return rate
}

// setDelayOfE gives all links of e a delay.
func (cl *cluster) setDelayOfE(delay time.Duration) {
	for _, name := range letters("abcd") {
		cl.net.Set(name, "e", testbed.Link{Delay: delay})
		cl.net.Set("e", name, testbed.Link{Delay: delay})
	}
}

func trafficCases() []trafficCase {
	rewrite := func(cl *cluster, i int) { cl.set("a", "5000", fmt.Sprint(i)) }
	expire := func(cl *cluster, i int) {
		expired := func(Value) Value { return Value{Data: []byte("v"), Expires: time.Now().Add(-19 * time.Minute)} }
		if err := cl.update("a", fmt.Sprint(137*i), expired); err != nil {
			cl.t.Fatal(err)
		}
	}
	missFirst := func(cl *cluster, i int) {
		if i == 0 {
			cl.net.SetOffline("e", true)
			rewrite(cl, i)
			cl.net.SetOffline("e", false)
		}
	}
	fillNearest := func(cl *cluster) {
		cl.setDelayOfE(time.Millisecond)
		cl.do("fill e")
		for i := range 20 {
			cl.set("a", fmt.Sprint(499*i), "missed")
		}
	}
	return []trafficCase{
		{name: "idle", every: time.Minute},
		{name: "a write every 3 s", every: 3 * time.Second, write: rewrite},
		{name: "a write every minute", every: time.Minute, write: rewrite},
		{name: "values expire", every: 5 * time.Second, write: expire},
		{name: "one missed write", every: time.Minute, write: missFirst},
		{name: "a voter is down", every: 3 * time.Second, write: rewrite, fault: func(cl *cluster) { cl.do("kill e") }},
		{name: "a voter is slow", every: 3 * time.Second, write: rewrite, fault: func(cl *cluster) { cl.setDelayOfE(400 * time.Millisecond) }},
		{name: "the nearest voter has a full disk", every: 3 * time.Second, write: rewrite, fault: fillNearest},
		{name: "a full disk prevents purges", every: time.Minute, deleted: true, fault: func(cl *cluster) { cl.do("fill e") }},
	}
}

// Stored values may add a tenth of the idle traffic to that of the same workload without them.
func TestStoredValuesAddLittleTraffic(t *testing.T) {
	testsize.SkipUnlessFull(t)
	sizes := []int{10_000}
	if fullSize {
		sizes = append(sizes, 99_000)
	}
	idle := trafficCases()[0].rate(t, 0)
	for _, c := range trafficCases() {
		t.Run(c.name, func(t *testing.T) {
			without := c.rate(t, 0)
			for _, values := range sizes {
				added := c.rate(t, values) - without
				t.Logf("%d values add %.0f B/s to %.0f B/s", values, added, without)
				if added > idle/10 {
					t.Errorf("%d values add %.0f B/s, want at most a tenth of %.0f B/s", values, added, idle)
				}
			}
		})
	}
}
