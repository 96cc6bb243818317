package addrcache

import (
	"net"
	"net/netip"
	"reflect"
	"slices"
	"testing"

	"github.com/treequorum/dmutex/transport/x/durable"
)

func TestOnlyAnUndamagedFileYieldsAddresses(t *testing.T) {
	want := Cache{"h1:1": {netip.MustParseAddrPort("[fe80::1%eth0]:1")}, "unresolved:1": nil}
	text, err := want.Encode()
	if got := Decode(text); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %v and %v, want %v", got, err, want)
	}
	for bit := range 8 * len(text) {
		flipped := slices.Clone(text)
		flipped[bit/8] ^= 1 << (bit % 8)
		if Decode(flipped) != nil || Decode(text[:bit/8]) != nil {
			t.Errorf("the file is accepted if it ends before bit %d, or if that bit is flipped", bit)
		}
	}
	for _, hosts := range []string{`{"h1:1": ["x"]}`, `{"h1:1": [""]}`, `null`} {
		if got := Decode(durable.AddChecksum([]byte(`{"hosts": ` + hosts + `}`)))["h1:1"]; len(got) != 0 {
			t.Errorf("%q: got %v, want no address", hosts, got)
		}
	}
}

func TestSystemLookupPrefersIPv4(t *testing.T) {
	wants := map[string]string{"127.0.0.1:7970": "127.0.0.1:7970", "[::1]:1": "[::1]:1"}
	local := netip.MustParseAddr("127.0.0.1")
	if addrs, err := net.DefaultResolver.LookupNetIP(t.Context(), "ip4", "localhost"); err == nil && slices.ContainsFunc(addrs, func(a netip.Addr) bool { return a.Unmap() == local }) {
		wants["localhost:7970"] = "127.0.0.1:7970" // A minimal container may not resolve localhost.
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
