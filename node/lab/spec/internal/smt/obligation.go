package smt

import (
	"fmt"
	"go/types"
	"maps"
	"slices"
	"strings"
)

// Obligation is one part of the proof.
type Obligation struct {
	Name string
	// Script returns an SMT-LIB script that asks for a counterexample. The answer "unsat" proves
	// the obligation.
	Script func() string
}

// Premises returns the names of all conditions and assumptions. Each of them can be waived.
func (s *Spec) Premises() []string {
	names := slices.Sorted(maps.Keys(s.conditions))
	for _, fn := range s.assumptions {
		names = append(names, fn.Name())
	}
	return names
}

// Obligations returns everything that must be proved. If waived is the name of a condition, that
// condition is always true. If it is the name of an assumption, that assumption is not made.
func (s *Spec) Obligations(waived string) (all []Obligation) {
	// Each obligation claims that a function is true in the state that setUp produces.
	add := func(claim *function, when string, setUp func(*query)) {
		all = append(all, Obligation{claim.Name() + when, func() string {
			q := s.newQuery(waived)
			setUp(q)
			return q.script(apply("not", q.callWithUnknowns(claim).(term)))
		}})
	}
	for _, theorem := range s.theorems {
		add(theorem, "", func(q *query) { q.assume(s.invariants) })
	}
	for _, invariant := range s.invariants {
		add(invariant, " initially", func(q *query) { q.state = q.withSettings(s.zero(s.lock).(record)) })
		for _, step := range s.steps {
			add(invariant, " after "+step.Name(), func(q *query) {
				if s.affects(step, invariant) {
					q.assume(s.invariants)
				} else { // Fewer premises make the proof faster, and cannot make it unsound.
					q.assume([]*function{invariant})
				}
				q.callWithUnknowns(step)
			})
		}
	}
	return all
}

// affects reports whether a step writes any state that a claim reads.
func (s *Spec) affects(step, claim *function) bool {
	before := s.newQuery("")
	after := s.newQuery("")
	after.callWithUnknowns(step)
	before.symbols = after.symbols
	return before.callWithUnknowns(claim) != after.callWithUnknowns(claim)
}

// query is one script under construction, together with the state of the symbolic execution.
type query struct {
	*Spec
	waived       string
	declarations []string
	facts        []term
	symbols      int // The number of symbols so far, which makes each new symbol unique.
	state        record
	stack        []*function
}

// newQuery returns a query about an arbitrary state whose settings satisfy the assumptions.
func (s *Spec) newQuery(waived string) *query {
	q := &query{Spec: s, waived: waived}
	for _, name := range s.pkg.Scope().Names() {
		if t, ok := s.pkg.Scope().Lookup(name).(*types.TypeName); ok && sortOf(t.Type()) == "Name."+name {
			q.declare("(declare-sort Name.%s 0) (declare-const zero.Name.%[1]s Name.%[1]s)", name)
		}
	}
	state := q.unknown(s.lock).(record)
	q.state = state
	q.state = q.withSettings(make(record, len(state))) // Assumptions can read nothing else.
	q.assume(s.assumptions)
	q.state = state
	return q
}

// withSettings copies the current settings into another state, and returns that state.
func (q *query) withSettings(state record) record {
	for i := range state {
		if q.isSettings(q.lock.Field(i)) {
			state[i] = q.state[i]
		}
	}
	return state
}

func (q *query) declare(format string, args ...any) {
	if d := fmt.Sprintf(format, args...); !slices.Contains(q.declarations, d) {
		q.declarations = append(q.declarations, d)
	}
}

// fresh returns a value of type t that consists of new symbols.
func (q *query) fresh(t types.Type, introduce func(leaf)) value {
	q.symbols++
	return q.build(t, leaf{path: fmt.Sprint("v", q.symbols)}, func(l leaf) term {
		introduce(l)
		return apply(l.path, l.keys...)
	})
}

// unknown returns a value that the solver may choose.
func (q *query) unknown(t types.Type) value {
	return q.fresh(t, func(l leaf) {
		q.declare("(declare-fun %s (%s) %s)", l.path, strings.Join(l.keySorts, " "), l.sort)
	})
}

// forall states that body is true for all arguments, which must not contain maps.
func (q *query) forall(params *types.Tuple, body func(args record) term) term {
	var variables []term
	args := q.fresh(tupleStruct(params), func(l leaf) {
		variables = append(variables, apply(l.path, l.sort))
	}).(record)
	if len(variables) == 0 {
		return body(args)
	}
	return apply("forall", "("+strings.Join(variables, " ")+")", body(args))
}

func (q *query) callWithUnknowns(fn *function) value {
	return q.call(fn, q.unknown(tupleStruct(fn.Signature().Params())).(record))
}

// assume adds the facts that the claims are true in the current state.
func (q *query) assume(claims []*function) {
	for _, fn := range claims {
		params := fn.Signature().Params()
		if containsMap(tupleStruct(params)) {
			panic(q.refuse(fn.Pos(), "an assumption or an invariant cannot take a map"))
		}
		if fn.Name() != q.waived {
			holds := func(args record) term { return q.call(fn, args).(term) }
			q.facts = append(q.facts, q.forall(params, holds))
		}
	}
}

// script asks whether the facts and the goal can be true together.
func (q *query) script(goal term) string {
	lines := append([]string{"(set-logic ALL)"}, q.declarations...)
	for _, fact := range q.facts {
		lines = append(lines, apply("assert", fact))
	}
	return strings.Join(append(lines, apply("assert", goal), "(check-sat)\n"), "\n")
}
