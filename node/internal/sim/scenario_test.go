package sim

import (
	"testing"

	"github.com/treequorum/dmutex/node"
)

// play runs a script with the correct core for the given number of lease TTLs.
func play(length node.Duration, plays func(*script)) *sim {
	sc := &Scenario{length: length, plays: plays}
	s := newSim(sc.Options(false), 0)
	s.run()
	return s
}

// Each scenario must pass with the correct core and fail with its mutant.
func TestScenarios(t *testing.T) {
	for _, sc := range Scenarios() {
		t.Run(sc.Name, func(t *testing.T) {
			if r := Run(sc.Options(false), 2000); r.Violation != nil {
				t.Errorf("the correct core: %s", r.Report())
			}
			if sc.mutant == 0 {
				return
			}
			// The check against the specification would end the run before the mutant does harm.
			o := sc.Options(true)
			o.NoSpec = true
			r := Run(o, 2000)
			wantKind(t, r.Violation, sc.kind)
			if t.Failed() {
				t.Log(r.Report())
			}
		})
	}
}

// Of two members that talk, one must take up the other's list, and best the one that is out of
// date.
func TestWhoIsOutOfDate(t *testing.T) {
	for name, plays := range map[string]func(*script){
		"new members restart, and hear those that leave only by asking": func(s *script) {
			next := s.list(leafC, newA, newB)
			s.give(0, next, restarts, newA, newB)
			s.give(2000, next, reloads, leafC)
			s.restart(4000, newA, 0)
			s.restart(6000, newB, 0)
			s.split(8000, 11_000, leafA, root)
			s.lock(8500, leafA)
			s.lock(8600, newA)
			s.unlock(10_500, leafA)
		},
		"a member sleeps through two changes": func(s *script) {
			s.give(0, s.list(leafA, root, leafC, newA, newB), reloads, newA, newB, leafA, leafC)
			s.dies(2000, root)
			s.give(3000, s.list(leafA, root, newA, newB), reloads, leafA, newA, newB)
			s.dies(5000, leafC)
			s.give(5000, s.list(root, newA, newB), reloads, newA, newB)
			s.dies(7000, leafA)
			s.lock(8000, newA)
			s.split(9000, 11_000, root)
			s.restart(9000, root, 0)
			s.holds(13_500, newA)
		},
	} {
		o := (&Scenario{length: 14, spares: 2, plays: plays}).Options(false)
		o.Change.Records = true
		if v := Run(o, 0).Violation; v != nil {
			t.Errorf("%s: %v", name, v)
		}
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
