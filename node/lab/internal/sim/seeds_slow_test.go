//go:build slow

package sim

import (
	"flag"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/treequorum/dmutex/node/lab/testseed"
)

var (
	freshFlag   = flag.Uint64("fresh", 300, "how many seeds TestFresh runs")
	profileFlag = flag.String("profile", AllProfiles, "the profile of TestFresh")
	firstFlag   = flag.Uint64("first", 0, "the first seed of TestFresh (default: TEST_SEED, or the time)")
)

// TestFresh runs new seeds, which start at TEST_SEED or at a number that it derives from the time.
func TestFresh(t *testing.T) {
	first, count := *firstFlag, *freshFlag
	if first == 0 {
		first = testseed.New(t)
	}
	t.Logf("replay: go test -tags slow ./node/lab/internal/sim -run 'TestFresh$' -first %d -fresh %d -profile=%s", first, count, *profileFlag)
	start := time.Now()
	results := make([]*Result, count)
	var next atomic.Uint64
	var wg sync.WaitGroup
	for range runtime.GOMAXPROCS(0) {
		wg.Go(func() {
			for i := next.Add(1) - 1; i < count; i = next.Add(1) - 1 {
				o := FromSeed(first + i)
				Profiles()[*profileFlag](&o)
				results[i] = run(t, o)
			}
		})
	}
	wg.Wait()
	var total Stats
	for _, r := range results {
		total.Add(r.Stats)
	}
	took := time.Since(start).Seconds()
	t.Logf("%.0f cluster seconds a second, %.0f messages a second\n%v",
		float64(total.Virtual)/1e9/took, float64(total.Messages)/took, total)
}

// TestFirstSeeds runs a fixed set of seeds, so that its result does not depend on the time.
func TestFirstSeeds(t *testing.T) {
	for seed := uint64(1); seed <= 30; seed++ {
		run(t, FromSeed(seed))
	}
}

// Forcing leases violates no guarantee, even if the Force is late or meets faults.
func TestForce(t *testing.T) {
	var total Stats
	for seed := uint64(1); seed <= 40; seed++ {
		o := FromSeed(seed)
		o.Calls.Force = 0.5
		total.Add(run(t, o).Stats)
	}
	if total.Forced < 50 || total.Tokens == 0 {
		t.Errorf("only %d forced leases and %d tokens: the test proves too little", total.Forced, total.Tokens)
	}
	t.Logf("%d of %d leases were forced", total.Forced, total.Acquired)
}
