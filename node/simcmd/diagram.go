package simcmd

import (
	"fmt"
	"strings"

	"github.com/treequorum/dmutex/node"
)

// The widths of a diagram, in columns.
const (
	timeWidth  = 12
	leastLabel = 32 // what a label needs to be of use
	goodLabel  = 48
	leastLane  = 4
	mostLane   = 9
	namesEach  = 50 // rows from one line of names to the next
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

// row is one thing in a diagram.
type row struct {
	at    node.Duration
	arrow bool // a message, from one lane to another
	lost  bool
	from  int
	who   int  // the receiver, or whom it is about; -1: a line across all lanes
	sign  rune // of a row that is no message
	label string
	lanes []laneState
}

// style is how a diagram is drawn.
type style struct {
	ascii bool
	width int // columns
}

// glyphs draw a diagram.
type glyphs struct {
	lanes             [lanePausedHolds + 1]rune
	dash, cross, tail rune
	cut               string // where a label was cut short
}

func (s style) glyphs() glyphs {
	if s.ascii {
		return glyphs{lanes: [...]rune{' ', '|', ':', '#', '%'}, dash: '-', cross: '|', tail: '+', cut: "~"}
	}
	return glyphs{lanes: [...]rune{' ', '│', '┊', '█', '▒'}, dash: '─', cross: '┼', tail: '├', cut: "…"}
}

// leastWidth is the number of columns that a diagram of so many lanes needs.
func leastWidth(lanes int) int { return timeWidth + lanes*leastLane + 1 + leastLabel }

// diagram draws rows for people.
type diagram struct {
	glyphs
	names []string
	lane  int // width of a lane
	label int // width of a label
	wide  int // width of all lanes and the label
}

// draw returns the lines of a diagram: one for each row, and more for a row across
// all lanes that does not fit, with the names of the lanes in between. The width is
// at least leastWidth.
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

// shortName is the name's first letter and its end when it has more than most bytes.
func shortName(name string, most int) string {
	if len(name) <= most {
		return name
	}
	end := strings.TrimLeft(name, "abcdefghijklmnopqrstuvwxyz")
	return name[:1] + end[:min(len(end), most-1)]
}

// middle is the column of a lane, counted from the first lane. It stands under the
// second letter of the name.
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

// arrow draws from the sender's lane to the cell before the receiver's. Holders are
// not painted over.
func (d *diagram) arrow(cells []rune, r *row) {
	from, to, step, head := d.middle(r.from), d.middle(r.who), 1, '>'
	if from > to {
		step, head = -1, '<'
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

// short cuts a label to its width.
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
