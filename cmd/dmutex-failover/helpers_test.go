package main

import (
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// wantError checks that the message of err contains words. If words is empty, err must be nil.
func wantError(t *testing.T, err error, words string) {
	t.Helper()
	if (err == nil) != (words == "") || !strings.Contains(fmt.Sprint(err), words) {
		t.Errorf("the error is %v, want %q", err, words)
	}
}

func writeFiles(t *testing.T, dir string, files map[string]string) {
	t.Helper()
	for name, text := range files {
		must(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
	}
}

// testService returns a service with two consecutive addresses.
func testService(name string, first netip.Addr) *service {
	return &service{Name: name, Zone: "example.com", Addresses: []netip.Addr{first, first.Next()}}
}

// fourServices returns an A and an AAAA service for the apex of the zone, and the same for www.
func fourServices() []*service {
	six := netip.MustParseAddr("2001:db8::1")
	return []*service{testService("example.com", server(1)), testService("example.com", six), testService("www.example.com", server(1)), testService("www.example.com", six)}
}

// wantContents reads a record, checks its contents, and returns them.
func wantContents(t *testing.T, r record, ttl time.Duration, token uint64, addrs ...netip.Addr) recordContents {
	t.Helper()
	got, err := r.read(t.Context())
	must(t, err)
	if slices.SortFunc(got.addrs, netip.Addr.Compare); !slices.Equal(got.addrs, addrs) || got.ttl != ttl || got.token != token {
		t.Fatalf("the record has %v, TTL %v, token %d; want %v, %v, %d", got.addrs, got.ttl, got.token, addrs, ttl, token)
	}
	return got
}
