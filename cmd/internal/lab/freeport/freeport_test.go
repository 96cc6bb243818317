package freeport

import (
	"slices"
	"testing"
)

func TestAddrsAreDistinct(t *testing.T) {
	const n = 500 // Independent random draws would almost certainly collide.
	addrs, err := Addrs(n)
	if err != nil {
		t.Fatal(err)
	}
	slices.Sort(addrs)
	if got := len(slices.Compact(addrs)); got != n {
		t.Errorf("got %d distinct addresses, want %d", got, n)
	}
}
