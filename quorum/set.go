package quorum

import (
	"fmt"
	"iter"
	"math/bits"
	"strconv"
	"strings"
)

// MaxMembers is the maximum number of members in a [Tree]. A [Set] holds indexes below it.
const MaxMembers = 127

// Set is a set of member indexes from 0 to MaxMembers-1. Sets are values: they can be copied and
// compared with ==, and their methods return new sets. The zero value is the empty set. String
// allocates, and All may allocate if its loop is not inlined. No other method allocates.
type Set struct {
	lo, hi uint64 // Bit i of lo is member i, and bit i of hi is member 64+i.
}

// NewSet returns the set of the given members. It panics if an index is outside 0 to MaxMembers-1.
func NewSet(ids ...int) Set {
	var s Set
	for _, i := range ids {
		s = s.With(i)
	}
	return s
}

// All returns the set of the members 0 to n-1. It panics unless n is between 0
// and MaxMembers.
func All(n int) Set {
	if n < 0 || n > MaxMembers {
		panic(fmt.Sprintf("quorum: a set of %d members; want 0 to %d", n, MaxMembers))
	}
	// Shifting 1 by 64 bits gives 0, and subtracting 1 from that sets all bits of the word.
	return Set{lo: 1<<min(n, 64) - 1, hi: 1<<max(n-64, 0) - 1}
}

// bit returns the set that contains only member i. An index that is out of range matches no member
// of any set: a shift by more than 63 gives 0, a negative index converts to such a shift, and bit
// 127 is never set.
func bit(i int) Set { return Set{lo: 1 << uint(i), hi: 1 << uint(i-64)} }

// Has reports whether member i is in s. An index out of range is in no set.
func (s Set) Has(i int) bool { return (s.lo>>uint(i)|s.hi>>uint(i-64))&1 != 0 }

// With returns s with member i added. It panics if i is outside 0 to MaxMembers-1, because ignoring
// such an index would hide a caller that mistook -1 for a member.
func (s Set) With(i int) Set {
	if i < 0 || i >= MaxMembers {
		panicIndex(i)
	}
	return s.Union(bit(i))
}

// panicIndex is a separate function so that With can be inlined.
func panicIndex(i int) {
	panic(fmt.Sprintf("quorum: member %d in a set; want 0 to %d", i, MaxMembers-1))
}

// Without returns s with member i removed. An index that is out of range has no effect.
func (s Set) Without(i int) Set { return s.Minus(bit(i)) }

// Len returns the number of members in s.
func (s Set) Len() int { return bits.OnesCount64(s.lo) + bits.OnesCount64(s.hi) }

// Empty reports whether s has no members.
func (s Set) Empty() bool { return s == Set{} }

// Union returns the members that are in s or in o.
func (s Set) Union(o Set) Set { return Set{lo: s.lo | o.lo, hi: s.hi | o.hi} }

// Intersect returns the members that are in s and in o.
func (s Set) Intersect(o Set) Set { return Set{lo: s.lo & o.lo, hi: s.hi & o.hi} }

// Minus returns the members that are in s and not in o.
func (s Set) Minus(o Set) Set { return Set{lo: s.lo &^ o.lo, hi: s.hi &^ o.hi} }

// Filter returns the members of s for which keep reports true.
func (s Set) Filter(keep func(member int) bool) Set {
	for i := range s.All() {
		if !keep(i) {
			s = s.Without(i)
		}
	}
	return s
}

// All returns the members of s in ascending order.
func (s Set) All() iter.Seq[int] {
	return func(yield func(int) bool) {
		for w := s.lo; w != 0; w &= w - 1 {
			if !yield(bits.TrailingZeros64(w)) {
				return
			}
		}
		for w := s.hi; w != 0; w &= w - 1 {
			if !yield(64 + bits.TrailingZeros64(w)) {
				return
			}
		}
	}
}

// String lists the members in ascending order, like "{1,3}".
func (s Set) String() string {
	var b strings.Builder
	b.WriteByte('{')
	for i := range s.All() {
		if b.Len() > 1 {
			b.WriteByte(',')
		}
		b.WriteString(strconv.Itoa(i))
	}
	b.WriteByte('}')
	return b.String()
}

// before breaks ties between sets: the set with the lowest member that the other set lacks comes
// first. Adding the same disjoint members to both sets preserves this order, so the cheapest quorum
// can be composed of the cheapest parts.
func (s Set) before(o Set) bool {
	if d := s.lo ^ o.lo; d != 0 {
		return s.lo&(d&-d) != 0
	}
	d := s.hi ^ o.hi
	return s.hi&(d&-d) != 0
}
