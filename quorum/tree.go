package quorum

import (
	"errors"
	"fmt"
)

var (
	// ErrMembers is returned by [New] for too few or too many members.
	ErrMembers = errors.New("quorum: number of members out of range")
	// ErrRotation is returned by [New] for a rotation that is not a valid member index.
	ErrRotation = errors.New("quorum: rotation out of range")
)

// none represents a missing vertex, such as the child of a leaf or the parent of the root.
const none = -1

// Tree is the layout of a set of members under one rotation. A Tree is immutable. Create one with
// [New], because the zero value is not usable.
type Tree struct {
	root     int
	vertices []vertex // The vertices, indexed by member.
}

// vertex is one member's place in the tree. An only child is always the right child.
type vertex struct {
	left, right, parent int
}

// New builds the tree for the members 0 to n-1. The p-th position of an in-order traversal goes to
// member (p+rotation) mod n.
//
// New returns an error that wraps [ErrMembers] unless 1 <= n <= [MaxMembers], and one that wraps
// [ErrRotation] unless 0 <= rotation < n.
func New(n, rotation int) (*Tree, error) {
	if n < 1 || n > MaxMembers {
		return nil, fmt.Errorf("%w: %d; list 1 to %d members", ErrMembers, n, MaxMembers)
	}
	if rotation < 0 || rotation >= n {
		return nil, fmt.Errorf("%w: %d of %d members; use 0 to %d, as Rotation gives", ErrRotation, rotation, n, n-1)
	}
	t := &Tree{vertices: make([]vertex, n)}
	t.root = t.layOut(0, n, rotation, none)
	return t, nil
}

// layOut builds the subtree for size positions, starting at first, and returns the member at its
// root. An odd size is split into two odd sizes, so that no vertex has a single child. An even size
// leaves one even subtree at each level, down to the only vertex that has a single child.
func (t *Tree) layOut(first, size, rotation, parent int) int {
	if size == 0 {
		return none
	}
	left := (size - 1) / 2
	if size%2 == 1 && size > 1 {
		left |= 1 // Round up to an odd number, which makes the size of the right subtree odd too.
	}
	v := (first + left + rotation) % len(t.vertices)
	t.vertices[v] = vertex{
		left:   t.layOut(first, left, rotation, v),
		right:  t.layOut(first+left+1, size-left-1, rotation, v),
		parent: parent,
	}
	return v
}

// Size returns the number of members.
func (t *Tree) Size() int { return len(t.vertices) }

// Root returns the member at the root.
func (t *Tree) Root() int { return t.root }

// Children returns the children of member i, with -1 for a missing child. An only child is the
// right child. If i is not a member, both results are -1.
func (t *Tree) Children(i int) (left, right int) {
	if !t.has(i) {
		return none, none
	}
	return t.vertices[i].left, t.vertices[i].right
}

// Parent returns the parent of member i. It returns -1 if i is the root or is not a member.
func (t *Tree) Parent(i int) int {
	if !t.has(i) {
		return none
	}
	return t.vertices[i].parent
}

func (t *Tree) has(i int) bool { return i >= 0 && i < len(t.vertices) }

// Majority returns the smallest number that is more than half of n.
func Majority(n int) int { return n/2 + 1 }

// Rotation returns the rotation of a lock's tree among n members, which is the 64-bit FNV-1a hash
// of the lock's name modulo n. It returns 0 if n is less than 1. All members must agree on the
// result, so this function is part of the protocol and will never change.
func Rotation(lock string, n int) int {
	const (
		offset = 14695981039346656037
		prime  = 1099511628211
	)
	if n < 1 {
		return 0
	}
	// The hash is written out because hash/fnv would allocate on every call.
	h := uint64(offset)
	for i := range len(lock) {
		h = (h ^ uint64(lock[i])) * prime
	}
	return int(h % uint64(n))
}
