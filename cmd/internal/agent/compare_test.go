package agent

import (
	"strings"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/status"
)

// agentAmong is the agent a with a peer for each letter.
func agentAmong(letters string) *config {
	c := &config{node: dmutex.DefaultLANConfig(), Options: Options{File: "a.toml"}, sources: map[string]string{"peers": "a.toml:1: peers"}}
	c.node.Name, c.node.StateDir = "a", "state"
	for name := range strings.SplitSeq(letters, "") {
		c.node.Peers = append(c.node.Peers, dmutex.Peer{Name: name, Addr: name + ":1"})
	}
	return c
}

func TestCheckComparesWithTheRunningAgent(t *testing.T) {
	const oneAtATime = "add or remove one name at a time"
	usual := func(*config, *status.Node) {}
	dJoins := func(_ *config, s *status.Node) {
		s.Lists.Lists = []status.List{{Members: []string{"a", "b", "c", "d"}, InForce: true}}
	}
	for _, test := range []struct {
		old, next     string
		but           func(*config, *status.Node)
		text, warning string
	}{
		{"abc", "cba", usual, "", ""},
		{"abc", "abd", usual, "is enough. Go in this order:\n  1. start d with the new list\n  2. give a, b the new list, and reload\n  3. wait", oneAtATime},
		{"abc", "abd", usual, "4. stop c", oneAtATime},
		{"abc", "abcd", usual, "joining: d", ""},
		{"abc", "bc", usual, "not enough", ""},
		{"bc", "abc", usual, "not enough", ""},
		{"abc", "abcdef", usual, "joining: d, e, f", oneAtATime},
		{"abcdef", "abc", usual, "leaving: d, e, f", oneAtATime},
		{"abcdefg", "abc", usual, "leaving", oneAtATime},
		{"abc", "abcd", dJoins, "joining", ""},
		{"abc", "abce", dJoins, "joining", "still under way"},
		{"abc", "abcd", func(c *config, _ *status.Node) { c.sources["peers"] = "--peers" }, "2. restart a, b, c", ""},
		{"abc", "abc", func(c *config, _ *status.Node) { c.node.Peers[0].Addr = "x:1" }, "a from a:1 to x:1\nFor this agent a reload is not", ""},
		{"abc", "abc", func(c *config, _ *status.Node) { c.node.LeaseTTL = time.Second }, "", "locks may be lost"},
	} {
		c, running := agentAmong(test.next), &status.Node{LeaseTTL: status.Duration(3 * time.Second), Peers: agentAmong(test.old).addresses(), MaxClockDrift: 0.1}
		test.but(c, running)
		var r Report
		r.compare(c, running)
		says := func(got, want string) bool { return strings.Contains(got, want) && (want != "" || got == "") }
		if !says(r.Change.text(), test.text) || !says(strings.Join(r.Warnings, "\n"), test.warning) || len(r.Warnings) > 1 {
			t.Errorf("%s to %s: %s%q\nwant %q and %q", test.old, test.next, r.Change.text(), r.Warnings, test.text, test.warning)
		}
	}
}
