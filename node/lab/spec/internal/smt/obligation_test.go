package smt

import (
	"slices"
	"testing"

	"github.com/treequorum/dmutex/node/lab/spec/internal/solver"
)

// obligationCase is a program with exactly the listed false obligations. All others must be proved.
type obligationCase struct {
	name, declarations, waived string
	want                       []string
}

func TestObligations(t *testing.T) {
	const counter = `
		func (s *Lock) Add(d int) { s.require("d is positive", d > 0); s.n += d }
		func (s *Lock) invariantN() bool { return s.n >= 0 }
		func (s *Lock) theoremN() bool { return s.n != -1 }`
	const limited = `
		func (s *Lock) assumePositive(n int) bool { return s.F(n) > 0 }
		func (s *Lock) invariantF() bool { return s.F(s.n) != 0 }`
	checkObligations(t, []obligationCase{
		{"an inductive invariant implies a theorem", counter, "", nil},
		{"a waived condition is true", counter, "d is positive", []string{"invariantN after Add"}},
		{"an assumption is available", limited, "", nil},
		{"a waived assumption is not available", limited, "assumePositive", []string{"invariantF initially"}},
		{"the state starts at zero, also in embedded structs", `
			func (s *Lock) invariantZero(k int) bool {
				return s.n == 0 && s.count == 0 && s.deep[k] == 0 && s.boxes[k].items[k] == 0
			}`, "", nil},
		{
			"the settings do not start at zero", `
			func (s *Lock) invariantZero() bool { return s.Limit == 0 }`,
			"",
			[]string{"invariantZero initially"},
		},
		{
			"an invariant is not assumed initially", `
			func (s *Lock) invariantFalse() bool { return false }`,
			"",
			[]string{"invariantFalse initially"},
		},
		{
			"a theorem is about all states, and it is not assumed", `
			func (s *Lock) theoremZero() bool { return s.n == 0 }
			func (s *Lock) theoremSame() bool { return s.n == 0 }`,
			"",
			[]string{"theoremZero", "theoremSame"},
		},
	})
}

func TestObligationsOfSteps(t *testing.T) {
	checkObligations(t, []obligationCase{
		{
			"each step is checked against each invariant", `
			func (s *Lock) First() { s.n = 1 }
			func (s *Lock) second(k int) { s.deep[k] = 1 }
			func (s *Lock) invariantN() bool { return s.n == 0 }
			func (s *Lock) invariantDeep(k int) bool { return s.deep[k] == 0 }`,
			"",
			[]string{"invariantN after First", "invariantDeep after second"},
		},
		{"all invariants are assumed before a step", `
			func (s *Lock) Copy(k int) { s.n = s.m[k] }
			func (s *Lock) invariantN() bool { return s.n == 0 }
			func (s *Lock) invariantM(k int) bool { return s.m[k] == 0 }`, "", nil},
		{
			"a step and an invariant have independent arguments", `
			func (s *Lock) Set(k int) { s.m[k+1] = 1 }
			func (s *Lock) invariantM(k int) bool { return s.m[k] == 0 }`,
			"",
			[]string{"invariantM after Set"},
		},
		{
			"unknown values are independent", `
			func (s *Lock) theoremNames(a, b, c Member) bool { return a == b || b == c || a == c }
			func (s *Lock) theoremMaps(k int) bool { return s.m[k] == s.other[k] }
			func (s *Lock) theoremKeys(j, k int) bool { return s.boxes[j].items[k] == s.boxes[0].items[k] }
			func (s *Lock) theoremFunction() bool { return s.F(1) == s.F(2) }
			func (s *Lock) theoremReal(f float64) bool { return f <= 0 || f >= 1 }`,
			"",
			[]string{"theoremNames", "theoremMaps", "theoremKeys", "theoremFunction", "theoremReal"},
		},
		{"a function that shadows a built-in or a primitive has its own meaning", `
			func max(a, b int) int { return a }
			func (s *Lock) Has(m Member) bool { return true }
			func (s *Lock) every(n int) bool { return n == 1 }
			func (s *Lock) theoremShadows(m Member) bool { return s.Has(m) && s.every(max(1, 2)) }`, "", nil},
	})
}

func checkObligations(t *testing.T, cases []obligationCase) {
	t.Helper()
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			spec, err := Load(program(c.declarations))
			if err != nil {
				t.Fatal(err)
			}
			if c.waived != "" && !slices.Contains(spec.Premises(), c.waived) {
				t.Errorf("the premises %q lack %q", spec.Premises(), c.waived)
			}
			obligations := spec.Obligations(c.waived)
			var scripts, got []string
			for _, o := range obligations {
				scripts = append(scripts, o.Script())
			}
			for i, answer := range solver.Z3(t).Check(scripts...) {
				if answer == solver.Unknown {
					t.Errorf("%s is undecided", obligations[i].Name)
				} else if answer == solver.Sat {
					got = append(got, obligations[i].Name)
				}
			}
			if !slices.Equal(got, c.want) {
				t.Errorf("the false obligations are %q, want %q", got, c.want)
			}
		})
	}
}
