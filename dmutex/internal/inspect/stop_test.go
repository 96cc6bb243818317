package inspect

import (
	"strings"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex/x/wallclock"
	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/node/membership"
)

// The tests of package dmutex cover the other reasons with running nodes.
func TestWhyNotStop(t *testing.T) {
	for want, change := range map[string]func(s *node.Status, c *node.Report){
		"":                                 func(*node.Status, *node.Report) {},
		"c runs twice":                     func(s *node.Status, _ *node.Report) { s.Duplicates = []string{"c"} },
		"c has a new state directory":      func(s *node.Status, _ *node.Report) { s.Membership.Replaced = []string{"c"} },
		"c has other settings":             func(s *node.Status, _ *node.Report) { s.Peers[2].Mismatch = true },
		"c cannot grant locks":             func(s *node.Status, _ *node.Report) { s.Peers[2].Failing = true },
		"c has no room for further values": func(s *node.Status, _ *node.Report) { s.Peers[2].Condition.ValuesFull = true },
		"c has not reported its clock":     func(s *node.Status, _ *node.Report) { s.Peers[2].Wall = 0 },
		"c has not caught up yet":          func(_ *node.Status, c *node.Report) { c.Usable[0] = 0b011 },
		"does not reach b":                 func(_ *node.Status, c *node.Report) { c.Usable[0] = 0b101 },
	} {
		names := []string{"a", "b", "c"}
		all := Reports{Self: "a", Members: names, Status: node.Status{Majority: 2, Membership: membership.Status{Version: 1, Voters: names}}}
		for _, name := range names {
			all.Status.Peers = append(all.Status.Peers, node.PeerStatus{Name: name, Wall: 1})
			all.Add(&node.Report{Node: name, Configuration: 1, Usable: [2]uint64{0b111}})
		}
		change(&all.Status, &all.Of("c").Report)
		if got := all.WhyNotStop(wallclock.At(time.Unix(0, 1))); !strings.HasSuffix(got, want) || want == "" && got != "" {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
