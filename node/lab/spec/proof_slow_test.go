//go:build slow

package spec

import (
	"flag"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"github.com/treequorum/dmutex/node/lab/spec/internal/smt"
	"github.com/treequorum/dmutex/node/lab/spec/internal/solver"
)

var allPremises = flag.Bool("all-premises", false,
	"also ask the solver about the premises for which TestAttacks has an attack")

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
	prove(t, solver.PatientZ3(t), load(t).Obligations(""))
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

func TestProofWithSecondSolver(t *testing.T) {
	prove(t, solver.CVC5(t), load(t).Obligations(""))
}

// A proof that cannot fail shows nothing, so the proof must fail without any one of its conditions
// and assumptions. A counterexample also shows that the remaining premises do not contradict each
// other.
//
// The solver cannot always construct a counterexample, and "unknown" alone would be weak evidence.
// That answer therefore counts only if TestAttacks breaks a theorem without the same premise.
// Such an attack is stronger evidence than any answer, so the solver is asked only with
// -all-premises.
func TestProofNeedsEachPremise(t *testing.T) {
	spec, z3 := load(t), solver.Z3(t)
	var original []string
	var order []int // Obligations that have failed come first, because they tend to fail again.
	for i, o := range spec.Obligations("") {
		original, order = append(original, o.Script()), append(order, i)
	}
	count := map[string]int{}
	for _, premise := range spec.Premises() {
		obligations := spec.Obligations(premise)
		attacked := slices.ContainsFunc(attacks, func(a attack) bool { return a.waived == premise })
		if attacked && !*allPremises {
			continue
		}
		var answer string
		position := slices.IndexFunc(order, func(i int) bool {
			script := obligations[i].Script()
			if script == original[i] {
				return false
			}
			answer = z3.Check(script)[0]
			return answer == solver.Sat || answer == solver.Unknown && attacked
		})
		if position < 0 {
			t.Errorf("%q has neither a counterexample nor an attack: remove it, or add an attack", premise)
			continue
		}
		failed := order[position]
		order = slices.Insert(slices.Delete(order, position, position+1), 0, failed)
		count[answer]++
		t.Logf("without %q: %s is %s", premise, obligations[failed].Name, answer)
	}
	t.Logf("%d premises, %d with an attack; the solver answered %v in %v of CPU time",
		len(spec.Premises()), len(attacks), count, z3.CPU.Round(time.Millisecond))
}
