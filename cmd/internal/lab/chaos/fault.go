package chaos

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/treequorum/dmutex/dmutex/lab"
)

// Kind is a kind of fault.
type Kind string

// The kinds of faults. Except for Break and Ripple, each fault impairs its nodes, which then do not
// count toward a connected majority.
const (
	Kill     Kind = "kill"     // A node is killed with SIGKILL and restarted later.
	Restart  Kind = "restart"  // A node is shut down gracefully and restarted.
	Move     Kind = "move"     // A node is killed and restarted at another address.
	Stop     Kind = "stop"     // A node is paused with SIGSTOP and resumed.
	Isolate  Kind = "isolate"  // A node is partitioned from all others, without resets.
	Deaf     Kind = "deaf"     // A node can send but receives nothing.
	Mute     Kind = "mute"     // A node can receive but sends nothing.
	Slow     Kind = "slow"     // All traffic of a node is delayed.
	Throttle Kind = "throttle" // The bandwidth of a node is limited.
	Loss     Kind = "loss"     // A node loses some of its packets.
	Flip     Kind = "flip"     // Bits are flipped in a node's traffic. This requires TLS.
	Cut      Kind = "cut"      // Two nodes cannot reach each other.
	OneWay   Kind = "one-way"  // One direction between two nodes is blocked.
	Break    Kind = "break"    // The connections of a node are reset.
	Ripple   Kind = "ripple"   // All links have small delays.
	Rolling  Kind = "rolling"  // One step of a rolling restart of all nodes.
	Split    Kind = "split"    // A minority is partitioned from the majority.
	Bridge   Kind = "bridge"   // Two groups are connected through one node only.
	Freeze   Kind = "freeze"   // A majority is paused briefly.
	AllDown  Kind = "all-down" // All nodes are killed at once and restarted.
)

// Kinds returns all kinds.
func Kinds() []Kind {
	return []Kind{
		Kill, Restart, Move, Stop, Isolate, Deaf, Mute, Slow, Throttle, Loss, Flip, Cut, OneWay,
		Break, Ripple, Rolling, Split, Bridge, Freeze, AllDown,
	}
}

// ParseKinds parses a comma-separated list of kinds. The empty string and "all" select all kinds.
func ParseKinds(text string) ([]Kind, error) {
	if text == "" || text == "all" {
		return Kinds(), nil
	}
	var kinds []Kind
	for word := range strings.SplitSeq(text, ",") {
		k := Kind(strings.TrimSpace(word))
		if !slices.Contains(Kinds(), k) {
			return nil, fmt.Errorf("unknown kind of fault %q: choose from %s", k, joinKinds(Kinds()))
		}
		if !slices.Contains(kinds, k) {
			kinds = append(kinds, k)
		}
	}
	return kinds, nil
}

func joinKinds(kinds []Kind) string {
	words := make([]string, 0, len(kinds))
	for _, k := range kinds {
		words = append(words, string(k))
	}
	return strings.Join(words, ",")
}

// Fault is one fault of a plan.
type Fault struct {
	Kind Kind          `json:"kind"`
	At   time.Duration `json:"at_ns"`  // The start, relative to the start of the plan.
	For  time.Duration `json:"for_ns"` // The duration, or zero for an instantaneous fault.
	// Nodes lists the affected nodes. For Cut these are the two ends, and for OneWay the sender and
	// the receiver. For Split they are the minority. For Bridge they are one group, followed by the
	// bridge.
	Nodes []string `json:"nodes"`
	// Prefer redirects the fault from the first of Nodes to the "holder" of a lock or to the "root"
	// of its tree, provided that this node is healthy at the time.
	Prefer string `json:"prefer,omitempty"`
	// Link is the effect of a network fault on the affected links.
	Link lab.Link `json:"link,omitzero"`
}

// The values of Fault.Prefer.
const (
	preferHolder = "holder"
	preferRoot   = "root"
)

// String describes the fault in a few words.
func (f *Fault) String() string {
	text := fmt.Sprintf("%s %s", f.Kind, strings.Join(f.Nodes, " "))
	if f.For > 0 {
		text += fmt.Sprintf(" for %.2f s", f.For.Seconds())
	}
	return text
}

// kills reports whether the fault stops processes, which then lose their in-memory state.
func (k Kind) kills() bool {
	return k == Kill || k == Restart || k == Move || k == Rolling || k == AllDown
}

// takesMajority reports whether the fault leaves no connected majority.
func (k Kind) takesMajority() bool { return k == Freeze || k == AllDown || k == Bridge }

// exclusive reports whether the fault must not overlap any other.
func (k Kind) exclusive() bool { return k.takesMajority() || k == Split }

// harmless reports whether the fault impairs no node.
func (k Kind) harmless() bool { return k == Break || k == Ripple }

// linksOf calls each for every direction between two nodes that the fault affects.
func (f *Fault) linksOf(all []string, each func(from, to string)) {
	in := func(name string) bool { return slices.Contains(f.Nodes, name) }
	for _, from := range all {
		for _, to := range all {
			var hit bool
			switch f.Kind {
			case Isolate, Split:
				hit = in(from) != in(to)
			case Deaf:
				hit = in(to)
			case Mute:
				hit = in(from)
			case Slow, Throttle, Loss, Flip:
				hit = in(from) || in(to)
			case Cut:
				hit = in(from) && in(to)
			case OneWay:
				hit = from == f.Nodes[0] && to == f.Nodes[1]
			case Ripple:
				hit = true
			case Bridge:
				bridge := f.Nodes[len(f.Nodes)-1]
				hit = from != bridge && to != bridge && in(from) != in(to)
			case Kill, Restart, Move, Stop, Break, Rolling, Freeze, AllDown:
			}
			if hit && from != to {
				each(from, to)
			}
		}
	}
}
