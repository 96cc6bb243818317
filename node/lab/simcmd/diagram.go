package simcmd

import (
	"fmt"
	"strings"

	"github.com/treequorum/dmutex/node"
)

// The widths of a diagram, in columns.
const (
	timeWidth  = 12
	leastLabel = 32 // The narrowest useful label.
	goodLabel  = 48
	leastLane  = 4
	mostLane   = 9
	namesEach  = 50 // The number of rows between two header lines.
)

// laneState is what a process is doing.
type laneState uint8

// The states of a lane.
const (
	laneDown laneState = iota
	laneUp
	lanePaused
	laneHolds
	lanePausedHolds
)

// row is one event in a diagram.
type row struct {
	at    node.Duration
	arrow bool // The row is a message between two lanes.
	lost  bool
	from  int
	who   int  // The receiver or subject, or -1 for a line across all lanes.
	sign  rune // The character for a row that is not a message.
	label string
	lanes []laneState
}

// style is how a diagram is drawn.
type style struct {
	ascii bool
	width int // The width in columns.
}

// glyphs are the characters of a diagram.
type glyphs struct {
	lanes             [lanePausedHolds + 1]rune
	dash, cross, tail rune
	cut               string // The marker of a truncated label.
}

func (s style) glyphs() glyphs {
	if s.ascii {
		return glyphs{lanes: [...]rune{' ', '|', ':', '#', '%'}, dash: '-', cross: '|', tail: '+', cut: "~"}
	}
	return glyphs{lanes: [...]rune{' ', '│', '┊', '█', '▒'}, dash: '─', cross: '┼', tail: '├', cut: "…"}
}

// leastWidth returns the minimum width of a diagram with the given number of lanes.
func leastWidth(lanes int) int { return timeWidth + lanes*leastLane + 1 + leastLabel }

// diagram renders rows as text.
type diagram struct {
	glyphs
	names []string
	lane  int // The width of a lane.
	label int // The width of a label.
	wide  int // The width of all lanes and the label.
}

// draw returns the lines of a diagram. It repeats the lane names at intervals, and wraps long texts
// that span all lanes. The width is at least leastWidth.
func draw(names []string, rows []row, s style) []string {
	lane := min(max((s.width-timeWidth-1-goodLabel)/max(len(names), 1), leastLane), mostLane)
	d := &diagram{glyphs: s.glyphs(), names: names, lane: lane}
	d.wide = max(s.width-timeWidth, leastWidth(len(names))-timeWidth)
	d.label = d.wide - lane*len(names) - 1
	var lines []string
	for i := range rows {
		if i%namesEach == 0 {
			lines = append(lines, d.header())
		}
		lines = append(lines, d.draw(&rows[i])...)
	}
	return lines
}

func (d *diagram) header() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%*s", timeWidth, "seconds ")
	for _, name := range d.names {
		fmt.Fprintf(&b, "%-*s", d.lane, " "+shortName(name, d.lane-1))
	}
	return strings.TrimRight(b.String(), " ")
}

// shortName abbreviates a name that is too long to its first letter and its suffix.
func shortName(name string, most int) string {
	if len(name) <= most {
		return name
	}
	end := strings.TrimLeft(name, "abcdefghijklmnopqrstuvwxyz")
	return name[:1] + end[:min(len(end), most-1)]
}

// middle returns the column of a lane, which is below the second letter of its name.
func (d *diagram) middle(lane int) int { return lane*d.lane + 2 }

func (d *diagram) draw(r *row) []string {
	time := fmt.Sprintf("%*.6f ", timeWidth-1, float64(r.at)/float64(node.Second))
	if !r.arrow && r.who < 0 {
		return d.across(time, r.label)
	}
	cells := make([]rune, d.lane*len(d.names))
	for i := range cells {
		cells[i] = ' '
	}
	for i, state := range r.lanes {
		cells[d.middle(i)] = d.lanes[state]
	}
	if r.arrow {
		d.arrow(cells, r)
	} else {
		cells[d.middle(r.who)] = r.sign
	}
	return []string{strings.TrimRight(time+string(cells)+" "+d.short(r.label), " ")}
}

// arrow draws a message from the sender's column to the cell before the receiver's column. It does
// not overwrite the symbol of a process that holds a lock.
func (d *diagram) arrow(cells []rune, r *row) {
	from := d.middle(r.from)
	to := d.middle(r.who)
	step := 1
	head := '>'
	if from > to {
		step = -1
		head = '<'
	}
	if r.lost {
		head = 'x'
	}
	for at := from; at != to; at += step {
		old := cells[at]
		switch {
		case at+step == to:
			cells[at] = head
		case old == d.lanes[laneHolds] || old == d.lanes[lanePausedHolds]:
		case at == from:
			cells[at] = d.tail
			if step < 0 && d.tail == '├' {
				cells[at] = '┤'
			}
		case old == ' ':
			cells[at] = d.dash
		default:
			cells[at] = d.cross
		}
	}
}

// short truncates a label to its width.
func (d *diagram) short(label string) string {
	if letters := []rune(label); len(letters) > d.label {
		return string(letters[:d.label-1]) + d.cut
	}
	return label
}

// across writes a text over the lanes, on as many lines as it takes.
func (d *diagram) across(time, text string) []string {
	var lines []string
	line := time + "=="
	for word := range strings.FieldsSeq(text) {
		if len(line)+1+len(word) > timeWidth+d.wide {
			lines = append(lines, line)
			line = strings.Repeat(" ", timeWidth+2)
		}
		line += " " + word
	}
	return append(lines, line)
}
