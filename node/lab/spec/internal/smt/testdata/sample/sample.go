// Package sample uses each construct of the accepted subset, in ways that a wrong translation would
// change. The tests compare its execution by Go with its translation.
package sample

type (
	Member uint8
	Pair   struct{ A, B int }
	Box    struct {
		Pair
		Owner Member
		Items map[Member]int
	}
	Settings struct {
		Limit int
		Rank  func(a, b Member) int
	}
	inner struct {
		counts map[Member]int
		total  int
	}
	Lock struct {
		monitor
		Settings
		a, b  int
		ratio float64
		pairs map[Pair]Pair
		boxes map[Member]Box
		set   map[Pair]bool
		inner
	}
)

const (
	minusTwo = iota - 2
	minusOne
)

func (s *Lock) Set(a, b int) {
	s.a = a
	s.b = b
}

// Swap depends on definitions keeping the values that the state had earlier.
func (s *Lock) Swap(m Member) {
	a, b, count := s.a, s.b, s.counts[m]
	s.a = b
	s.counts[m] = a
	s.b = count
	s.total += s.counts[m] - s.a
}

// RequireBetween has a condition that sees the first assignment, but not the second one.
func (s *Lock) RequireBetween(n int) {
	s.a = n
	s.require("a is above b", s.a > s.b)
	s.b = n
}

// Branch changes the operands of its conditions inside of their blocks.
func (s *Lock) Branch(m Member, n int) {
	if s.a < n {
		s.a = n
		s.require("n is within the limit", n <= s.Limit)
		if s.counts[m] != n {
			n := n + minusOne
			s.counts[m] += n
		}
		s.b = n
	}
	s.total += 1
}

// Store uses the old contents of a map as the key and the value of a new element.
func (s *Lock) Store(p Pair) {
	s.pairs[s.pairs[p]] = Pair{B: p.A, A: s.pairs[p].B + 1}
	s.pairs[Pair{p.B, p.A}] = Pair{B: minusTwo}
}

// Keep stores a value that contains a map.
func (s *Lock) Keep(m Member, box Box, replace bool) {
	old := s.boxes[m]
	s.boxes[m] = Box{Owner: m}
	if replace {
		s.boxes[box.Owner] = box
	}
	s.a = old.Items[m] + old.B
}

// Visit has a function literal that reads the state between two assignments.
func (s *Lock) Visit(q Quorum, m Member) {
	s.counts[m] = 0
	positive := every(q, func(m Member) bool { return s.counts[m] > 0 })
	s.counts[m] = 1
	s.require("each count is positive", positive)
}

// Mark quantifies over a set between two assignments. A key whose element is false is not in the
// set.
func (s *Lock) Mark(p Pair, contained bool) {
	s.set[p] = contained
	ordered := all(s.set, func(p Pair) bool { return p.A <= p.B })
	s.set[Pair{p.B, p.A}] = false
	s.require("each pair is ordered", ordered)
}

func (s *Lock) Scale(f float64) { s.ratio = f*-0.25 + 1.5 }

// Shadow gives other meanings to predeclared names and to primitives.
func (s *Lock) Shadow(true bool, every int) {
	false := !true
	s.require("the parameter is false", false)
	s.a = every
	s.b = larger(every, s.b)
}

func larger(a, b int) int { return max(a, b) }

func (s *Lock) Arithmetic(a, b, c int) { s.total = a - (b - c) - -a*b + 7/2 }

// Compare records the result of each comparison and each boolean operator.
func (s *Lock) Compare(a, b int, p, q bool, x, y Pair) {
	s.total = 0
	if a < b {
		s.total += 1
	}
	if a <= b {
		s.total += 2
	}
	if a > b {
		s.total += 4
	}
	if a >= b {
		s.total += 8
	}
	if p && q {
		s.total += 16
	}
	if p || !q {
		s.total += 32
	}
	if x == y {
		s.total += 64
	}
	if (x != Pair{x.A, b}) == p {
		s.total += 128
	}
}

// Nest has nested quantifiers whose variables have the same name. It also calls a function of the
// settings.
func (s *Lock) Nest(p, q Quorum, m Member) {
	ordered := every(p, func(m Member) bool { return s.outranks(m, q) })
	s.require("the quorums are ordered", s.rule("m is inside", p.Has(m)) && ordered)
}

func (s *Lock) outranks(a Member, q Quorum) bool {
	return every(q, func(m Member) bool { return s.Rank(a, m) >= 0 })
}

func (s *Lock) theoremNothing() bool { return true }
