package dmutex_test

import (
	"strings"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/lab/rig"
)

// A peer without a name is named after its host, however its address is written.
func TestParsePeers(t *testing.T) {
	for text, want := range map[string]dmutex.Peer{
		"h1.example.net":         {Name: "h1.example.net", Addr: "h1.example.net:7970"},
		"h1.example.net:7970":    {Name: "h1.example.net", Addr: "h1.example.net:7970"},
		"h1.example.net:7947":    {Name: "h1.example.net", Addr: "h1.example.net:7947"},
		" h1 ":                   {Name: "h1", Addr: "h1:7970"},
		"10.0.0.1":               {Name: "10.0.0.1", Addr: "10.0.0.1:7970"},
		"127.0.0.1:7947":         {Name: "127.0.0.1", Addr: "127.0.0.1:7947"},
		"2001:db8::1":            {Name: "2001:db8::1", Addr: "[2001:db8::1]:7970"},
		"[2001:db8::1]":          {Name: "2001:db8::1", Addr: "[2001:db8::1]:7970"},
		"[2001:db8::1]:7970":     {Name: "2001:db8::1", Addr: "[2001:db8::1]:7970"},
		"[2001:db8::1]:7947":     {Name: "2001:db8::1", Addr: "[2001:db8::1]:7947"},
		"fe80::1%eth0":           {Name: "fe80::1%eth0", Addr: "[fe80::1%eth0]:7970"},
		"a=h1.example.net":       {Name: "a", Addr: "h1.example.net:7970"},
		"a = h1.example.net:1":   {Name: "a", Addr: "h1.example.net:1"},
		"a=2001:db8::1":          {Name: "a", Addr: "[2001:db8::1]:7970"},
		"dmutex-0=dmutex-0.name": {Name: "dmutex-0", Addr: "dmutex-0.name:7970"},
	} {
		if peers, err := dmutex.ParsePeers([]string{text}); err != nil || len(peers) != 1 || peers[0] != want {
			t.Errorf("%q: %q, %v; want %q", text, peers, err, want)
		}
	}
}

func TestPeersThatShareAHostAreNamedByTheirAddresses(t *testing.T) {
	for list, want := range map[string]string{
		"h1:1 h2:1":                "h1 h2",
		"127.0.0.1:1 127.0.0.1:2":  "127.0.0.1:1 127.0.0.1:2",
		"[::1]:1 [::1]:2 h2:1":     "[::1]:1 [::1]:2 h2",
		"h1 h1:2":                  "h1:7970 h1:2",
		"h1:1 second=h1:2":         "h1 second",
		"h1:1=h1:1 h2:1 h2=h3:123": "h1:1 h2 h2",
	} {
		peers, err := dmutex.ParsePeers(strings.Fields(list))
		var names []string
		for _, p := range peers {
			names = append(names, p.Name)
		}
		if got := strings.Join(names, " "); got != want || err != nil {
			t.Errorf("%q: got the names %q, %v; want %q", list, got, err, want)
		}
	}
}

func TestNameThatMatchesOnlyAnAddressGetsAdvice(t *testing.T) {
	for _, test := range []struct{ name, peers, want string }{
		{"h1", "h1:1 h1:2 h2", `write its entry as NAME=ADDRESS, like "h1=h1:1"`},
		{"h1:1", "h1:1 h2", `write its entry as NAME=ADDRESS, like "h1:1=h1:1"`},
		{"h3", "h1:1 h2", "(h1, h2): to run or replace"},
	} {
		cfg := rig.InsecureConfig()
		cfg.LeaseTTL = 3 * time.Second
		cfg.Name = test.name
		cfg.Peers, _ = dmutex.ParsePeers(strings.Fields(test.peers))
		if err := cfg.Validate(); err == nil || !strings.Contains(err.Error(), test.want) {
			t.Errorf("%s among %s: got %v, want %q", test.name, test.peers, err, test.want)
		}
	}
}

// Each mistyped or unreachable address causes exactly one error.
func TestParsePeersErrorsExplainTheSyntax(t *testing.T) {
	for text, want := range map[string]string{
		"":                     "write its name or address, like h1.example.net",
		"a=":                   "write its name or address",
		"h1,example.net":       `"h1,example.net" is not a host`,
		"h1 h2":                "each peer separately",
		"http://h1":            `cannot dial port "//h1"`,
		"h1/":                  `"h1/" is not a host`,
		"h1:":                  "omit the colon to use port 7970",
		"h1:7970:7970":         "write host or host:port",
		"a=b=h1":               `"b=h1" is not a host`,
		"0.0.0.0":              "stands for all addresses",
		"a=0.0.0.0:1":          "stands for all addresses",
		"::":                   "stands for all addresses",
		"a=[::]:1":             "stands for all addresses",
		"a=:1":                 "stands for all addresses",
		"a=h:0":                `cannot dial port "0"`,
		"a=h:-1":               `cannot dial port "-1"`,
		"h1.example.net:99999": `cannot dial port "99999"`,
	} {
		peers, err := dmutex.ParsePeers([]string{text, "b=h:2"})
		if err == nil || len(peers) != 1 || strings.Contains(err.Error(), "\n") || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, %v; want one fault, %q", text, peers, err, want)
		}
	}
}
