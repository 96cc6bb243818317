package quorum

import "math"

// Contains reports whether s includes a quorum of the tree. It ignores indexes that are not
// members.
func (t *Tree) Contains(s Set) bool { return t.contains(t.root, s) }

func (t *Tree) contains(v int, s Set) bool {
	n := t.vertices[v]
	switch {
	case n.right == none:
		return s.Has(v)
	case n.left == none:
		// The tree vertex v has a single child. Every quorum of the subtree of v includes a quorum of
		// that child, and the child's quorum suffices, so it does not matter whether v is in s.
		return t.contains(n.right, s)
	case s.Has(v):
		return t.contains(n.left, s) || t.contains(n.right, s)
	}
	return t.contains(n.left, s) && t.contains(n.right, s)
}

// Bottleneck returns the largest v such that the members with value[i] >= v include a quorum. If
// each value is the expiry time of a member's grant, the result is the expiry time of the quorum.
//
// Use math.MinInt64 for a member that has no value. The result is then math.MinInt64 if the other
// members include no quorum. Bottleneck panics if value has fewer elements than the tree has
// members. It does not allocate.
func (t *Tree) Bottleneck(value []int64) int64 { return t.bottleneck(t.root, value) }

func (t *Tree) bottleneck(v int, value []int64) int64 {
	n := t.vertices[v]
	if n.right == none {
		return value[v]
	}
	r := t.bottleneck(n.right, value)
	if n.left == none {
		return r
	}
	l := t.bottleneck(n.left, value)
	return max(min(value[v], max(l, r)), min(l, r))
}

// Missing returns a smallest set of members that completes s to a quorum. The result is empty if s
// already includes a quorum. Unlike [Tree.Select], Missing minimizes the number of members and not
// their cost.
func (t *Tree) Missing(s Set) Set { return t.missing(t.root, s) }

func (t *Tree) missing(v int, s Set) Set {
	n := t.vertices[v]
	own := bit(v).Minus(s)
	if n.right == none {
		return own
	}
	r := t.missing(n.right, s)
	if n.left == none {
		return r
	}
	l := t.missing(n.left, s)
	fewest := own.Union(l)
	for _, other := range [2]Set{own.Union(r), l.Union(r)} {
		if other.Len() < fewest.Len() {
			fewest = other
		}
	}
	return fewest
}

// Select returns the best quorum among the members in up. It returns false if up includes no
// quorum.
//
// Select never bypasses a member that is up, whatever its cost, because a bypass needs a quorum of
// each child instead of just one. If all members are up, the result is therefore one path from the
// root to a leaf. Select does not bypass an inner vertex with a single child either, although the
// child's quorum alone would suffice.
//
// If self is a member that is up, Select prefers the quorums that contain self. A node that is not
// a member passes -1 for self. Among the remaining candidates, Select applies these criteria in
// order:
//
//   - The lowest maximum cost, because the members are contacted in parallel and the farthest one
//     determines the latency.
//   - The lowest sum of costs.
//   - The lowest member index that the other candidate lacks.
//
// The slice cost has one element for each member, in any unit. If cost is nil, every member costs
// 1. The cost of self and any negative cost count as 0. Sums are exact for costs up to
// math.MaxInt64/MaxMembers, which is 2.3 years in nanoseconds.
//
// Select does not allocate. It panics if cost is not nil and is too short.
func (t *Tree) Select(up Set, self int, cost []int64) (Set, bool) {
	s := search{tree: t, up: up, self: self, cost: cost}
	if t.has(self) && up.Has(self) {
		for v := self; v != none; v = t.vertices[v].parent {
			s.path = s.path.With(v)
		}
	}
	s.limit = s.minMaxCost(t.root)
	if s.limit == impossible && !s.path.Empty() {
		s.path = Set{}
		s.limit = s.minMaxCost(t.root)
	}
	if s.limit == impossible {
		return Set{}, false
	}
	best := s.cheapest(t.root)
	return best.set, best.ok
}

// impossible is the cost of a quorum that does not exist. It exceeds every real cost.
const impossible = math.MaxInt64

// search holds the parameters of one call of Select.
//
// Select needs two passes, because the best quorum is not composed of the best quorums of its
// subtrees. Below an expensive member, only the sum of a subtree matters and not its maximum. The
// first pass therefore finds the lowest feasible maximum, and the second finds the lowest sum
// within that limit.
type search struct {
	tree  *Tree
	up    Set
	path  Set // The member self and its ancestors, or empty if the quorum need not contain self.
	self  int
	cost  []int64
	limit int64
}

// costOf returns the cost of member v, which is always less than impossible.
func (s *search) costOf(v int) int64 {
	switch {
	case v == s.self:
		return 0
	case s.cost == nil:
		return 1
	}
	return min(max(s.cost[v], 0), impossible-1)
}

// branches returns the children through which a quorum may continue below v. A child that is
// missing, or that does not lead to self when the other child does, is none.
func (s *search) branches(v int) (left, right int) {
	n := s.tree.vertices[v]
	switch {
	case n.left != none && s.path.Has(n.left):
		return n.left, none
	case n.right != none && s.path.Has(n.right):
		return none, n.right
	}
	return n.left, n.right
}

// minMaxCost returns the lowest maximum cost among the quorums of the subtree of v.
func (s *search) minMaxCost(v int) int64 {
	if v == none {
		return impossible
	}
	n := s.tree.vertices[v]
	up := s.up.Has(v)
	switch {
	case up && n.right == none:
		return s.costOf(v)
	case up:
		l, r := s.branches(v)
		return max(s.costOf(v), min(s.minMaxCost(l), s.minMaxCost(r)))
	case n.left == none:
		return s.minMaxCost(n.right)
	}
	return max(s.minMaxCost(n.left), s.minMaxCost(n.right))
}

// choice is a quorum of a subtree and the sum of its costs. If ok is false, there is no such
// quorum.
type choice struct {
	set Set
	sum int64
	ok  bool
}

// cheapest returns the quorum of the subtree of v that has the lowest sum of costs and no member
// whose cost exceeds s.limit.
func (s *search) cheapest(v int) choice {
	if v == none {
		return choice{}
	}
	n := s.tree.vertices[v]
	if s.up.Has(v) {
		p := s.costOf(v)
		own := choice{set: bit(v), sum: p, ok: p <= s.limit}
		if n.right == none || !own.ok {
			return own
		}
		l, r := s.branches(v)
		return own.and(s.cheapest(l).or(s.cheapest(r)))
	}
	if n.left == none {
		return s.cheapest(n.right)
	}
	return s.cheapest(n.left).and(s.cheapest(n.right))
}

// and returns the union of two quorums of disjoint subtrees, with the sum of their costs.
func (c choice) and(o choice) choice {
	if !c.ok || !o.ok {
		return choice{}
	}
	sum := c.sum + o.sum
	// The sum overflowed, so it saturates. Member indexes break ties between such sums.
	if sum < 0 {
		sum = math.MaxInt64
	}
	return choice{set: c.set.Union(o.set), sum: sum, ok: true}
}

// or returns the cheaper of two alternative quorums. Set.before breaks a tie.
func (c choice) or(o choice) choice {
	switch {
	case !o.ok:
		return c
	case !c.ok:
		return o
	case c.sum != o.sum:
		if c.sum < o.sum {
			return c
		}
		return o
	case c.set.before(o.set):
		return c
	}
	return o
}
