package demo

import (
	"fmt"
	"strings"
	"time"
)

// liveCellTime is the time that one cell of a lane covers during the run. A lease fills three
// cells.
const liveCellTime = 200 * time.Millisecond

// window is the part of the run that the lanes show.
type window struct {
	cellTime     time.Duration
	first, cells int // The number of the first cell since the start, and the width.
}

// middle returns the time whose state cell i shows. All lanes sample the same instant, so a column
// shows two holders only if there were two.
func (w window) middle(i int) time.Duration {
	return time.Duration(w.first+i)*w.cellTime + w.cellTime/2
}

// spaced reports whether the terminal has room for an empty row between the lanes.
func (v *view) spaced() bool {
	return headRows+2*len(v.nodes)-1+axisRows+recentRows < v.height
}

func (v *view) laneRows() int {
	if v.spaced() {
		return 2*len(v.nodes) - 1
	}
	return len(v.nodes)
}

// lanesPanel returns the legend, the lanes and the time axis. One cell covers at most cellTime. If
// the run is too long for that, the lanes scroll.
func (v *view) lanesPanel(width int, cellTime time.Duration) string {
	indent := strings.Repeat(" ", len(v.nodes[0])+2)
	w := window{cells: width - len(indent)}
	w.cellTime = min(cellTime, v.length/time.Duration(w.cells))
	w.first = max(0, int(min(v.now, v.length)/w.cellTime)-w.cells)
	legend := v.stretch(holds, 2) + " holds   " + v.stretch(waits, 2) + " waits   " + v.stretch(dead, 2) + " dead"
	rows := []string{indent + legend, ""}
	for i, node := range v.nodes {
		if i > 0 && v.spaced() {
			rows = append(rows, "")
		}
		rows = append(rows, v.laneName(node)+"  "+v.lane(node, w))
	}
	return strings.Join(append(rows, indent+v.faint.Render(axis(w))), "\n")
}

// laneName returns the name of a node in the color of its current state.
func (v *view) laneName(node string) string {
	switch current := v.stateAt(node, v.now); {
	case v.now >= v.length:
	case current == holds:
		return v.good.Bold(true).Render(node)
	case current == dead:
		return v.bad.Bold(true).Render(node)
	}
	return node
}

func (v *view) lane(node string, w window) string {
	stateOf := func(i int) state {
		if w.middle(i) > v.now {
			return idle
		}
		return v.stateAt(node, w.middle(i))
	}
	var b strings.Builder
	var from int
	for i := 1; i <= w.cells; i++ {
		if i == w.cells || stateOf(i) != stateOf(from) {
			b.WriteString(v.stretch(stateOf(from), i-from))
			from = i
		}
	}
	return b.String()
}

// stretch returns n cells of one state.
func (v *view) stretch(s state, n int) string {
	const label = "killed"
	switch rest := n - len(label) - 2; {
	case s == holds:
		return v.good.Render(strings.Repeat("█", n))
	case s == waits:
		return v.faint.Render(strings.Repeat("─", n))
	case s == dead && rest >= 0:
		return badge(v.bad, label) + v.bad.Render(strings.Repeat("×", rest))
	case s == dead:
		return v.bad.Reverse(true).Render(strings.Repeat("×", n))
	}
	return strings.Repeat(" ", n)
}

// axis returns the labels of the time axis. Each label starts in the cell of its time.
func axis(w window) string {
	const minSpacing = 8
	var interval time.Duration
	for _, seconds := range []time.Duration{2, 5, 10, 30, 60, 300} {
		interval = seconds * time.Second
		if interval/w.cellTime >= minSpacing {
			break
		}
	}
	row := []byte(strings.Repeat(" ", w.cells))
	for at := time.Duration(0); at <= w.middle(w.cells); at += interval {
		label := fmt.Sprintf("%d s", at/time.Second)
		if i := int(at/w.cellTime) - w.first; i >= 0 && i+len(label) <= w.cells {
			copy(row[i:], label)
		}
	}
	return string(row)
}
