package sample

import "errors"

// Quorum is a set of members.
type Quorum uint64

// Has reports whether m is in q.
func (q Quorum) Has(m Member) bool { return q>>m&1 != 0 }

func every(q Quorum, ok func(Member) bool) bool {
	for m := range Member(64) {
		if q.Has(m) && !ok(m) {
			return false
		}
	}
	return true
}

func all[K comparable](set map[K]bool, ok func(K) bool) bool {
	for key, contained := range set {
		if contained && !ok(key) {
			return false
		}
	}
	return true
}

type monitor struct{ err error }

func (m *monitor) rule(_ string, holds bool) bool { return holds }

func (m *monitor) require(name string, holds bool) {
	if !holds {
		m.err = errors.New(name)
	}
}

// Err reports whether a step was not allowed.
func (m *monitor) Err() error { return m.err }

// New returns the initial state.
func New(settings Settings) *Lock {
	return &Lock{
		Settings: settings, pairs: map[Pair]Pair{}, boxes: map[Member]Box{}, set: map[Pair]bool{},
		inner: inner{counts: map[Member]int{}},
	}
}
