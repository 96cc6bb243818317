package chaos

import (
	"context"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"
)

// ErrVerdict says that a run came to its end, and that what it saw is not what the
// cluster promises.
var ErrVerdict = errors.New("chaos: the verdict is FAIL")

// MinRatio is the share of the fair seconds in which a lock must have been held.
const MinRatio = 0.9

// Report is what a run has seen. Its JSON form has a version, so that programs can
// read it.
type Report struct {
	Version  int      `json:"version"` // 1
	OK       bool     `json:"ok"`
	Failures []string `json:"failures"` // why not OK, in words

	Seed    uint64        `json:"seed"`
	Nodes   int           `json:"nodes"`
	TTL     time.Duration `json:"ttl_ns"`
	RTT     time.Duration `json:"rtt_ns"`
	For     time.Duration `json:"for_ns"`
	Workers int           `json:"workers"`
	Locks   int           `json:"locks"`

	Faults  map[Kind]int `json:"faults"` // done, by kind
	Total   int          `json:"faults_total"`
	Skipped int          `json:"faults_skipped"` // a node that they were to hit was not back yet from an earlier one

	Counts
	Reused uint64 `json:"reused,omitempty"` // with Options.Kept: holds that needed no new request

	Availability Availability   `json:"availability"`
	Healing      Healing        `json:"healing"`
	Leaks        Leaks          `json:"leaks"`
	Troubles     map[string]int `json:"troubles"` // what workers were told instead of a lock; no failure

	picture *picture
	spans   []*happened
}

// Healing says how those fared who wanted a lock once all was healed.
type Healing struct {
	LongestMS float64  `json:"longest_ms"` // from the healing, or the call when that is later
	BoundMS   float64  `json:"bound_ms"`
	Stuck     []string `json:"stuck"` // workers that had no lock within the bound
}

// Leaks compares the node that ran longest with itself after a restart.
type Leaks struct {
	Node    string  `json:"node"`
	Seconds float64 `json:"seconds"` // how long it had run, at least
	Old     Usage   `json:"old"`
	Fresh   Usage   `json:"fresh"`
}

// Err returns nil when all was as promised, else an error that matches ErrVerdict and
// says what was not.
func (r *Report) Err() error {
	if r.OK {
		return nil
	}
	return fmt.Errorf("%w: %s", ErrVerdict, strings.Join(r.Failures, "; "))
}

func (r *Report) fail(format string, args ...any) {
	r.OK = false
	r.Failures = append(r.Failures, fmt.Sprintf(format, args...))
}

// report draws up all but the leaks.
func (r *run) report(i *injector, h Healing) *Report {
	rep := &Report{
		Version: 1, OK: true, Failures: []string{}, Seed: r.Seed, Nodes: len(r.plan.Nodes), TTL: r.ttl, RTT: r.RTT, For: r.For,
		Workers: len(r.workers), Locks: len(r.locks), Reused: r.reused.Load(),
		Faults: i.count(), Total: len(i.done), Skipped: i.skipped,
		Availability: r.services.availability(i.weather.fair, int(r.For/time.Second)),
		Healing:      h,
		Troubles:     maps.Clone(r.troubles),
		picture:      r.picture, spans: i.spans(),
	}
	for _, lock := range r.locks {
		rep.add(r.judges[lock].Counts())
	}
	if rep.Overlaps > 0 {
		rep.fail("%d overlaps: %s", rep.Overlaps, strings.Join(r.meetings[:min(1, len(r.meetings))], ""))
	}
	if rep.TokenFaults > 0 {
		rep.fail("%d of %d fencing tokens were not above those before", rep.TokenFaults, rep.Tokens)
	}
	if rep.Acquisitions == 0 || rep.Tokens == 0 {
		rep.fail("%d locks and %d fencing tokens were acquired: without any there is nothing to judge", rep.Acquisitions, rep.Tokens)
	}
	if r.Kept && rep.Reused == 0 {
		rep.fail("no node kept a lock: run for longer")
	}
	if a := rep.Availability; a.Ratio < MinRatio {
		rep.fail("a lock was held in %d of the %d seconds in which a connected majority was there, want %.0f %%", a.Served, a.Fair, 100*MinRatio)
	}
	if len(h.Stuck) > 0 {
		rep.fail("%d workers had no lock within %.1f s of the healing: %s", len(h.Stuck), h.BoundMS/1000, strings.Join(h.Stuck, ", "))
	}
	for _, node := range r.plan.Nodes {
		if err := r.target.Check(node); err != nil {
			rep.fail("%s does not run at the end: %v", node, err)
		}
	}
	return rep
}

func (r *Report) add(c Counts) {
	r.Acquisitions += c.Acquisitions
	r.Handovers += c.Handovers
	r.Overlaps += c.Overlaps
	r.Expired += c.Expired
	r.Tokens += c.Tokens
	r.TokenFaults += c.TokenFaults
}

// ms has three decimals.
func ms(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }

// measure looks for leaks: the veteran, which has lived through the second half of the
// plan, may use little more than it does after a restart, with nobody at work.
func (r *run) measure(ctx context.Context, rep *Report) error {
	node := r.plan.Veteran
	rep.Leaks = Leaks{Node: node, Seconds: (r.For / 2).Seconds()}
	r.note("nobody is at work: what %s uses, and again after a restart", node)
	settle := 2 * r.ttl
	if !sleep(ctx, settle) {
		return ctx.Err()
	}
	var err error
	if rep.Leaks.Old, err = r.target.Usage(ctx, node); err != nil {
		rep.fail("what %s uses cannot be measured: %v", node, err)
		return nil
	}
	if err := r.target.Shutdown(ctx, node); err != nil {
		rep.fail("%s did not end when it was told to: %v", node, err)
		return nil
	}
	if err := r.target.Start(ctx, node); err != nil {
		rep.fail("%s did not start at the end: %v", node, err)
		return nil
	}
	if !sleep(ctx, settle) {
		return ctx.Err()
	}
	if rep.Leaks.Fresh, err = r.target.Usage(ctx, node); err != nil {
		rep.fail("what %s uses cannot be measured: %v", node, err)
		return nil
	}
	rep.checkLeaks()
	return nil
}

// checkLeaks allows half as much again, twice the memory, and a constant.
func (r *Report) checkLeaks() {
	const goroutines, descriptors, memory = 20, 20, 32 << 20
	old, fresh := r.Leaks.Old, r.Leaks.Fresh
	if old.Goroutines > fresh.Goroutines*3/2+goroutines {
		r.fail("%s has %d goroutines, and %d after a restart", r.Leaks.Node, old.Goroutines, fresh.Goroutines)
	}
	if old.Descriptors > fresh.Descriptors*3/2+descriptors {
		r.fail("%s has %d descriptors open, and %d after a restart", r.Leaks.Node, old.Descriptors, fresh.Descriptors)
	}
	if old.Bytes > 2*fresh.Bytes+memory {
		r.fail("%s uses %d MiB of memory, and %d after a restart", r.Leaks.Node, old.Bytes>>20, fresh.Bytes>>20)
	}
}

// Text is the report for people, some lines long.
func (r *Report) Text() string {
	var b strings.Builder
	row := func(what, format string, args ...any) {
		fmt.Fprintf(&b, "%-13s "+format+"\n", append([]any{what}, args...)...)
	}
	kinds := make([]string, 0, len(r.Faults))
	for _, k := range Kinds() {
		if r.Faults[k] > 0 {
			kinds = append(kinds, fmt.Sprintf("%s %d", k, r.Faults[k]))
		}
	}
	if r.Skipped == 0 {
		row("faults", "%d (%s)", r.Total, strings.Join(kinds, ", "))
	} else {
		row("faults", "%d of %d (%s); %d skipped: %s", r.Total, r.Total+r.Skipped, strings.Join(kinds, ", "), r.Skipped, skipReason)
	}
	row("locks", "%d acquired, %d hand-overs, %d ended late, %d tokens", r.Acquisitions, r.Handovers, r.Expired, r.Tokens)
	if r.Reused > 0 {
		row("kept", "%d holds needed no new request", r.Reused)
	}
	row("overlaps", "%d", r.Overlaps)
	row("token order", "%d faults", r.TokenFaults)
	a := r.Availability
	row("available", "%.1f %%: a lock was held in %d of the %d seconds with a connected majority (of %d in all), acquired in %d",
		100*a.Ratio, a.Served, a.Fair, a.Seconds, a.Acquired)
	row("after healing", "longest wait %.2f s, bound %.1f s", r.Healing.LongestMS/1000, r.Healing.BoundMS/1000)
	l := r.Leaks
	row("leaks", "%s after %.0f s: %d MiB, %d goroutines, %d descriptors; restarted: %d MiB, %d, %d",
		l.Node, l.Seconds, l.Old.Bytes>>20, l.Old.Goroutines, l.Old.Descriptors, l.Fresh.Bytes>>20, l.Fresh.Goroutines, l.Fresh.Descriptors)
	if r.OK {
		b.WriteString("\nPASS\n")
	} else {
		fmt.Fprintf(&b, "\nFAIL: %s\n", strings.Join(r.Failures, "\n      "))
	}
	return b.String()
}

// The picture's measures, in pixels.
const (
	svgWidth   = 1400 // of the time
	svgLeft    = 60
	svgTop     = 30
	svgLane    = 28
	svgFoot    = 46
	maxShades  = 5000 // faults drawn
	svgPerLock = 3    // height of a hold
)

// picture keeps which locks each node held, in columns of the drawing: so it stays
// small however long a run is.
type picture struct {
	nodes, locks []string
	begun, span  time.Duration
	columns      map[string]map[string][]bool // node, lock, column
}

func newPicture(nodes, locks []string, begun, span time.Duration) *picture {
	return &picture{nodes: nodes, locks: locks, begun: begun, span: span, columns: make(map[string]map[string][]bool)}
}

// hold draws one hold. Of many locks, the first few are drawn.
func (p *picture) hold(node, lock string, from, to time.Duration) {
	if slices.Index(p.locks, lock) >= svgLane/svgPerLock-1 || to < p.begun || from > p.begun+p.span {
		return
	}
	if p.columns[node] == nil {
		p.columns[node] = make(map[string][]bool)
	}
	if p.columns[node][lock] == nil {
		p.columns[node][lock] = make([]bool, svgWidth)
	}
	columns := p.columns[node][lock]
	last := min(p.x(to-p.begun), svgWidth-1)
	for x := max(0, p.x(from-p.begun)); x <= last; x++ {
		columns[x] = true
	}
}

// x is the column of a time since the begin.
func (p *picture) x(at time.Duration) int { return int(int64(at) * svgWidth / int64(p.span)) }

// SVG draws the run: a lane for each node, its holds as bars in a color for each lock,
// the faults that hit it as shades behind them, with their kinds as tooltips.
func (r *Report) SVG(w io.Writer) error {
	p := r.picture
	var b strings.Builder
	height := svgTop + svgLane*len(p.nodes) + svgFoot
	fmt.Fprintf(&b, `<svg xmlns="http://www.w3.org/2000/svg" width="%d" height="%d" font-family="sans-serif" font-size="11">`+"\n",
		svgLeft+svgWidth+10, height)
	verdict := "PASS"
	if !r.OK {
		verdict = "FAIL"
	}
	fmt.Fprintf(&b, `<rect width="100%%" height="100%%" fill="white"/><text x="%d" y="18">%s</text>`+"\n", svgLeft, escaped(fmt.Sprintf(
		"%s: %d nodes, seed %d, %v, %d faults, %d locks, %d overlaps", verdict, r.Nodes, r.Seed, r.For, r.Total, r.Acquisitions, r.Overlaps)))
	for i, node := range p.nodes {
		y := svgTop + i*svgLane
		fmt.Fprintf(&b, `<text x="4" y="%d">%s</text><line x1="%d" y1="%d" x2="%d" y2="%d" stroke="#ddd"/>`+"\n",
			y+svgLane/2+4, escaped(node), svgLeft, y+svgLane, svgLeft+svgWidth, y+svgLane)
	}
	for _, h := range r.spans[:min(len(r.spans), maxShades)] {
		p.shade(&b, h)
	}
	for i, node := range p.nodes {
		for j, lock := range p.locks {
			p.bars(&b, p.columns[node][lock], svgTop+i*svgLane+3+j*svgPerLock, colorOf(j))
		}
	}
	p.axis(&b, svgTop+svgLane*len(p.nodes))
	b.WriteString("</svg>\n")
	_, err := io.WriteString(w, b.String())
	return err
}

// shade draws a fault behind the lanes of the nodes that it hit.
func (p *picture) shade(b *strings.Builder, h *happened) {
	from, to := p.x(h.begin), max(p.x(h.end), p.x(h.begin)+2)
	for _, node := range h.Nodes {
		fmt.Fprintf(b, `<rect x="%d" y="%d" width="%d" height="%d" fill="%s" fill-opacity="0.35"><title>%s</title></rect>`+"\n",
			svgLeft+from, svgTop+slices.Index(p.nodes, node)*svgLane+1, to-from, svgLane-2, shadeOf(h.Kind),
			escaped(fmt.Sprintf("%s, at %.2f s", h, h.begin.Seconds())))
	}
}

// bars draws runs of columns.
func (p *picture) bars(b *strings.Builder, columns []bool, y int, color string) {
	for x := 0; x < len(columns); x++ {
		if !columns[x] {
			continue
		}
		begin := x
		for x < len(columns) && columns[x] {
			x++
		}
		fmt.Fprintf(b, `<rect x="%d" y="%d" width="%d" height="%d" fill="%s"/>`+"\n", svgLeft+begin, y, x-begin, svgPerLock-1, color)
	}
}

// axis draws ten marks of time, and what the shades mean.
func (p *picture) axis(b *strings.Builder, y int) {
	for i := range 11 {
		at := p.span * time.Duration(i) / 10
		fmt.Fprintf(b, `<text x="%d" y="%d" text-anchor="middle">%.0f s</text>`+"\n", svgLeft+p.x(at), y+14, at.Seconds())
	}
	x := svgLeft
	for _, k := range []Kind{Kill, Stop, Isolate, Slow, Break} {
		what := map[Kind]string{
			Kill: "ended and restarted", Stop: "stands still", Isolate: "cut", Slow: "slow, lossy, bits turned", Break: "resets, ripples",
		}[k]
		fmt.Fprintf(b, `<rect x="%d" y="%d" width="12" height="12" fill="%s" fill-opacity="0.35"/><text x="%d" y="%d">%s</text>`+"\n",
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

func escaped(text string) string {
	var b strings.Builder
	_ = xml.EscapeText(&b, []byte(text)) // a Builder does not fail
	return b.String()
}
