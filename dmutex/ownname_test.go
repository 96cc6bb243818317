package dmutex

import (
	"os"
	"strings"
	"testing"
)

func TestOwnName(t *testing.T) {
	hostname, err := os.Hostname()
	if err != nil || hostname == "localhost" {
		t.Skip("this machine has no name of its own")
	}
	short, _, _ := strings.Cut(hostname, ".")
	used := insecureConfig()
	used.Name, used.Peers, used.StateDir = "old", []Peer{{"old", "127.0.0.1:0"}}, t.TempDir()
	n, err := Start(used)
	if err != nil {
		t.Fatal(err)
	}
	closeAll(t, []*Node{n})
	for name, c := range map[string]struct {
		cfg         Config
		peers       string
		want, fails string
	}{
		"set":                   {Config{Name: "x"}, "a=" + hostname, "x", ""},
		"client":                {Config{Role: RoleClient}, "a=192.0.2.1", hostname, ""},
		"host":                  {Config{}, "a=192.0.2.1 b=" + strings.ToUpper(short), "b", ""},
		"name behind NAT":       {Config{}, "a=192.0.2.1 " + short + "=192.0.2.2", short, ""},
		"listen address":        {Config{Listen: "127.0.0.1:2"}, "a=127.0.0.1:1 b=127.0.0.1:2", "b", ""},
		"alone on loopback":     {Config{}, "a=127.0.0.1", "a", ""},
		"tunnel to another":     {Config{}, "a=127.0.0.1 b=192.0.2.1", "", "none of the peers (a, b)"},
		"longer host name":      {Config{}, "a=" + short + "0.example.net", "", "none of the peers"},
		"two on this machine":   {Config{}, "a=" + short + ":1 b=" + short + ":2", "", "several peers"},
		"former member":         {Config{StateDir: used.StateDir}, "a=192.0.2.1", "old", ""},
		"address to come":       {Config{StateDir: used.StateDir}, "old=192.0.2.1 b=192.0.2.9", "old", ""},
		"clone of the only one": {Config{StateDir: used.StateDir}, "old=192.0.2.1", "", "none of the peers"},
		"clone on any address":  {Config{StateDir: used.StateDir, Listen: ":1"}, "old=192.0.2.1 b=192.0.2.9", "", "none of the peers"},
		"clone of a named host": {Config{StateDir: used.StateDir}, "old=old.example.net b=192.0.2.9", "", "none of the peers"},
		"clone with a tunnel":   {Config{StateDir: used.StateDir}, "old=127.0.0.1 b=192.0.2.1", "", "none of the peers"},
		"directory of a former": {Config{StateDir: used.StateDir}, "a=" + short, "a", ""},
	} {
		if c.cfg.Peers, err = ParsePeers(strings.Fields(c.peers)); err != nil {
			t.Fatal(err)
		}
		got, err := c.cfg.ownName()
		if got != c.want || (err == nil) != (c.fails == "") || err != nil && !strings.Contains(err.Error(), c.fails) {
			t.Errorf("%s: got %q and %v, want %q and %q", name, got, err, c.want, c.fails)
		}
	}
}
