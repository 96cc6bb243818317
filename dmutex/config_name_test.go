package dmutex_test

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/internal/hidden"
	"github.com/treequorum/dmutex/dmutex/internal/statedir"
	"github.com/treequorum/dmutex/dmutex/lab/rig"
	"github.com/treequorum/dmutex/dmutex/x/explain"
	"github.com/treequorum/dmutex/node/lab/testsize"
	"github.com/treequorum/dmutex/transport/x/addrcache"
)

func TestOwnName(t *testing.T) {
	hostname, err := os.Hostname()
	if err != nil || hostname == "localhost" {
		t.Skip("this machine has no name of its own")
	}
	short, _, _ := strings.Cut(hostname, ".")
	used := rig.InsecureConfig()
	used.Name, used.Peers, used.StateDir = "old", []dmutex.Peer{{Name: "old", Addr: "127.0.0.1:0"}}, t.TempDir()
	n, err := dmutex.Start(used)
	if err != nil {
		t.Fatal(err)
	}
	rig.CloseAll(t, []*dmutex.Node{n})
	for name, c := range map[string]struct {
		cfg         dmutex.Config
		peers       string
		want, fails string
	}{
		"set":                   {dmutex.Config{Name: "x"}, "a=" + hostname, "x", ""},
		"host":                  {dmutex.Config{}, "a=192.0.2.1 b=" + strings.ToUpper(short), "b", ""},
		"name behind NAT":       {dmutex.Config{}, "a=192.0.2.1 " + short + "=192.0.2.2", short, ""},
		"listen address":        {dmutex.Config{Listen: "127.0.0.1:2"}, "a=127.0.0.1:1 b=127.0.0.1:2", "b", ""},
		"alone on loopback":     {dmutex.Config{}, "a=127.0.0.1", "a", ""},
		"tunnel to another":     {dmutex.Config{}, "a=127.0.0.1 b=192.0.2.1", "", "replace a member"},
		"longer host name":      {dmutex.Config{}, "a=" + short + "0.example.net", "", "by its own name"},
		"two on this machine":   {dmutex.Config{}, "a=" + short + ":1 b=" + short + ":2", "", "several peers"},
		"former member":         {dmutex.Config{StateDir: used.StateDir}, "a=192.0.2.1", "old", ""},
		"address to come":       {dmutex.Config{StateDir: used.StateDir}, "old=192.0.2.1 b=192.0.2.9", "old", ""},
		"clone of the only one": {dmutex.Config{StateDir: used.StateDir}, "old=192.0.2.1", "", `set name to "old"`},
		"clone on any address":  {dmutex.Config{StateDir: used.StateDir, Listen: ":1"}, "old=192.0.2.1 b=192.0.2.9", "", `set name to "old"`},
		"clone of a named host": {dmutex.Config{StateDir: used.StateDir}, "old=old.example.net b=192.0.2.9", "", `set name to "old"`},
		"clone with a tunnel":   {dmutex.Config{StateDir: used.StateDir}, "old=127.0.0.1 b=192.0.2.1", "", `set name to "old"`},
		"directory of a former": {dmutex.Config{StateDir: used.StateDir}, "a=" + short, "a", ""},
	} {
		if c.cfg.Peers, err = dmutex.ParsePeers(strings.Fields(c.peers)); err != nil {
			t.Fatal(err)
		}
		got, err := dmutex.SettingsOf(c.cfg).OwnName()
		if got != c.want || (err == nil) != (c.fails == "") || err != nil && !strings.Contains(err.Error(), c.fails) {
			t.Errorf("%s: got %q and %v, want %q and %q", name, got, err, c.want, c.fails)
		}
	}
}

func TestClientKeepsItsSuffixOnlyInItsOwnDirectory(t *testing.T) {
	name := func(dir string) string {
		n, err := dmutex.Start(dmutex.Config{Role: dmutex.RoleClient, Credentials: dmutex.Insecure(), Peers: []dmutex.Peer{{Name: "a", Addr: "127.0.0.1:1"}}, StateDir: dir})
		if err != nil {
			t.Fatal(err)
		}
		rig.CloseAll(t, []*dmutex.Node{n})
		return n.Name()
	}
	hostname, _ := os.Hostname()
	if first := name(""); first == name("") || explain.Host(first) != hostname {
		t.Errorf("without a directory: got %q, want the host name with a new suffix", first)
	}
	original, clone := t.TempDir(), t.TempDir()
	first := name(original)
	if err := os.Link(filepath.Join(original, "suffix"), filepath.Join(clone, "suffix")); err != nil {
		t.Fatal(err)
	}
	if again := name(original); again != first {
		t.Errorf("after a restart: got %q, want %q", again, first)
	}
	if copied := name(clone); copied == first && statedir.ClockID() != "" || copied != name(clone) {
		t.Errorf("the copy has the name %q, want a lasting one other than %q", copied, first)
	}
}

func TestInitRefusesASharedName(t *testing.T) {
	testsize.LeaveToCI(t)
	for ips, want := range map[string]error{
		"127.0.0.1 192.0.2.1":               dmutex.ErrInvalid,
		"192.0.2.1 2001:db8::1 2001:db8::2": dmutex.ErrInvalid,
		"192.0.2.1 2001:db8::1":             nil,
		"":                                  dmutex.ErrNoQuorum, // The name server fails.
	} {
		cfg := dmutex.Config{
			Name: "a", Peers: []dmutex.Peer{{Name: "a", Addr: "locks.example.net:1"}}, Listen: "127.0.0.1:0",
			Credentials: dmutex.Insecure(), StateDir: t.TempDir(), LeaseTTL: 200 * time.Millisecond,
		}
		hidden.Pointer(&cfg).Lookup = func(ctx context.Context, addr string) (found []netip.AddrPort, _ error) {
			if addr == cfg.Listen {
				return addrcache.SystemLookup(ctx, addr)
			} else if ips == "" {
				return nil, &net.DNSError{IsTemporary: true}
			}
			for ip := range strings.FieldsSeq(ips) {
				found = append(found, netip.AddrPortFrom(netip.MustParseAddr(ip), 1))
			}
			return found, nil
		}
		n, err := dmutex.Start(cfg)
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		if ips == "" {
			time.AfterFunc(time.Second, cancel)
		}
		if err := n.Init(ctx); !errors.Is(err, want) {
			t.Errorf("%q: got %v, want %v", ips, err, want)
		}
		cancel()
		rig.CloseAll(t, []*dmutex.Node{n})
	}
}
