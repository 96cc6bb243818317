package sim

import (
	"testing"

	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/node/lab/mutant/mutanttest"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

// play runs a script with the correct core and a fixed list, for the given number of lease TTLs.
func play(length node.Duration, plays func(*script)) *sim {
	sc := &Scenario{length: length, fixed: true, plays: plays}
	s := newSim(sc.Options(false), 0)
	s.run()
	return s
}

func TestScenarios(t *testing.T) {
	for _, sc := range Scenarios() {
		t.Run(sc.Name, func(t *testing.T) { run(t, sc.Options(false)) })
	}
}

func TestScenariosCatchMutants(t *testing.T) {
	testsize.SkipUnlessFull(t)
	if mutanttest.Rerun(t) {
		return
	}
	for _, sc := range Scenarios() {
		if sc.mutant == "" {
			continue
		}
		t.Run(sc.Name, func(t *testing.T) {
			// The check against the specification would end the run before the mutant does harm.
			o := sc.Options(true)
			o.NoSpec = sc.caughtBy != "spec"
			if wantKind(t, Run(o, 0).Violation, sc.caughtBy); t.Failed() {
				t.Log(Run(o, reportLines).Report())
			}
		})
	}
}

func wantKind(t *testing.T, v *Violation, kind string) {
	t.Helper()
	switch {
	case v == nil && kind != "":
		t.Errorf("want a violation of %s, got none", kind)
	case v != nil && v.Kind != kind:
		t.Errorf("want %q, got %v", kind, v)
	}
}
