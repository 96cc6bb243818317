package addrcache

import (
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"testing"
)

func TestLoadReturnsWhatWasSaved(t *testing.T) {
	path := filepath.Join(t.TempDir(), "cache")
	want := Cache{"h1:1": {netip.MustParseAddrPort("[fe80::1%eth0]:1")}, "unresolved:1": nil}
	if err := want.Save(path); err != nil {
		t.Fatal(err)
	}
	if got := Load(path); !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestDamagedFileYieldsNoAddress(t *testing.T) {
	path := filepath.Join(t.TempDir(), "cache")
	for _, text := range []string{``, `{"h1:1": ["10.0.0.1:1"`, `{"h1:1": ["x"]}`, `{"h1:1": [""]}`, `null`} {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if got := Load(path)["h1:1"]; len(got) != 0 {
			t.Errorf("%q: got %v, want no address", text, got)
		}
	}
}

func TestSystemLookupPrefersIPv4(t *testing.T) {
	wants := map[string]string{"127.0.0.1:7946": "127.0.0.1:7946", "[::1]:1": "[::1]:1"}
	local := netip.MustParseAddr("127.0.0.1")
	if addrs, err := net.DefaultResolver.LookupNetIP(t.Context(), "ip4", "localhost"); err == nil && slices.ContainsFunc(addrs, func(a netip.Addr) bool { return a.Unmap() == local }) {
		wants["localhost:7946"] = "127.0.0.1:7946" // A minimal container may not resolve localhost.
	}
	for addr, want := range wants {
		got, err := SystemLookup(t.Context(), addr)
		if err != nil || got[0].String() != want {
			t.Errorf("%s: got %v, %v; want %s first", addr, got, err, want)
		}
	}
	if got, err := SystemLookup(t.Context(), "127.0.0.1"); err == nil {
		t.Errorf("an address without a port: got %v, want an error", got)
	}
}
