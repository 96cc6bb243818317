package main

import (
	"net/netip"
	"testing"

	"github.com/treequorum/dmutex/node/lab/pins"
)

// Two versions that name these locks differently split the votes, and can write a record at once.
func TestFormatsArePinned(t *testing.T) {
	current := pins.Set{"announcements": votesLock}
	for _, text := range []string{"192.0.2.1", "2001:db8::a"} {
		addr := netip.MustParseAddr(text)
		s := &service{Name: "www.example.com.", Zone: "example.com.", Addresses: []netip.Addr{addr}}
		current[text] = []string{s.lockName(), votePrefix(up, s, addr), votePrefix(down, s, addr)}
	}
	pins.Check(t, current)
}
