//go:build slow

package sim

import (
	"flag"
	"math"
	"testing"
	"time"

	"github.com/treequorum/dmutex/node/internal/mutant"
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

// Inserted restarts expose an incomplete checkpoint in scenarios that contain no clean restart.
func TestInsertedRestartsCatchMutants(t *testing.T) {
	for m, name := range map[mutant.Mutant]string{
		mutant.GrantsNotSaved:     "handoff",
		mutant.VotesNotSaved:      "token",
		mutant.HighWaterNotSaved:  "token",
		mutant.QuarantineNotSaved: "token",
		mutant.IDsNotSaved:        "cached",
		mutant.ReleasedAndSaved:   "handoff",
		mutant.EchoesFresh:        "deadline",
		mutant.DowntimeIgnored:    "deadline",
	} {
		t.Run(m.String(), func(t *testing.T) {
			sc := scenarioNamed(name)
			for i, in := range sample(sc, math.MaxInt, 1) {
				if in.Crash {
					continue
				}
				o := sc.Options(false).With(in)
				o.Mutants = mutant.Of(m)
				if v := Run(o, 0).Violation; v != nil {
					t.Logf("insertion %d: %s: %v", i+1, o.ReplayCommand(), v)
					run(t, sc.Options(false).With(in)) // The correct core must pass the same run.
					return
				}
			}
			t.Errorf("no restart in the scenario %s exposes the mutant", name)
		})
	}
}
