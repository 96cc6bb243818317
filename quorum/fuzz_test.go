package quorum

import (
	"testing"
)

// FuzzTree checks that no input causes a panic, and that each result satisfies its specification.
func FuzzTree(f *testing.F) {
	f.Add(15, 0, uint64(0x7fff), uint64(0), 2, []byte{})
	f.Add(15, 3, uint64(0x77ff), uint64(0), -1, []byte{9, 1, 200})
	f.Add(127, 126, ^uint64(0), ^uint64(0), 126, []byte("costs"))
	f.Add(2, 1, uint64(1), uint64(0), 1, []byte{255})
	f.Add(0, 0, uint64(0), uint64(0), 0, []byte{})
	f.Fuzz(func(t *testing.T, n, rotation int, lo, hi uint64, self int, seed []byte) {
		tree, err := New(n, rotation)
		if valid := n >= 1 && n <= MaxMembers && rotation >= 0 && rotation < n; valid != (err == nil) {
			t.Fatalf("New(%d, %d): %v; want an error: %v", n, rotation, err, !valid)
		}
		if err != nil {
			return
		}
		up := Set{lo: lo, hi: hi}.Intersect(All(MaxMembers))
		cost := make([]int64, n)
		for i := range cost {
			if len(seed) > 0 {
				cost[i] = int64(int8(seed[i%len(seed)])) << (i % 64)
			}
		}
		q, ok := tree.Select(up, self, cost)
		if ok != tree.Contains(up) || ok != tree.Contains(q) || !q.Minus(up).Empty() {
			t.Fatalf("n=%d rotation=%d self=%d: Select of %v = %v, %v; Contains %v", n, rotation, self, up, q, ok, tree.Contains(up))
		}
		if tree.Contains(up) == tree.Contains(All(n).Minus(up)) {
			t.Fatalf("n=%d rotation=%d: both or none of %v and its complement include a quorum", n, rotation, up)
		}
		checkBottleneck(t, tree, cost)
	})
}

// checkBottleneck checks that the members at or above the result contain a quorum, and that the
// members above it do not.
func checkBottleneck(t *testing.T, tree *Tree, value []int64) {
	t.Helper()
	b := tree.Bottleneck(value)
	var reach, above Set
	for i, v := range value {
		if v >= b {
			reach = reach.With(i)
		}
		if v > b {
			above = above.With(i)
		}
	}
	if !tree.Contains(reach) || tree.Contains(above) {
		t.Fatalf("Bottleneck(%v) = %d: at or above it a quorum %v, above it %v; want true, false",
			value, b, tree.Contains(reach), tree.Contains(above))
	}
}
