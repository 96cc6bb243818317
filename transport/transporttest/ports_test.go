package transporttest

import (
	"testing"
)

func TestFreeAddrs(t *testing.T) {
	const n = 30
	addrs, err := FreeAddrs(n)
	if err != nil {
		t.Fatal(err)
	}
	seen := make(map[string]bool)
	for _, addr := range addrs {
		if seen[addr] {
			t.Errorf("%s is given twice", addr)
		}
		seen[addr] = true
	}
	if len(seen) != n {
		t.Errorf("%d addresses, want %d", len(seen), n)
	}
}
