//go:build slow

package smt

import (
	"go/types"
	"math/rand/v2"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/treequorum/dmutex/node/lab/spec"
	"github.com/treequorum/dmutex/node/lab/spec/internal/smt/testdata/sample"
	"github.com/treequorum/dmutex/node/lab/spec/internal/solver"
)

// The tests in this file let Go execute random steps. For each step, the solver must prove that the
// translation allows the step exactly if Go does, and that it then produces the same state.

func TestSampleAgreesWithGo(t *testing.T) {
	checkAgreement(t, "testdata/sample", func(int) []step { return nil }, func(int) machine {
		rank := func(a, b sample.Member) int { return int(a) - int(b) }
		return sample.New(sample.Settings{Limit: 1, Rank: rank})
	})
}

func TestSpecificationAgreesWithGo(t *testing.T) {
	// Random steps would hardly ever reach a lease, so each run starts with one.
	lease := spec.Lease{Request: 1, Deadline: 3, Tree: 1, Majority: 3, Evidence: map[spec.Member]spec.Support{}}
	proposal := spec.Proposal{Request: 1, Token: 2}
	choice := spec.Choice{Majority: 3, Evidence: map[spec.Member]spec.Promise{}}
	opening := []step{newStep("Wait", spec.Time(2))}
	for m := range spec.Member(members) {
		link := spec.Link{From: spec.Process{Member: m}}
		grant := spec.Grant{Link: link, Request: 1, Number: 1}
		reply := spec.Reply{Link: link, Echo: 1, Vote: spec.VoteTree}
		lease.Evidence[m] = spec.Support{Grant: grant, Renewal: reply, Voted: reply}
		choice.Evidence[m] = spec.Promise{By: m}
		opening = append(opening, newStep("Give", grant), newStep("Answer", reply),
			newStep("Reserve", m, spec.Token(2)), newStep("Promise", choice.Evidence[m]),
			newStep("AcceptEarly", grant, spec.Token(1)))
	}
	opening = append(opening, newStep("Acquire", spec.Owner{}, lease), newStep("Propose", proposal),
		newStep("Accept", spec.Member(0), proposal), newStep("Accept", spec.Member(1), proposal))

	openingOf := func(seed int) []step {
		if seed%3 == 1 { // These runs also start with a second version.
			return append(slices.Clone(opening), newStep("Choose", choice))
		}
		if seed%6 == 2 { // In these runs, a member has changed to a vote for the majority.
			reply := spec.Reply{Echo: 4, Vote: spec.VoteMajority}
			voted := spec.Lease{Deadline: 6, Evidence: map[spec.Member]spec.Support{0: {Voted: reply}}}
			return append(slices.Clone(opening), newStep("Wait", spec.Time(2)), newStep("Answer", reply),
				newStep("ReclaimVote", spec.Process{}, voted))
		}
		if seed%6 == 5 { // In these runs, a member has moved the grant of a rival.
			rival := spec.Grant{Link: spec.Link{To: 1}, Request: 1, Number: 1}
			return append(slices.Clone(opening), newStep("Offer", rival), newStep("ClaimLock", spec.Owner{}),
				newStep("Move", rival, spec.Claim{At: 2}))
		}
		return slices.Clone(opening)
	}

	// The symbolic form of a function covers only the first few versions.
	covered := func(v spec.Version) bool { return 0 <= v && v < names }
	checkAgreement(t, "../..", openingOf, func(seed int) machine {
		return spec.New(spec.Settings{
			TTL: 3, VoteTTL: 2,
			IsTreeQuorum: func(v spec.Version, q spec.Quorum) bool { return covered(v) && q.Has(0) },
			IsMajority:   func(v spec.Version, q spec.Quorum) bool { return covered(v) && (q == 3 || v > 0) },
		})
	})
}

// checkAgreement compares one run for each seed. Each step must be allowed in some run, and each
// step with a condition must also be refused in some run.
func checkAgreement(t *testing.T, dir string, opening func(seed int) []step, initial func(seed int) machine) {
	s, err := Load(os.DirFS(dir))
	if err != nil {
		t.Fatal(err)
	}
	z3 := solver.Z3(t)
	outcomes := map[*function]map[bool]int{}
	for _, fn := range s.steps {
		outcomes[fn] = map[bool]int{}
	}
	for seed := range 20 {
		w := &walk{
			Rand:    rand.New(rand.NewPCG(uint64(seed), 0)),
			initial: func() machine { return initial(seed) },
			steps:   opening(seed),
		}
		var comparisons []comparison
		for _, i := range w.Perm(2 * len(s.steps)) {
			fn := s.steps[i/2]
			for _, allowed := range []bool{false, true} {
				if c, ok := w.find(fn, allowed); ok {
					comparisons = append(comparisons, c)
					outcomes[fn][allowed]++
				}
			}
		}
		if i := disagreement(s, z3, comparisons); i >= 0 {
			c := comparisons[i]
			t.Fatalf("seed %d: the translation disagrees with Go about %v\nbefore: %+v\nafter:  %+v",
				seed, c.step, c.before, c.after)
		}
	}
	for _, fn := range s.steps {
		q := s.newQuery("")
		assumed := len(q.facts)
		q.callWithUnknowns(fn)
		t.Logf("%s: %d allowed, %d refused", fn.Name(), outcomes[fn][true], outcomes[fn][false])
		if outcomes[fn][true] == 0 || outcomes[fn][false] == 0 && len(q.facts) > assumed {
			t.Errorf("the runs do not cover both outcomes of %s", fn.Name())
		}
	}
}

// comparison is a step that Go has executed.
type comparison struct {
	fn            *function
	step          step
	before, after machine
}

// disagreement returns the index of a comparison in which the translation may differ from Go. It
// returns -1 if there is none.
func disagreement(s *Spec, z3 *solver.Solver, comparisons []comparison) int {
	q := s.newQuery("")
	q.facts = nil
	defineNames(q)
	// The definitions alone must be satisfiable. Otherwise the solver would prove anything.
	goals, want := []term{"true"}, []string{solver.Sat}
	definitions := q.facts
	for _, c := range comparisons {
		goals, want = append(goals, apply("not", agrees(q, c))), append(want, solver.Unsat)
	}
	q.facts = definitions
	answers := z3.CheckEach(strings.TrimSuffix(q.script("true"), "(check-sat)\n"), goals)
	for i := range answers {
		if answers[i] != want[i] {
			return max(i-1, 0)
		}
	}
	return -1
}

// agrees translates a step, and returns the claim that its outcome is the one in Go.
func agrees(q *query, c comparison) term {
	q.state, q.facts = symbolic(reflect.ValueOf(c.before).Elem()).(record), []term{"true"}
	var args record
	for _, arg := range c.step.args {
		args = append(args, symbolic(arg))
	}
	q.call(c.fn, args)
	allowed := apply("and", append(q.facts, "true")...)
	if c.after.Err() != nil {
		return apply("not", allowed)
	}
	return apply("and", allowed, same(q, q.lock, q.state, symbolic(reflect.ValueOf(c.after).Elem())))
}

// same compares two values. It compares maps at a key that the solver may choose.
func same(q *query, t types.Type, a, b value) term {
	switch t := t.Underlying().(type) {
	case *types.Struct:
		all := []term{"true", "true"}
		for i := range t.NumFields() {
			if !q.isMonitor(t.Field(i)) {
				all = append(all, same(q, t.Field(i).Type(), a.(record)[i], b.(record)[i]))
			}
		}
		return apply("and", all...)
	case *types.Map:
		key := q.unknown(t.Key())
		return same(q, t.Elem(), a.(table)(key), b.(table)(key))
	case *types.Signature:
		return "true"
	}
	return apply("=", a.(term), b.(term))
}
