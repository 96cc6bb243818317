package sim

import (
	"fmt"
	"strings"

	"github.com/treequorum/dmutex/node"
)

// MarkKind is a kind of Mark.
type MarkKind uint8

// The kinds of marks.
const (
	MarkNote  MarkKind = iota + 1 // a fault, a caller, a violation: Text says what
	MarkEvent                     // Who's core tells its driver Event; Text describes it
	MarkTaken                     // Who takes Message, which From sent Age ago
	MarkLost                      // nobody takes Message, which From sent to Who; Text says where it ended
)

// Mark is one thing that happened in a run. Processes are numbered as in
// [Options.Names].
type Mark struct {
	Kind    MarkKind
	At      node.Duration // true time since the start of the run
	Who     int           // -1: no single process
	From    int
	Message *node.Message // belongs to the run, and is valid during the call
	Age     node.Duration
	Event   node.EventType
	Lock    string // that it is about; "": of no lock, or of all
	Text    string
	Minor   bool // one of the many that tell little: keep-alives, peers that come and go
}

// Lane is the state of one process.
type Lane struct {
	Up, Paused bool
	Holds      []string // the locks that it may believe to hold
}

// Watch runs a cluster as Run does, and calls see for all that happens, with the
// states of all processes just before it. The lanes belong to the run, and are valid
// during the call.
func Watch(o Options, see func(m Mark, lanes []Lane)) *Result {
	s := newSim(o, 0)
	s.tracing, s.see, s.lanes = true, see, make([]Lane, len(s.procs))
	s.run()
	return s.result()
}

// Names returns the names of the processes of a run: members first, then clients.
func (o Options) Names() []string {
	names := make([]string, o.Members+o.Clients)
	for i := range names {
		names[i] = o.nodeName(i)
	}
	return names
}

// isSpare reports whether that node is one of the clients that may become members: the last ones.
func (o Options) isSpare(i int) bool { return i >= o.Members+max(0, o.Clients-o.Change.Spares) }

func (o Options) nodeName(i int) string {
	if o.isSpare(i) { // between those of the members, which get other ranks by it
		return fmt.Sprintf("m%02dx", o.Members+o.Clients-1-i)
	}
	if i >= o.Members {
		return fmt.Sprintf("client%d", i-o.Members)
	}
	return fmt.Sprintf("m%02d", i)
}

// mark passes a mark to who watches.
func (s *sim) mark(m Mark) {
	if s.see == nil {
		return
	}
	for _, p := range s.procs {
		l := &s.lanes[p.place]
		if p.index == p.place {
			l.Up, l.Paused, l.Holds = false, false, l.Holds[:0]
		}
		l.Up, l.Paused = l.Up || p.core != nil, l.Paused || p.paused
		for _, c := range p.claims {
			if c.live(s.now) {
				l.Holds = append(l.Holds, c.lock)
			}
		}
	}
	m.At = node.Duration(s.now)
	s.see(m, s.lanes)
}

// showWays names the processes of pairs of their numbers, each sender once. The
// pairs are in the order of senders.
func (s *sim) showWays(ways [][2]int) string {
	if len(ways) == 0 {
		return "nobody"
	}
	var b strings.Builder
	for i, w := range ways {
		switch {
		case i > 0 && ways[i-1][0] == w[0]:
			b.WriteString("," + s.procs[w[1]].name)
		default:
			if i > 0 {
				b.WriteString("; ")
			}
			b.WriteString(s.procs[w[0]].name + " to " + s.procs[w[1]].name)
		}
	}
	return b.String()
}
