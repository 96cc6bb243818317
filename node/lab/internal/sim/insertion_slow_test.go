//go:build slow

package sim

import (
	"flag"
	"fmt"
	"math"
	"testing"

	"github.com/treequorum/dmutex/node/lab/mutant/mutanttest"
	"github.com/treequorum/dmutex/node/lab/testseed"
)

var allRestartsFlag = flag.String("all-restarts", "",
	"the part of all insertions that TestRestartsAtEveryStep runs instead of a sample, such as 2/4; 1/1 is all of them")

// TestRestartsAtEveryStep runs a new sample of the insertions each time, or one part of all
// insertions with -all-restarts.
func TestRestartsAtEveryStep(t *testing.T) {
	if *allRestartsFlag == "" {
		seed := testseed.New(t)
		t.Logf("replay: TEST_SEED=%d go test -tags slow ./node/lab/internal/sim -run TestRestartsAtEveryStep", seed)
		sweep(t, sampleOf(80, seed))
		return
	}
	var part, parts int
	if _, err := fmt.Sscanf(*allRestartsFlag, "%d/%d", &part, &parts); err != nil || part < 1 || part > parts {
		t.Fatalf("-all-restarts %s: give a part and the number of parts, as in 2/4", *allRestartsFlag)
	}
	sweep(t, func(sc *Scenario) []Insertion {
		all := sample(sc, math.MaxInt, 1) // The parts of a shuffled list take about equally long.
		return all[len(all)*(part-1)/parts : len(all)*part/parts]
	})
}

// Inserted restarts expose an incomplete checkpoint in scenarios that contain no clean restart.
func TestInsertedRestartsCatchMutants(t *testing.T) {
	if mutanttest.Rerun(t) {
		return
	}
	for m, name := range map[string]string{
		"GrantsNotSaved":      "handoff",
		"VotesNotSaved":       "token",
		"HighWaterNotSaved":   "token",
		"StartupWaitNotSaved": "token",
		"IDsNotSaved":         "cached",
		"ReleasedAndSaved":    "handoff",
		"EchoesFresh":         "deadline",
		"DowntimeIgnored":     "deadline",
	} {
		t.Run(m, func(t *testing.T) {
			sc := scenarioNamed(name)
			for i, in := range sample(sc, math.MaxInt, 1) {
				if in.Crash {
					continue
				}
				o := sc.Options(false).With(in)
				o.Mutant = m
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
