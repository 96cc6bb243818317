package geo

import (
	"flag"
	"slices"
	"testing"
	"time"

	"github.com/treequorum/dmutex/node/lab/testsize"
	"github.com/treequorum/dmutex/quorum"
)

var allLayouts = flag.Bool("all-layouts", false, "also test the layouts with 7 and 15 sites, and use more samples")

// defaults are the options of "dmutexlab geo" without flags.
var defaults = Options{TTL: 10 * time.Second, Samples: 200, Seed: 1}

// forLayouts runs a test for each of the standard layouts.
func forLayouts(t *testing.T, test func(*testing.T, Layout)) {
	testsize.LeaveToCI(t)
	for _, l := range Layouts() {
		t.Run(l.Name, func(t *testing.T) {
			if len(l.Sites) > 5 && !*allLayouts {
				t.Skip("needs -all-layouts")
			}
			test(t, l)
		})
	}
}

// measure returns one row of the report.
func measure(t *testing.T, l Layout, o Options, name string) *Result {
	t.Helper()
	all := rows()
	r, err := all[slices.IndexFunc(all, func(r row) bool { return r.name == name })].run(l, o)
	if err != nil {
		t.Fatal(err)
	}
	return &r
}

// start returns a cluster in which all members are up.
func start(t *testing.T, l Layout, o Options) *cluster {
	t.Helper()
	c, err := newCluster(l, o, outages(l, false)[0])
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func TestFreeLockIsCloseToItsBound(t *testing.T) {
	forLayouts(t, func(t *testing.T, l Layout) {
		for _, target := range []struct {
			row, bound string
			factor     float64
		}{
			{"free: Lock", "bound: nearest tree quorum", 1.05},
			{"free: dmutex lock", "bound: nearest majority (Redlock)", 1.15},
		} {
			got, bound := measure(t, l, defaults, target.row).Mean(), measure(t, l, defaults, target.bound).Mean()
			if got < bound || float64(got) > target.factor*float64(bound) {
				t.Errorf("%s takes %v, want 1 to %v times %v (%s)", target.row, got, target.factor, bound, target.bound)
			}
		}
	})
}

func TestContendedThroughput(t *testing.T) {
	// These are the locks per second of Lock and of dmutex lock before the rules R64 to R67 existed.
	// They are the output of "dmutexlab geo" with package node of commit 2a62791.
	before := map[string][2]float64{
		"2 EU + Singapore": {12.24, 6.05},
		"EU + 2 US":        {16.33, 6.57},
		"2 EU, 2 US, Asia": {9.29, 3.43},
		"3 EU, US, Asia":   {10.58, 4.71},
		"7 sites":          {6.92, 2.21},
		"15 sites":         {7.05, 2.29},
	}
	forLayouts(t, func(t *testing.T, l Layout) {
		for row, want := range map[string]float64{
			"contended: Lock":        1.15 * before[l.Name][0],
			"contended: dmutex lock": 2 * before[l.Name][1],
		} {
			if got := measure(t, l, defaults, row).Throughput(); want == 0 || got < want {
				t.Errorf("%s: got %.2f locks/s, want at least %.2f", row, got, want)
			}
		}
	})
}

func TestEveryRaceOfTriesHasAWinner(t *testing.T) {
	forLayouts(t, func(t *testing.T, l Layout) {
		for _, ttl := range []time.Duration{10 * time.Second, 3 * time.Second} {
			o := Options{TTL: ttl, Samples: 50, Seed: 1}
			if *allLayouts {
				o.Samples = 1000
			}
			if r := measure(t, l, o, "race: dmutex lock --try"); r.Failures > 0 || r.Cases() < o.Samples {
				t.Errorf("TTL %v, seed %d: nobody won %d of %d races", ttl, o.Seed, r.Failures, r.Cases())
			}
		}
	})
}

// Bypassing a member would save a few milliseconds here, which is not worth the extra messages.
func TestQuorumInOneRegionIsAPath(t *testing.T) {
	l, err := Regions(slices.Repeat([]string{"eu-west-1"}, 7)...)
	if err != nil {
		t.Fatal(err)
	}
	for other := 1; other < len(l.Sites); other++ { // The first member is in another data center.
		l.RoundTrips[0][other], l.RoundTrips[other][0] = 4*time.Millisecond, 4*time.Millisecond
	}
	c := start(t, l, defaults)
	for rotation, lock := range c.locks {
		tree, _ := quorum.New(len(l.Sites), rotation)
		for _, m := range c.members {
			got := m.core.Availability(lock.name, l.Sites).Quorum
			if len(got) != 3 || !slices.Contains(got, l.Sites[m.site]) || !slices.Contains(got, l.Sites[tree.Root()]) {
				t.Errorf("rotation %d: %s chooses %v, want a path from the root through itself", rotation, l.Sites[m.site], got)
			}
		}
	}
}

// A distance falls until it is close to the shortest round trip, so a choice may change during the
// first minutes, and rarely once more. It must not go back and forth.
func TestJitterDoesNotMakeTheQuorumFlap(t *testing.T) {
	const settling, observed = 5 * time.Minute, 10 * time.Minute
	forLayouts(t, func(t *testing.T, l Layout) {
		o := defaults
		o.Jitter = 0.3
		c := start(t, l, o)
		c.sleep(settling)
		chosen, changes := make(map[[2]int][]string), make(map[[2]int]int)
		for end := c.now + observed; c.now < end && c.err == nil; c.sleep(o.TTL / 2) {
			for _, m := range c.members {
				for rotation, lock := range c.locks {
					key, now := [2]int{m.site, rotation}, m.core.Availability(lock.name, l.Sites).Quorum
					if chosen[key] != nil && !slices.Equal(chosen[key], now) {
						changes[key]++
					}
					chosen[key] = now
				}
			}
		}
		for key, n := range changes {
			if n > 1 {
				t.Errorf("seed %d: the quorum of %s for rotation %d changed %d times", o.Seed, l.Sites[key[0]], key[1], n)
			}
		}
		if c.err != nil {
			t.Error(c.err)
		}
	})
}
