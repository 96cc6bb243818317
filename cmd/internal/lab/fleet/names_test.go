package fleet

import (
	"slices"
	"testing"
)

func TestNamesSortAsNumbers(t *testing.T) {
	for _, n := range []int{3, 7, 15, 31} {
		names := Names(n)
		if len(names) != n || !slices.IsSorted(names) {
			t.Errorf("%d names are %v, want them in the order of their bytes", n, names)
		}
	}
}
