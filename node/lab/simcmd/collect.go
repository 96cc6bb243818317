package simcmd

import (
	"fmt"
	"slices"

	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/node/lab/internal/sim"
)

// window selects the part of a run that a diagram shows.
type window struct {
	from, to node.Duration
	lock     string // The only lock to show, or empty for all locks.
	minor    bool   // Routine events such as heartbeats are included.
	rows     int    // The maximum number of rows.
	teach    bool   // Labels also show timestamps and all votes.
	last     bool   // The last rows are shown instead of the first ones.
}

// includes reports whether the window selects an event, regardless of the limit on rows.
func (w *window) includes(m *sim.Mark) bool {
	inInterval := w.from <= m.At && m.At <= w.to
	tooMinor := m.Minor && !w.minor
	otherLock := w.lock != "" && m.Lock != "" && m.Lock != w.lock
	return inInterval && !tooMinor && !otherLock
}

// collector converts the events of a simulated run (sim.Mark) to the rows of a diagram.
type collector struct {
	window
	ttl     node.Duration
	rows    []row
	left    int  // The number of events that did not fit into the diagram.
	locking bool // Some event concerned the selected lock.
}

// collect runs a seed and returns the rows to draw.
func collect(o sim.Options, w window) *collector {
	c := &collector{window: w, ttl: o.TTL}
	sim.Watch(o, c.see)
	if over := len(c.rows) - w.rows; over > 0 {
		c.rows = c.rows[over:]
		c.left += over
	}
	return c
}

func (c *collector) see(m sim.Mark, lanes []sim.Lane) {
	c.locking = c.locking || m.Lock == c.lock
	switch {
	case !c.includes(&m):
		return
	case len(c.rows) >= c.window.rows && !c.last:
		c.left++
		return
	case len(c.rows) >= 2*c.window.rows:
		c.left += len(c.rows) - c.window.rows
		c.rows = slices.Delete(c.rows, 0, len(c.rows)-c.window.rows)
	}
	r := row{at: m.At, from: m.From, who: m.Who, label: m.Text, sign: sign(&m), lanes: make([]laneState, len(lanes))}
	if m.Message != nil {
		r.arrow = true
		r.lost = m.Kind == sim.MarkLost
		r.label = c.message(&m)
	}
	for i := range lanes {
		r.lanes[i] = c.state(&lanes[i])
	}
	c.rows = append(c.rows, r)
}

func (c *collector) state(l *sim.Lane) laneState {
	holds := len(l.Holds) > 0
	if c.lock != "" {
		holds = slices.Contains(l.Holds, c.lock)
	}
	switch {
	case !l.Up:
		return laneDown
	case l.Paused && holds:
		return lanePausedHolds
	case l.Paused:
		return lanePaused
	case holds:
		return laneHolds
	}
	return laneUp
}

// sign returns the character that represents an event in the diagram column of its process.
func sign(m *sim.Mark) rune {
	switch m.Event {
	case node.EventAcquired:
		return 'A'
	case node.EventLost:
		return 'L'
	case node.EventFailed:
		return 'F'
	case node.EventToken:
		return 'T'
	default:
		return '*'
	}
}

// message returns the label of a message.
func (c *collector) message(mark *sim.Mark) string {
	label := mark.Message.String()
	if mark.Kind == sim.MarkLost {
		label += " DROPPED (" + mark.Text + ")"
	}
	if mark.Message.Type.FromMember() && mark.Message.Vote == node.VoteMajority {
		label += ", votes majority"
	}
	if c.teach && mark.Kind != sim.MarkLost {
		label += lesson(mark.Message)
	}
	if mark.Age >= c.ttl/16 {
		label += fmt.Sprintf(", sent %.2fT ago", float64(mark.Age)/float64(c.ttl))
	}
	return label
}

// lesson returns the fields of a message that a transcript shows in addition to its usual label.
func lesson(m *node.Message) string {
	switch {
	case m.Type == node.MsgRequest && !m.Holding && m.Token == 0:
		return fmt.Sprintf(", timestamp %.3f", float64(int64(m.RequestTime)-sim.WallStart)/float64(node.Second))
	case m.Type == node.MsgKeepAliveAck && m.Vote == node.VoteTree:
		return ", votes tree"
	case m.Type == node.MsgKeepAliveAck && m.Vote == node.VoteNone:
		return ", no vote"
	}
	return ""
}
