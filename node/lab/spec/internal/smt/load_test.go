package smt

import (
	"strings"
	"testing"
	"testing/fstest"
)

const testRunFile = `package p
import "fmt"
type Quorum uint64
func (q Quorum) Has(m Member) bool { return q>>m&1 != 0 }
func (q Quorum) With(m Member) Quorum { return q | 1<<m }
func every(q Quorum, ok func(Member) bool) bool { panic(fmt.Sprint(q)) }
type monitor struct{ failed bool }
func (m *monitor) rule(name string, holds bool) bool { return holds }
func (m *monitor) require(name string, holds bool) {}
func (s *Lock) Reset() { s.n = 0 }
func helper() bool { return true }
const limit = 3
type Hidden struct{ n int }
`

const testStateFile = `package p
type Member uint8
type Box struct{ items map[int]int; n int }
type Settings struct{ Limit int; Table map[int]int; F func(int) int }
type inner struct{ deep map[int]int; count int }
type Lock struct {
	monitor
	Settings
	inner
	n int
	who Member
	m, other map[int]int
	box Box
	boxes map[int]Box
}
func (s *Lock) theoremTrivial() bool { return true }
`

// program returns a specification whose file x.go has the given declarations in its second line.
func program(declarations string) fstest.MapFS {
	return fstest.MapFS{
		"run.go":    {Data: []byte(testRunFile)},
		"state.go":  {Data: []byte(testStateFile)},
		"x.go":      {Data: []byte("package p\n" + declarations)},
		"x_test.go": {Data: []byte("Tests are not read.")},
	}
}

func expectRefusal(t *testing.T, dir fstest.MapFS, position, reason string) {
	t.Helper()
	_, err := Load(dir)
	if err == nil || !strings.HasPrefix(err.Error(), position) || !strings.Contains(err.Error(), reason) {
		t.Errorf("got the error %v, want %q at %s for\n%s", err, reason, position, dir["x.go"].Data)
	}
}

func TestRefusedDeclarations(t *testing.T) {
	for _, c := range []struct{ declarations, reason string }{
		{`import "os"; func (s *Lock) Step() { os.Exit(0) }`, "could not import"},
		{`func (`, "expected"},
		{`var global int`, "package-level variable"},
		{`const c = "text"`, "a constant of type string"},
		{`const c Member = 1`, "a constant of type spec.Member"},
		{`const c = limit`, "limit is declared in run.go"},
		{`const c = len([1]int{})`, "len is not supported"},
		{`type T = int`, "aliases"},
		{`type T[E int] struct{}`, "generic"},
		{`type T string`, "string is not supported"},
		{`type T int8`, "int8 is not supported"},
		{`type T float32`, "float32 is not supported"},
		{`type T []int`, "the type spec.T"},
		{`type T [2]int`, "the type spec.T"},
		{`type T chan int`, "the type spec.T"},
		{`type T interface{}`, "the type spec.T"},
		{`type T struct{ p *int }`, "the type *int"},
		{`type T struct{ n uint8 }`, "the type uint8"},
		{`type T struct{ f func() bool }`, "the type func() bool"},
		{`type T struct{ s Settings }`, "the type func(int) int"},
		{`type T struct{ _ int }`, "the field _"},
		{`type T struct{ monitor }`, "the field failed"},
		{`type T map[int]T`, "recursive type"},
		{`type T Hidden`, "Hidden is declared in run.go"},
		{`func init() {}`, "must be a method of *Lock"},
		{`func external() bool`, "body"},
		{`func (b Box) theoremX() bool { return true }`, "receiver"},
		{`func (s Lock) Step() { s.n = 1 }`, "receiver"},
		{`func (s *Lock) Step(other *Lock) {}`, "the type *spec.Lock"},
		{`func (s *Lock) Step(n ...int) {}`, "the type []int"},
		{`func (s *Lock) Step(f func() bool) {}`, "the type func() bool"},
		{`func theoremX[T int]() bool { return true }`, "type parameters"},
		{`func pair() (int, int) { return 1, 2 }`, "multiple results"},
		{`func named() (ok bool) { return }`, "named results"},

		// Nothing that looks like a claim may be skipped.
		{`func (s *Lock) invarientX() bool { return false }`, "no step or claim uses invarientX"},
		{`func (s *Lock) TheoremX() bool { return false }`, "no step or claim uses TheoremX"},
		{`func a() bool { return b() }; func b() bool { return a() }`, "no step or claim uses a"},
		{`func (s *Lock) invariantX() {}`, "a claim must return"},
		{`func (s *Lock) theoremX() int { return 0 }`, "a claim must return"},
		{`func (s *Lock) invariantX(b Box) bool { return true }`, "cannot take a map"},
		{`func (s *Lock) assumeX() bool { return s.n == 0 }`, "only the settings"},
		{`func (s *Lock) assumeX() bool { return s.count == 0 }`, "only the settings"},

		// Functions with a result are pure.
		{`func (s *Lock) theoremX() bool { s.n = 1; return true }`, "only := and a final return"},
		{`func (s *Lock) theoremX() bool { s.require("c", false); return true }`, "only := and a final return"},
		{`func (s *Lock) theoremX() bool { if s.n > 0 { return false }; return true }`, "only := and a final return"},
		{`func (s *Lock) theoremX() bool { return false; return true }`, "only := and a final return"},
		{`func (s *Lock) theoremX() bool { return !s.theoremX() }`, "recursive function"},
		{`func theoremX() bool { return f() }; func f() bool { return theoremX() }`, "recursive function"},
		{`func assumeX() bool { return true }; func (s *Lock) Step() { s.require("assumeX", true) }`, "already in use"},
	} {
		expectRefusal(t, program(c.declarations), "x.go:2:", c.reason)
	}
}

func TestRefusedSteps(t *testing.T) {
	const statement = "this statement is not supported"
	expectRefusedSteps(t, []refusedStep{
		{`return`, statement},
		{`if n > 0 { return }`, statement},
		{`if n > 0 { s.n = 1 } else { s.n = 2 }`, statement},
		{`if s.n = 1; n > 0 {}`, statement},
		{`for {}`, statement},
		{`for range n {}`, statement},
		{`switch {}`, statement},
		{`{ s.n = 1 }`, statement},
		{`again: goto again`, statement},
		{`defer s.require("c", false)`, statement},
		{`go s.Step(n, m, q, b)`, statement},
		{`var v int; s.n = v`, statement},
		{`s.n++`, statement},
		{`s.n -= 1`, statement},
		{`s.who += m`, statement},
		{`s.n, s.count = s.count, s.n`, statement},
		{`n = 1`, statement},
		{`_ = n`, statement},
		{`v, ok := s.m[n]; s.require("c", ok && v > 0)`, statement},
		{`n, v := 1, 2; s.n = n + v`, "assigned again"},
		{`s.Step(n, m, q, b)`, statement},
		{`s.rule("c", false)`, statement},
		{`s.Limit = 1`, "settings cannot be changed"},
		{`s.Table[n] = 1`, "settings cannot be changed"},
		{`s.Settings.Limit = 1`, statement},

		// No alias of a mutable map may exist.
		{`b.items[n] = 1`, statement},
		{`s.box.items[n] = 1`, statement},
		{`s.boxes[n].items[n] = 1`, statement},
		{`(s.m)[n] = 1`, statement},
		{`s.m = b.items`, "may only be indexed"},
		{`s.box = b`, "may only be indexed"},
		{`alias := s.m; s.m[n] = 1; s.n = alias[n]`, "may only be indexed"},
		{`alias := s.inner; s.deep[n] = 1; s.n = alias.deep[n]`, "may only be indexed"},
		{`s.boxes[n] = Box{items: s.m}`, "may only be indexed"},
		{`s.boxes[n] = Box{items: map[int]int{}}`, "the expression"},
		{`alias := s; alias.n = 1`, "the type *spec.Lock"},
		{`s.n = (*s).n`, "the field failed"},
		{`delete(s.m, n)`, "delete is not supported"},
		{`s.require("c", s.m == nil)`, "nil is not supported"},
	})
}

func TestRefusedExpressions(t *testing.T) {
	expectRefusedSteps(t, []refusedStep{
		// Names are opaque.
		{`s.who = 1`, "a constant of type spec.Member"},
		{`s.who = Member(n)`, "the expression"},
		{`s.n = int(m)`, "the expression"},
		{`s.who = m + m`, "the expression"},
		{`s.who = -m`, "the expression"},
		{`s.who = max(m, m)`, "the expression"},
		{`s.require("c", m < s.who)`, "the expression"},

		{`s.n = n / 2`, "the expression"},
		{`s.n = n % 2`, "the expression"},
		{`s.n = n << n`, "the expression"},
		{`s.n = n & 1`, "the expression"},
		{`s.n = ^n`, "the expression"},
		{`s.n = *&n`, "the expression"},
		{`s.n = max(n, 1, 2)`, "the expression"},
		{`s.n = min(n, 1)`, "min is not supported"},
		{`s.n = func() int { return 1 }()`, "a call of"},
		{`f := func() int { return s.n }; s.n = 1; s.count = f()`, "the type func() int"},
		{`f := s.F; s.n = f(n)`, "the type func(int) int"},
		{`s.require("c", (*Lock).theoremTrivial(s))`, "a call of"},
		{`s.require("c", Quorum.Has(q, m))`, "a call of"},
		{`s.require("c", every(q, q.Has))`, "the expression"},
		{`s.require("c", every(q, func(Member) bool { s.n = 1; return true }))`, "only := and a final return"},
		{`s.require("c", every(q, func(Member) (ok bool) { return }))`, "named results"},
		{`if false { s.n = n / 2 }`, "the expression"},
		{`s.require("c", true || n/2 > 0)`, "the expression"},

		{`s.Reset()`, "Reset is declared in run.go"},
		{`s.require("c", helper())`, "helper is declared in run.go"},
		{`s.require("c", q.With(m) == q)`, "With is declared in run.go"},
		{`s.require("c", s.failed)`, "failed is declared in run.go"},
		{`s.monitor.require("c", true)`, "a call of"},
		{`s.require("", true)`, "empty or already in use"},
		{`s.require("c", true); s.require("c", false)`, "empty or already in use"},
		{`s.require("c", s.rule("c", true))`, "empty or already in use"},
		{`s.require("c" + "d", true)`, "string literal"},
	})
}

// refusedStep is the body of a step, and a part of the error with which it must be refused.
type refusedStep struct{ body, reason string }

func expectRefusedSteps(t *testing.T, cases []refusedStep) {
	t.Helper()
	for _, c := range cases {
		step := "func (s *Lock) Step(n int, m Member, q Quorum, b Box) { " + c.body + " }"
		expectRefusal(t, program(step), "x.go:2:", c.reason)
	}
}

func TestRefusedFiles(t *testing.T) {
	for name, text := range map[string]string{
		"new.go":       "package p; var global int",
		"y_windows.go": "package p",
		"legacy.go":    "// +build ignore\n\npackage p",
		"helper.go":    "package p; func assumedPositive(n int) bool { return n > 0 }",
		"ignored.go":   "//go:build ignore\n\npackage p",
	} {
		dir := program("")
		dir[name] = &fstest.MapFile{Data: []byte(text)}
		expectRefusal(t, dir, name+":", "")
	}
}

// A declaration in run.go would change what the compiler makes of a translated file.
func TestRunFileCannotShadow(t *testing.T) {
	for _, shadow := range []string{
		`func max(a, b int) int { return 0 }`,
		`const false = true`,
		`func (s *Lock) F(int) int { return 0 }`,
		`func (s *Lock) require(string, bool) {}`,
	} {
		dir := program(`func (s *Lock) Step() { s.require("c", max(s.n, s.F(1)) > 0 || false) }`)
		dir["run.go"].Data = []byte(testRunFile + shadow)
		expectRefusal(t, dir, "x.go:2:", "is declared in run.go")
	}
}

func TestSpecificationNeedsAClaim(t *testing.T) {
	dir := program("")
	dir["state.go"].Data = []byte("package p; type Member uint8; type Lock struct{}")
	expectRefusal(t, dir, "state.go:1:", "no invariant and no theorem")
}
