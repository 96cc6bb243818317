package client

import (
	"context"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/treequorum/dmutex/dmutex/x/api/access"
	"github.com/treequorum/dmutex/transport/x/addrcache"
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
		agents, err := c.agents.ranked(t.Context(), addrcache.LookupTimeout)
		var got []string
		for _, a := range agents {
			got = append(got, a.String())
		}
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("%q: got %q, %v; want %q", addr, got, err, want)
		}
	}
}

func TestTokenTravelsUnencryptedOnlyIfTheAddressSaysSo(t *testing.T) {
	for addr, isSafe := range map[string]bool{
		"127.0.0.1:7980": true, "[::1]:7980": true, ":7980": true, "http://localhost:7980": true, "https://h1:7980": true,
		"http://192.0.2.1:7980,127.0.0.1:7980": true,
		"localhost:7980":                       false, "h1:7980": false, "192.0.2.1:7980": false, "127.0.0.1.example.net:7980": false,
		"http://h1:7980,h2:7980": false,
	} {
		for _, cfg := range []Config{{Addr: addr, Token: "t"}, {Addr: addr, TokenFile: "f"}} {
			if err := New(cfg).Validate(); (err == nil) != isSafe || err != nil && !strings.Contains(err.Error(), "or http://") {
				t.Errorf("%s: got %v", addr, err)
			}
		}
	}
	for _, cfg := range []Config{{Addr: "h1:7980"}, {Addr: "h1:7980", Token: "t", CAFile: "ca.crt"}} {
		if err := New(cfg).Validate(); err != nil {
			t.Error(err)
		}
	}
}
