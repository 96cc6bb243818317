package explore

import (
	"math"
	"slices"
)

// step records how a state was first reached: by which choice from which state.
type step struct {
	from   uint32
	choice uint8
}

// search is one run of Search.
type search struct {
	first    *cluster
	hash     *hasher
	seen     map[uint64]uint32 // The index of the step for each hash.
	steps    []step
	result   Result
	last     Path       // The path to the most recently expanded state.
	clusters []*cluster // The clusters on that path, most of which the next path shares.
	// merged is called for every state that is reached again. TestHashIsHonest uses it.
	merged func(a, b Path)
}

// Liveness is checked from one in leafPart of the states that have messages in flight.
const leafPart = 8

// Search visits every state within depth choices, up to limit states. It stops at the first
// violation, which has a shortest path.
func Search(sc Scenario, depth, limit int) *Result {
	return newSearch(sc).run(depth, limit)
}

func newSearch(sc Scenario) *search {
	s := &search{first: begin(sc), hash: newHasher(), seen: map[uint64]uint32{}, steps: make([]step, 1, 1024)}
	s.seen[s.hash.cluster(s.first)] = 0
	s.result.States = 1
	return s
}

func (s *search) run(depth, limit int) *Result {
	r := &s.result
	level := []uint32{0}
	for d := 1; d <= depth && len(level) > 0; d++ {
		var next []uint32
		for _, at := range level {
			if next = s.expand(at, next); r.Violation != nil || r.States >= limit {
				r.Depth = d
				return r
			}
		}
		level = next
		r.Depth, r.Queue = d, max(r.Queue, len(level))
	}
	r.Closed = len(level) == 0
	return r
}

// expand follows every choice of a state, and adds the new states to next.
func (s *search) expand(at uint32, next []uint32) []uint32 {
	r := &s.result
	path := s.path(at)
	w := s.follow(path)
	for i, c := range w.choices() {
		r.Transitions++
		v := w.fork()
		if v.do(c); v.violation != nil {
			s.fail(v, append(path, uint8(i)))
			return next
		}
		r.Flight = max(r.Flight, len(v.flight))
		sum := s.hash.cluster(v)
		if was, ok := s.seen[sum]; ok {
			if s.merged != nil {
				s.merged(s.path(was), append(slices.Clone(path), uint8(i)))
			}
			continue
		}
		id := uint32(len(s.steps))
		s.seen[sum] = id
		s.steps = append(s.steps, step{from: at, choice: uint8(i)})
		next = append(next, id)
		r.States++
		if len(v.flight) == 0 || r.States%leafPart == 0 {
			r.Endings++
			if v = v.fork(); v.checkLiveness() != nil {
				s.fail(v, append(path, uint8(i)))
				return next
			}
		}
	}
	return next
}

// follow returns the cluster that the choices lead to.
func (s *search) follow(p Path) *cluster {
	k := 0
	for k < len(p) && k < len(s.last) && p[k] == s.last[k] {
		k++
	}
	s.clusters = s.clusters[:k]
	for ; k < len(p); k++ {
		w := s.first
		if k > 0 {
			w = s.clusters[k-1]
		}
		w = w.fork()
		w.do(w.choices()[p[k]])
		s.clusters = append(s.clusters, w)
	}
	s.last = p
	if len(p) == 0 {
		return s.first
	}
	return s.clusters[len(p)-1]
}

func (s *search) fail(w *cluster, p Path) {
	s.result.Violation, s.result.Path = w.violation, slices.Clone(p)
}

// path returns the choices that lead to a state.
func (s *search) path(at uint32) Path {
	var p Path
	for ; at != 0; at = s.steps[at].from {
		p = append(p, s.steps[at].choice)
	}
	slices.Reverse(p)
	return p
}

// NoLimit lets Search visit any number of states.
const NoLimit = math.MaxInt
