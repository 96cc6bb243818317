package cli

import (
	"slices"
	"strings"

	"github.com/treequorum/dmutex/dmutex/status"
)

// treeText draws the quorum tree. It terminates even if the response does not describe a tree.
func treeText(c *status.Cluster) string {
	children := make(map[string][]string)
	for _, m := range c.Tree {
		children[m.Parent] = append(children[m.Parent], m.Name)
	}
	members := make(map[string]status.Member)
	for i := range c.Members {
		members[c.Members[i].Name] = c.Members[i]
	}
	var b strings.Builder
	var draw func(parent, indent string)
	draw = func(parent, indent string) {
		names := children[parent]
		delete(children, parent)
		for i, name := range names {
			branch := "|-- "
			below := "|   "
			if parent == "" {
				branch = ""
				below = ""
			} else if i == len(names)-1 {
				branch = "`-- "
				below = "    "
			}
			m := members[name]
			b.WriteString(line("%s%s%s %s%s", indent, branch, name, stateText(m.State), quorumNote(c.Lock, &m)))
			draw(name, indent+below)
		}
	}
	draw("", "")
	if l := c.Lock; l != nil && l.RoundTrip > 0 {
		b.WriteString(line("a free lock takes %s from %s, the round trip to the farthest member of the quorum",
			roundTripText(l.RoundTrip), c.Name))
	}
	return b.String()
}

// quorumNote describes a member's distance and its part in the quorum of a lock, which may be nil.
func quorumNote(l *status.Lock, m *status.Member) (note string) {
	if l == nil {
		return ""
	}
	if m.RTT > 0 {
		note = ", " + roundTripText(m.RTT)
	}
	switch {
	case slices.Contains(l.Quorum, m.Name):
		note += " <- quorum"
	case slices.Contains(l.Bypassed, m.Name):
		note += " (bypassed, because it is far away)"
	}
	return note
}
