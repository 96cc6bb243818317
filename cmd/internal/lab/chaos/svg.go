package chaos

import (
	"fmt"
	"html"
	"slices"
	"strings"
	"time"
)

// The dimensions of the SVG, in pixels.
const (
	svgWidth   = 1400 // The width of the time axis.
	svgLeft    = 60
	svgTop     = 30
	svgLane    = 28
	svgFoot    = 46
	maxShades  = 5000 // The number of faults that are drawn at most.
	svgPerLock = 3    // The height of a lease.
)

// timeline records which locks each node held. It stores one flag per pixel column, so its size
// does not depend on the length of the run.
type timeline struct {
	nodes, locks []string
	start, span  time.Duration
	columns      map[string]map[string][]bool // Indexed by node, lock and column.
}

func newTimeline(nodes, locks []string, start, span time.Duration) *timeline {
	return &timeline{nodes: nodes, locks: locks, start: start, span: span, columns: make(map[string]map[string][]bool)}
}

// record adds a lease. It ignores the locks that do not fit into the node's row of the chart.
func (t *timeline) record(node, lock string, from, to time.Duration) {
	if slices.Index(t.locks, lock) >= svgLane/svgPerLock-1 || to < t.start || from > t.start+t.span {
		return
	}
	if t.columns[node] == nil {
		t.columns[node] = make(map[string][]bool)
	}
	if t.columns[node][lock] == nil {
		t.columns[node][lock] = make([]bool, svgWidth)
	}
	columns := t.columns[node][lock]
	last := min(t.x(to-t.start), svgWidth-1)
	for x := max(0, t.x(from-t.start)); x <= last; x++ {
		columns[x] = true
	}
}

// x returns the column for a time relative to the start of the plan.
func (t *timeline) x(at time.Duration) int { return int(int64(at) * svgWidth / int64(t.span)) }

// SVG draws the run with one lane for each node. Leases are bars with one color per lock. Faults
// are shaded areas behind the bars, and their tooltips describe them.
func (r *Report) SVG() string {
	t := r.timeline
	var b strings.Builder
	height := svgTop + svgLane*len(t.nodes) + svgFoot
	fmt.Fprintf(&b, `<svg xmlns="http://www.w3.org/2000/svg" width="%d" height="%d" `+
		`font-family="sans-serif" font-size="11">`+"\n", svgLeft+svgWidth+10, height)
	verdict := "PASS"
	if !r.OK {
		verdict = "FAIL"
	}
	title := fmt.Sprintf("%s: %d nodes, seed %d, %v, %d faults, %d leases, %d overlaps",
		verdict, r.Nodes, r.Seed, r.For, r.Total, r.Acquisitions, r.Overlaps)
	fmt.Fprintf(&b, `<rect width="100%%" height="100%%" fill="white"/><text x="%d" y="18">%s</text>`+"\n",
		svgLeft, html.EscapeString(title))
	for i, node := range t.nodes {
		y := svgTop + i*svgLane
		fmt.Fprintf(&b, `<text x="4" y="%d">%s</text><line x1="%d" y1="%d" x2="%d" y2="%d" stroke="#ddd"/>`+"\n",
			y+svgLane/2+4, html.EscapeString(node), svgLeft, y+svgLane, svgLeft+svgWidth, y+svgLane)
	}
	for _, f := range r.injected[:min(len(r.injected), maxShades)] {
		t.shade(&b, f)
	}
	for i, node := range t.nodes {
		for j, lock := range t.locks {
			t.bars(&b, t.columns[node][lock], svgTop+i*svgLane+3+j*svgPerLock, colorOf(j))
		}
	}
	t.axis(&b, svgTop+svgLane*len(t.nodes))
	b.WriteString("</svg>\n")
	return b.String()
}

// shade draws a fault behind the lanes of the nodes that it hit.
func (t *timeline) shade(b *strings.Builder, f *injection) {
	from := t.x(f.begin)
	to := max(t.x(f.end), from+2)
	for _, node := range f.Nodes {
		fmt.Fprintf(b, `<rect x="%d" y="%d" width="%d" height="%d" fill="%s" fill-opacity="0.35">`+
			`<title>%s</title></rect>`+"\n",
			svgLeft+from, svgTop+slices.Index(t.nodes, node)*svgLane+1, to-from, svgLane-2, shadeOf(f.Kind),
			html.EscapeString(fmt.Sprintf("%s, at %.2f s", f, f.begin.Seconds())))
	}
}

// bars draws one bar for each stretch of pixel columns in which a lock was held.
func (t *timeline) bars(b *strings.Builder, columns []bool, y int, color string) {
	for x := 0; x < len(columns); x++ {
		if !columns[x] {
			continue
		}
		begin := x
		for x < len(columns) && columns[x] {
			x++
		}
		fmt.Fprintf(b, `<rect x="%d" y="%d" width="%d" height="%d" fill="%s"/>`+"\n",
			svgLeft+begin, y, x-begin, svgPerLock-1, color)
	}
}

// axis draws the time axis and the legend.
func (t *timeline) axis(b *strings.Builder, y int) {
	for i := range 11 {
		at := t.span * time.Duration(i) / 10
		fmt.Fprintf(b, `<text x="%d" y="%d" text-anchor="middle">%.0f s</text>`+"\n",
			svgLeft+t.x(at), y+14, at.Seconds())
	}
	x := svgLeft
	for _, k := range []Kind{Kill, Stop, Isolate, Slow, Break} {
		what := map[Kind]string{
			Kill:    "down",
			Stop:    "paused",
			Isolate: "partitioned",
			Slow:    "slow, lossy or corrupting",
			Break:   "resets, small delays",
		}[k]
		fmt.Fprintf(b, `<rect x="%d" y="%d" width="12" height="12" fill="%s" fill-opacity="0.35"/>`+
			`<text x="%d" y="%d">%s</text>`+"\n",
			x, y+24, shadeOf(k), x+16, y+34, what)
		x += 180
	}
}

func shadeOf(k Kind) string {
	switch {
	case k.kills():
		return "#d62728"
	case k == Stop || k == Freeze:
		return "#9467bd"
	case k == Slow || k == Throttle || k == Loss || k == Flip:
		return "#bcbd22"
	case k.harmless():
		return "#c7c7c7"
	}
	return "#ff7f0e"
}

func colorOf(lock int) string {
	colors := [...]string{"#1f77b4", "#2ca02c", "#17becf", "#8c564b", "#e377c2", "#000000", "#7f7f7f", "#393b79"}
	return colors[lock%len(colors)]
}
