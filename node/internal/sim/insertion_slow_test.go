//go:build slow

package sim

import (
	"flag"
	"math"
	"testing"
	"time"
)

var allRestartsFlag = flag.Bool("all-restarts", false, "whether TestRestartsAtEveryStep runs every insertion instead of a sample")

// TestRestartsAtEveryStep runs a new sample of the insertions each time, or all of them with
// -all-restarts.
func TestRestartsAtEveryStep(t *testing.T) {
	n, seed := 80, uint64(time.Now().UnixMicro())
	switch {
	case *allRestartsFlag:
		n = math.MaxInt
	case underRace:
		n = 5
	}
	t.Logf("the seed of the sample is %d", seed)
	sweep(t, n, seed)
}
