package sim

import (
	"fmt"
	"slices"
	"testing"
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

// TestRegressions runs the seeds that once found bugs, and a few seeds of each profile.
func TestRegressions(t *testing.T) {
	for _, seed := range []uint64{
		13, 19, 146, 1796112813812784, 1796113023482783, 1796114506325395, 1796114596892689, 1796115797983686,
	} {
		o := FromSeed(seed)
		// These faults did not exist when the seeds were found.
		o.Faults.Kinds = slices.DeleteFunc(o.Faults.Kinds, func(k FaultKind) bool { return k >= FaultSwizzle })
		// Force did not exist either.
		o.Calls.Force = 0
		run(t, o)
	}
	for name, profile := range Profiles() {
		for seed := uint64(1); seed <= 3; seed++ {
			o := FromSeed(seed)
			profile(&o)
			if r := run(t, o); r.Violation != nil {
				t.Errorf("profile %q", name)
			}
		}
	}
}

// A seed determines the whole run, with or without tracing.
func TestRunsRepeat(t *testing.T) {
	for seed := uint64(1); seed <= 3; seed++ {
		a, b := Run(FromSeed(seed), 0), Run(FromSeed(seed), 10)
		if a.Digest != b.Digest || a.Stats != b.Stats {
			t.Errorf("seed %d: digests %x and %x, %v and %v", seed, a.Digest, b.Digest, a.Stats, b.Stats)
		}
		if other := Run(FromSeed(seed+1000), 0); other.Digest == a.Digest {
			t.Errorf("seeds %d and %d give the same digest %x", seed, seed+1000, a.Digest)
		}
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
