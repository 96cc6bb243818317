package demo

import (
	"fmt"
	"math/bits"
	"slices"
	"strings"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/chaos"
)

// idea explains the quorum tree.
const idea = `A lock needs a grant from each member on one path from the root to a leaf.
Any two paths share a member, which grants the lock to one node at a time.`

// state is what the lane of a node shows.
type state int

const (
	idle state = iota
	waits
	holds
	dead
)

// change is the start of a state.
type change struct {
	at    time.Duration
	state state
}

// line is one sentence about an event.
type line struct {
	at   time.Duration
	kind chaos.EventKind
	text string
}

func (l line) clock() string { return fmt.Sprintf("%5.1f s  ", l.at.Seconds()) }

// story is what has happened in a run so far. It is not safe for concurrent use.
type story struct {
	nodes  []string
	length time.Duration

	tree    *member             // The root of the quorum tree, or nil until the workers start.
	lanes   map[string][]change // The changes of each node, in the order of time.
	workers map[string]state    // The current state of the worker on each node.
	lines   []line

	holder  string   // The node that reported its grants most recently, unless it is dead.
	granted []string // The members that granted the lock to holder.

	victim     string        // The node that died with the lock, until another node acquires the lock.
	killedAt   time.Duration // When victim was killed.
	failedOver bool          // Whether the successor of a victim has yet to report its grants.
}

func newStory(nodes []string, length time.Duration) *story {
	return &story{nodes: nodes, length: length, lanes: make(map[string][]change), workers: make(map[string]state)}
}

// title describes the run in one line.
func (s *story) title() string {
	return fmt.Sprintf("%d processes share one lock, without a lock server", len(s.nodes))
}

// levels returns the number of members on the longest path of the quorum tree, which is balanced.
func (s *story) levels() int { return bits.Len(uint(len(s.nodes))) }

// add records an event.
func (s *story) add(e chaos.Event) {
	switch e.Kind {
	case chaos.Started:
		s.tree = newTree(e.Tree)
	case chaos.Requested:
		s.work(e, waits)
	case chaos.Acquired:
		s.work(e, holds)
		if s.victim != "" {
			s.describe(e, "%s acquired the lock %.1f s after %s was killed.",
				e.Node, (e.At - s.killedAt).Seconds(), s.victim)
			s.victim = ""
			s.failedOver = true
		}
	case chaos.Granted:
		s.grant(e)
	case chaos.Released:
		s.work(e, idle)
	case chaos.Killed:
		s.kill(e)
	case chaos.Restarted:
		s.enter(e, s.workers[e.Node])
		s.describe(e, "%s restarted. It grants locks again after its startup wait.", e.Node)
	}
}

// grant records the members that have granted a lease. A waiting node substitutes the members whose
// grants belong to a dead holder (R21 in package node), and asks a majority after a long wait
// (R53). It may therefore have more grants than it needs.
func (s *story) grant(e chaos.Event) {
	if s.stateAt(e.Node, e.At) == dead {
		return
	}
	s.holder = e.Node
	s.granted = e.Members
	if s.failedOver && len(e.Members) > s.levels() {
		const detour = "Meanwhile, the waiting nodes asked more members than one path."
		s.lines = append(s.lines, line{at: e.At, kind: chaos.Acquired, text: detour})
	}
	s.failedOver = false
	const maxNames = 10 // A longer list would not fit on a line.
	members := strings.Join(e.Members, " ")
	if len(e.Members) > maxNames {
		members = fmt.Sprintf("%d of %d members", len(e.Members), len(s.nodes))
	}
	s.describe(e, "%s holds the lock, granted by %s", e.Node, members)
}

// kill describes what the kill has hit, which may differ from what it aimed at.
func (s *story) kill(e chaos.Event) {
	switch {
	case s.stateAt(e.Node, e.At) == holds:
		s.victim = e.Node
		s.killedAt = e.At
		s.describe(e, "kill -9 %s, the holder. The others wait until its lease expires.", e.Node)
	case e.Node == s.tree.name:
		s.describe(e, "kill -9 %s, the root. One path through each child replaces it.", e.Node)
	default:
		s.describe(e, "kill -9 %s. The others form quorums without it.", e.Node)
	}
	if e.Node == s.holder || e.Node == s.victim {
		s.holder = ""
		s.granted = nil
	}
	s.enter(e, dead)
}

// work records the state of a worker. A worker keeps calling while its node is dead, but its lane
// shows that only after the restart.
func (s *story) work(e chaos.Event, next state) {
	s.workers[e.Node] = next
	if s.stateAt(e.Node, e.At) != dead {
		s.enter(e, next)
	}
}

func (s *story) enter(e chaos.Event, next state) {
	s.lanes[e.Node] = append(s.lanes[e.Node], change{at: e.At, state: next})
}

func (s *story) describe(e chaos.Event, format string, args ...any) {
	s.lines = append(s.lines, line{at: e.At, kind: e.Kind, text: fmt.Sprintf(format, args...)})
}

// stateAt returns the state of a node at the given time.
func (s *story) stateAt(node string, at time.Duration) state {
	for _, c := range slices.Backward(s.lanes[node]) {
		if c.at <= at {
			return c.state
		}
	}
	return idle
}

// leadsToGrant reports whether m or a member below it has granted the lock.
func (s *story) leadsToGrant(m *member) bool {
	return slices.Contains(s.granted, m.name) || slices.ContainsFunc(m.children, s.leadsToGrant)
}
