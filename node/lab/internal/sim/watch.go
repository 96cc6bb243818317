package sim

import (
	"fmt"
	"strings"

	"github.com/treequorum/dmutex/node"
)

// MarkKind is a kind of Mark.
type MarkKind uint8

// The kinds of things that can happen in a run.
const (
	MarkNote  MarkKind = iota + 1 // Text describes a fault, a call or a violation.
	MarkEvent                     // The core of Who emitted Event, which Text describes.
	MarkTaken                     // Who received Message, which From sent Age ago.
	MarkLost                      // Message from From to Who was lost. Text explains how.
)

// Mark is one thing that happened in a run. Processes are numbered as in
// [Options.Names].
type Mark struct {
	Kind    MarkKind
	At      node.Duration // The true time since the start of the run.
	Who     int           // The process that the mark concerns, or -1.
	From    int
	Message *node.Message // The message. It is valid only during the callback of Watch.
	Age     node.Duration
	Event   node.EventType
	Lock    string // The lock that the mark concerns, if any.
	Text    string
	Minor   bool // The mark is routine, like a heartbeat.
}

// Lane is the state of one process, which a diagram draws as one column.
type Lane struct {
	Up, Paused bool
	Holds      []string // The locks that the process believes it holds.
}

// Watch is like [Run], but calls see for everything that happens. It passes the states of all
// processes just before the mark. The lanes are valid only during the call.
func Watch(o Options, see func(m Mark, lanes []Lane)) *Result {
	s := newSim(o, 0)
	s.tracing = true
	s.see = see
	s.lanes = make([]Lane, len(s.procs))
	s.run()
	return s.result()
}

// Names returns the names of the processes of a run: the members, the clients, and the spare hosts.
func (o Options) Names() []string {
	names := make([]string, o.nodes())
	for i := range names {
		switch {
		case o.isClient(i):
			names[i] = fmt.Sprintf("client%d", i-o.Members)
		case o.isSpare(i):
			names[i] = fmt.Sprintf("m%02d", i-o.Clients)
		default:
			names[i] = fmt.Sprintf("m%02d", i)
		}
	}
	return names
}

// mark reports something that happened to the function that was passed to Watch, if there is one.
func (s *sim) mark(m Mark) {
	if s.see == nil {
		return
	}
	for _, p := range s.procs {
		l := &s.lanes[p.place]
		if p.index == p.place {
			l.Up = false
			l.Paused = false
			l.Holds = l.Holds[:0]
		}
		l.Up = l.Up || p.core != nil
		l.Paused = l.Paused || p.paused
		for _, c := range p.claims {
			if c.live(s.now) {
				l.Holds = append(l.Holds, c.lock)
			}
		}
	}
	m.At = node.Duration(s.now)
	m.Text = printable(m.Text)
	s.see(m, s.lanes)
}

// formatLinks formats links, which must be sorted by sender, and names each sender once.
func (s *sim) formatLinks(links [][2]int) string {
	if len(links) == 0 {
		return "nobody"
	}
	var b strings.Builder
	for i, w := range links {
		switch {
		case i > 0 && links[i-1][0] == w[0]:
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
