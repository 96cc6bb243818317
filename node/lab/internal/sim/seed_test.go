package sim

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/treequorum/dmutex/node/lab/testsize"
)

// reportLines is the number of trace lines in the report of a failed run.
const reportLines = 400

// run runs a seed, and runs it again with a trace if it fails.
func run(t *testing.T, o Options) *Result {
	t.Helper()
	r := Run(o, 0)
	if r.Violation != nil {
		t.Error(Run(o, reportLines).Report())
	}
	return r
}

// TestRegressions runs the seeds that once found bugs, and two seeds of each profile.
func TestRegressions(t *testing.T) {
	testsize.SkipUnlessFull(t)
	for _, seed := range []uint64{
		13, 19, 146, 1796112813812784, 1796113023482783, 1796114506325395, 1796114596892689, 1796115797983686,
	} {
		o := FromSeed(seed)
		// These faults did not exist when the seeds were found.
		o.Faults.Kinds = slices.DeleteFunc(o.Faults.Kinds, func(k FaultKind) bool { return k >= FaultSwizzle })
		// Force and state directories did not exist either.
		o.Calls.Force, o.Directories = 0, false
		o.Announce, o.Geography = 0, GeographyOptions{} // Neither did early tokens and sites.
		run(t, o)
	}
	for name, profile := range Profiles() {
		for seed := uint64(1); seed <= 2; seed++ {
			o := FromSeed(seed)
			profile(&o)
			if r := run(t, o); r.Violation != nil {
				t.Errorf("profile %q", name)
			}
		}
	}
}

// TestRegressionsOfProfiles runs the seeds of profiles that once failed. As in the replay command,
// " --small" may follow the name of a profile.
func TestRegressionsOfProfiles(t *testing.T) {
	testsize.SkipUnlessFull(t)
	for seed, profile := range map[uint64]string{
		11028236: "membership", // A waiter never asked a blocked member again (R21).
		13006131: "kinds",      // An orderly restart began before the founding had ended.
		16000338: "kinds",      // An observer ordered the replies by their timestamps (R62).
		19203932: "geography",  // One process of a member granted, and another accepted the token (R27).
		19403306: "geography",  // Founders withdrew from each other's proposals without end (M2).
		20018017: "geography",  // A lease was reported during a change although it rested on a vote (R19).
		20800939: "steady",     // Holders learned of the queue behind them only after T/4 (R25).
		22429677: "kinds",      // A node without a configuration kept a grant that a holder needed (R37).
		25102914: "orderly",    // A contended lease was reported just before its last vote expired (R19).
		26315211: "",           // The votes of two waiters expired between their KeepAlives (R53).
		1010:     "handoffs",   // A semaphore's call kept the timestamp of a wrong wall clock (R31).
		5:        "distant",    // The votes of a waiter among seven members expired too early (R53).
		26400939: "membership", // Each KeepAlive to a member with a slow disk caused two Hellos (R43).
		26822853: "limits",     // Members with full lock tables refused a holder that needed them (R32).
		40203003: "limits",     // The checker mistook the Hellos of 129 new processes for a flood.
		41115923: "clean",      // The checker forgot a standalone process that later resumed.
		41801590: "values",     // The checker rejected a renewal a few nanoseconds before the deadline.
		42413657: "geography",  // The downtime left no room for the round trips of a restart (R48).
		42601718: "late",       // A holder relied on majority votes without requesting them (R33).
		43006075: "orderly",    // A lease expired while the members named different versions (R19).
		45619607: "kinds",      // The checker examined the view of a resumed process before its core had run.
		47004111: "orderly",    // A route became slower just before the last vote of a new lease expired (R19).

		1799440074: "distant --small", // The movable grants of a waiter took turns at being too old (R73).

		245805070130994: "cached", // The checker ignored that a voter was removed during the last partition.

		1798759459423923: "slow",     // A waiter whose TTL had changed set its timer to a time in the past (R23).
		1798784403828919: "mixed",    // The checker expected a process to resume from an expired checkpoint.
		1798785628659584: "handoffs", // The checker took the request of a caller with another TTL for known (R72).
		1798786371546660: "ttls",     // The same, while the previous request had some of its grants.
		1798787840293382: "handoffs", // A resting client kept a timestamp beyond a limit that had fallen (R31).

		16363753313444:   "handoffs --small",   // The checker missed that a call had returned to its first slot (R59).
		1799512135150947: "slow --small",       // A waiter began each lease with a grant that was about to expire (R21).
		1799517698421642: "membership --small", // A waiter kept expired grants on a link that was fast for moments (R23).
		1799568728082009: "handoffs",           // A successor began its lease on the last votes for the majority (R53).
		7710003028:       "turnover --small",   // A cached lock used up the requests of its node at the members (R32).
	} {
		o := FromSeed(seed)
		name, small := strings.CutSuffix(profile, " --small")
		if small {
			o.Shrink()
		}
		Profiles()[name](&o)
		run(t, o)
	}
	run(t, FromSeed(1798757408413831)) // Each late reply gave a slow client its majority for a moment (R23).
}

// A seed determines the whole run, with or without tracing.
func TestRunsRepeat(t *testing.T) {
	testsize.LeaveToCI(t)
	digests := make(map[uint64]bool)
	for i, profile := range []string{"fixed", "membership", "membership"} {
		o := FromSeed(uint64(i) + 1)
		Profiles()[profile](&o)
		a, b := Run(o, 0), Run(o, 10)
		if a.Digest != b.Digest || a.Stats != b.Stats {
			t.Errorf("seed %d: digests %x and %x, %v and %v", o.Seed, a.Digest, b.Digest, a.Stats, b.Stats)
		}
		if digests[a.Digest] {
			t.Errorf("seed %d has the digest %x of another seed", o.Seed, a.Digest)
		}
		digests[a.Digest] = true
	}
}

// BenchmarkRun measures the speed of the simulator in simulated seconds per second.
func BenchmarkRun(b *testing.B) {
	for _, noSpec := range []bool{false, true} {
		b.Run(fmt.Sprintf("NoSpec=%v", noSpec), func(b *testing.B) {
			var virtual float64
			for i := range b.N {
				o := FromSeed(uint64(i%100) + 1)
				o.NoSpec = noSpec
				virtual += float64(Run(o, 0).Stats.Virtual) / 1e9
			}
			b.ReportMetric(virtual/b.Elapsed().Seconds(), "cluster-s/s")
		})
	}
}
