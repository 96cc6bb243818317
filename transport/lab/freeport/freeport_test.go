package freeport

import (
	"net"
	"net/netip"
	"slices"
	"testing"
)

// Reservations share no memory, so those of one process stand for those of several.
func TestAddrsAreDistinct(t *testing.T) {
	const reservations, each = 50, 10 // Independent random draws would almost certainly collide.
	var addrs []string
	for range reservations {
		addrs = append(addrs, Addrs(t, each)...)
	}
	slices.Sort(addrs)
	if got := len(slices.Compact(addrs)); got != reservations*each {
		t.Errorf("got %d distinct addresses, want %d", got, reservations*each)
	}
}

func TestPortWithAListenerIsSkipped(t *testing.T) {
	var r Reservation
	defer r.Release()
	addrs, err := r.Addrs(1)
	if err != nil {
		t.Fatal(err)
	}
	l, err := net.Listen("tcp", addrs[0])
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	r.Release()
	if r.reserve(int(netip.MustParseAddrPort(addrs[0]).Port())) {
		t.Errorf("%s was reserved although it has a listener", addrs[0])
	}
}
