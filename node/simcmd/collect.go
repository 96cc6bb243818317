package simcmd

import (
	"fmt"
	"slices"

	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/node/internal/sim"
)

// window says which part of a run a diagram shows.
type window struct {
	from, to node.Duration
	lock     string // "": all locks
	minor    bool   // also what is minor, see sim.Mark
	rows     int    // at most so many
	last     bool   // the last ones of them, not the first
}

// collector makes rows of the marks of a run.
type collector struct {
	window
	ttl     node.Duration
	rows    []row
	left    int  // marks that had no place
	locking bool // something was about the lock
}

// collect runs a seed and returns what there is to draw of it.
func collect(o sim.Options, w window) *collector {
	c := &collector{window: w, ttl: o.TTL}
	sim.Watch(o, c.see)
	if over := len(c.rows) - w.rows; over > 0 {
		c.rows, c.left = c.rows[over:], c.left+over
	}
	return c
}

func (c *collector) see(m sim.Mark, lanes []sim.Lane) {
	c.locking = c.locking || m.Lock == c.lock
	switch {
	case m.At < c.from || m.At > c.to || m.Minor && !c.minor || c.lock != "" && m.Lock != "" && m.Lock != c.lock:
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
		r.arrow, r.lost = true, m.Kind == sim.MarkLost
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

// sign stands in the lane of what happens to one process.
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

// message is the label of a message.
func (c *collector) message(mark *sim.Mark) string {
	label := mark.Message.String()
	if mark.Kind == sim.MarkLost {
		label += " LOST (" + mark.Text + ")"
	}
	if mark.Message.Type.FromMember() && mark.Message.Vote == node.VoteMajority {
		label += ", votes majority"
	}
	if mark.Age >= c.ttl/16 {
		label += fmt.Sprintf(", sent %.2fT ago", float64(mark.Age)/float64(c.ttl))
	}
	return label
}
