package spec

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"github.com/treequorum/dmutex/node/spec/internal/smt"
	"github.com/treequorum/dmutex/node/spec/internal/solver"
)

func load(t *testing.T) *smt.Spec {
	t.Helper()
	spec, err := smt.Load(os.DirFS("."))
	if err != nil {
		t.Fatal(err)
	}
	return spec
}

// prove fails the test unless the solver proves every obligation.
func prove(t *testing.T, s *solver.Solver, obligations []smt.Obligation) {
	t.Helper()
	var scripts []string
	for _, o := range obligations {
		scripts = append(scripts, o.Script())
	}
	proved := 0
	for i, answer := range s.Check(scripts...) {
		switch answer {
		case solver.Unsat:
			proved++
		case solver.Sat:
			t.Errorf("%s has a counterexample", obligations[i].Name)
		default:
			t.Errorf("%s is undecided within the solver's limit", obligations[i].Name)
		}
	}
	t.Logf("%d of %d obligations proved in %v of CPU time",
		proved, len(obligations), s.CPU.Round(time.Millisecond))
}

func TestProof(t *testing.T) {
	obligations := load(t).Obligations("") // The translation is checked even without a solver.
	prove(t, solver.PatientZ3(t), obligations)
}

// Contradictory assumptions or invariants would prove anything. These claims are false, so the
// solver must not prove them.
func TestProofIsNotVacuous(t *testing.T) {
	dir := fstest.MapFS{"false.go": {Data: []byte(`package spec
func (s *Lock) theoremFalseNoHolder(o Owner) bool { return !s.Holds(o) }
func (s *Lock) theoremFalseOneHolder(a, b Owner) bool { return !s.Holds(a) || !s.Holds(b) || a == b }
func (s *Lock) theoremFalseNoToken(c commit) bool { return !s.commits[c] }`)}}
	names, err := filepath.Glob("*.go")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range names {
		text, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		dir[name] = &fstest.MapFile{Data: text}
	}
	spec, err := smt.Load(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, o := range spec.Obligations("") {
		if strings.HasPrefix(o.Name, "theoremFalse") && solver.Z3(t).Check(o.Script())[0] == solver.Unsat {
			t.Errorf("%s was proved", o.Name)
		}
	}
}
