package client

import (
	"context"
	"net/netip"
	"slices"
	"testing"

	"github.com/treequorum/dmutex/dmutex/x/api/access"
)

func TestCallerNeverFallsBackFromASocketToAPortOfItsHost(t *testing.T) {
	if !access.HasSockets {
		t.Skip("this system has no sockets")
	}
	own := netip.MustParseAddr("10.0.0.1")
	for addr, want := range map[string][]string{
		"":                              {access.DefaultSocket()},
		"/s@1,127.0.0.1:7980":           {"/s@1"},
		":7980, /s":                     {"/s"},
		"/s,[::1]:7980,10.0.0.1:7980":   {"/s"},
		"/s,https://all.example.net:80": {"/s", "all.example.net:80 (10.0.0.2)"},
	} {
		c := New(Config{
			Addr:    addr,
			IsOwnIP: func(ip netip.Addr) bool { return ip == own },
			Lookup:  func(context.Context, string, string) ([]netip.Addr, error) { return []netip.Addr{own, own.Next()}, nil },
		})
		agents, err := c.agents.ranked(t.Context(), lookupTimeout)
		var got []string
		for _, a := range agents {
			got = append(got, a.String())
		}
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("%q: got %q, %v; want %q", addr, got, err, want)
		}
	}
}
