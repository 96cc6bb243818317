// Package quorum implements the tree quorums of Agrawal and El Abbadi. It decides which sets of
// members may grant a lock, and which of those sets is the best one to contact.
//
// The package performs no I/O and never blocks. All values are immutable and safe for concurrent
// use. This package is not covered by the compatibility promise of package dmutex.
//
// # The tree
//
// Members are numbered from 0 in the byte order of their names, and are arranged as a binary search
// tree. This is the tree for 15 members, labeled from 1:
//
//	              8
//	      .-------+-------.
//	      4               12
//	  .---+---.       .---+----.
//	  2       6       10       14
//	.-+-.   .-+-.   .-+-.    .-+--.
//	1   3   5   7   9   11   13   15
//
// The left subtree of a tree with n vertices has (n-1)/2 vertices. That number is rounded up to an
// odd number if n is odd, and rounded down if n is even. With an odd number of members, every inner
// vertex therefore has two children. With an even number, exactly one vertex has a single child.
//
// The root is in more quorums than any other member. To spread that load, the members are rotated
// by a different amount for each lock. See [Rotation].
//
// # Quorums
//
// The quorum of a leaf is the leaf itself. A quorum of an inner vertex v has one of two forms:
//
//   - It consists of v and a quorum of one child of v.
//   - It consists of a quorum of every child of v. This form is used when v is down.
//
// A quorum of the tree is a quorum of its root. In a perfect tree, quorums have between log2(n+1)
// and (n+1)/2 members.
//
// # Why any two quorums intersect
//
// The proof is by induction on the height. Two quorums of a leaf both contain that leaf. For two
// quorums of an inner vertex v, there are three cases:
//
//   - Both contain v, so they intersect in v.
//   - One contains v and a quorum of some child. The other contains a quorum of every child,
//     including that one, so they intersect in that child's subtree.
//   - Both contain a quorum of every child, so they intersect in each subtree.
//
// A member grants a lock to one requester at a time, so two requesters can never both have the
// grants of a quorum.
//
// However the members are split into two groups, exactly one of the groups includes a tree quorum.
// A plain majority is therefore not a safe substitute while tree quorums are in use. With members 1
// to 7, the path {4,2,1} and the majority {3,5,6,7} are disjoint, and could grant a lock at once.
//
// Package node nevertheless falls back to a majority, by means of votes. Each member votes either
// for tree quorums or for majorities, and a lease needs a majority of the members to support its
// kind of quorum. Any two majorities intersect, so the two kinds never grant a lock at once.
package quorum
