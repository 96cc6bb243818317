package sim

import (
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

// sample returns up to n of a scenario's insertions, in an order that the seed determines.
func sample(sc *Scenario, n int, seed uint64) []Insertion {
	all := sc.insertions()
	newStream(seed, 0).Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	return all[:min(n, len(all))]
}

// sampleOf returns a function that chooses up to n insertions of a scenario.
func sampleOf(n int, seed uint64) func(*Scenario) []Insertion {
	return func(sc *Scenario) []Insertion {
		if sc.membership { // These scenarios take several times as long.
			return sample(sc, max(1, n/8), seed)
		}
		return sample(sc, n, seed)
	}
}

// sweep replays each scenario with the chosen insertions, and stops a scenario at its first
// violation.
func sweep(t *testing.T, choose func(*Scenario) []Insertion) {
	t.Helper()
	var mu sync.Mutex
	var total Stats
	runs := 0
	t.Cleanup(func() { t.Logf("%d runs: %v", runs, total) })
	for _, sc := range Scenarios() {
		t.Run(sc.Name, func(t *testing.T) {
			t.Parallel()
			insertions := choose(&sc)
			if len(insertions) == 0 {
				t.Skip("the specification does not cover the scenario, or it has no writes or too many")
			}
			for _, in := range insertions {
				r := run(t, sc.Options(false).With(in))
				if t.Failed() {
					return
				}
				mu.Lock()
				total.Add(r.Stats)
				runs++
				mu.Unlock()
			}
		})
	}
}

// A restart violates no guarantee, wherever it interrupts a scenario. This test runs a small, fixed
// sample, and TestRestartsAtEveryStep runs more.
func TestRestartsAtSomeSteps(t *testing.T) { sweep(t, sampleOf(testsize.Of(1, 3), 1)) }

func scenarioNamed(name string) *Scenario {
	all := Scenarios()
	return &all[slices.IndexFunc(all, func(sc Scenario) bool { return sc.Name == name })]
}

// Each message that a node receives is followed by all four restarts of that node, and every other
// node is restarted at the same instant.
func TestInsertionsCoverEveryStep(t *testing.T) {
	sc := scenarioNamed("handoff")
	type point struct {
		node string
		step uint64
	}
	restarts := make(map[point]int)
	for _, in := range sc.insertions() {
		restarts[point{in.Node, in.Step}]++
	}
	s := newSim(sc.Options(false), 0)
	s.perform(sc)
	restartedAt := make(map[string]moment)
	for !s.finished {
		e, _ := s.events.take()
		s.handle(&e)
		for _, p := range s.procs {
			all := restarts[point{p.name, s.stats.Events}] == 4
			if all {
				restartedAt[p.name] = s.now
			}
			if e.kind == eventDeliver && (restartedAt[p.name] != s.now || p.index == int(e.who) && !all) {
				t.Fatalf("%s is not restarted after step %d", p.name, s.stats.Events)
			}
		}
	}
}

// The inserted restart happens, and the holder keeps its lease only if the restart is clean.
func TestInsertedRestartHappens(t *testing.T) {
	sc := scenarioNamed("flap")
	for _, crash := range []bool{false, true} {
		r := run(t, sc.Options(false).With(Insertion{Node: "client0", Step: 900, Crash: crash}))
		if survived := r.Stats.Resumed == 1 && r.Stats.Claimed == 1; survived == crash {
			t.Errorf("crash %v: %v", crash, r.Stats)
		}
	}
}

func TestReportNamesTheReplayCommand(t *testing.T) {
	seeded, scripted := FromSeed(7), scenarioNamed("deaf").Options(true)
	seeded.Mutant, scripted.NoSpec = "NoVotes", true
	for want, o := range map[string]Options{
		"sim replay --seed 7 --mutant=NoVotes --trace\n":   seeded,
		"sim scenario deaf --mutant=NoSilence --no-spec\n": scripted,
		"sim scenario away --crash m01@9 --downtime 1s\n":  scenarioNamed("away").Options(false).With(Insertion{"m01", 9, true, node.Second}),
	} {
		if got := (&Result{Options: o, Violation: &Violation{}}).Report(); !strings.HasSuffix(got, want) {
			t.Errorf("want a command that ends in %q, got:\n%s", want, got)
		}
	}
}
