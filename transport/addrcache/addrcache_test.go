package addrcache

import (
	"net/netip"
	"os"
	"path/filepath"
	"reflect"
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
