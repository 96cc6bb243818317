//go:build slow

package demo

import (
	"encoding/xml"
	"flag"
	"fmt"
	"html"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/chaos"
	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
)

var update = flag.Bool("update", false, "write docs/demo.svg")

// TestPicture runs the demo, and draws the last lease before the second kill.
func TestPicture(t *testing.T) {
	program, err := fleet.Build(t.Context(), t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	var svg string
	stall.Try(t, func(t testing.TB) {
		cfg := FleetConfig(7)
		cfg.Program = []string{program}
		f, err := fleet.New(cfg)
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		var events []chaos.Event
		o := chaos.DemoOptions{For: 20 * time.Second, TTL: TTL}
		result, err := Run(t.Context(), f, o, func(e chaos.Event) { events = append(events, e) })
		if err != nil {
			t.Fatal(err)
		}
		if result.Overlaps > 0 || result.TokenFaults > 0 {
			t.Fatal(result.Err())
		}
		p := &picture{story: newStory(f.Nodes(), o.For), messages: result.Messages}
		p.replay(events)
		// On a stalled machine, nodes miss replies and ask further members.
		if !result.OK || p.next == 0 || len(p.granted) != p.levels() || result.Messages.ShortLock != 6 {
			stall.Timing(t).Fatalf("want a failover, then the grants of one path, and 6 messages; got %v and %+v", p.granted, result)
		}
		svg = p.draw()
	})
	if err := xml.Unmarshal([]byte(svg), new(struct{})); err != nil {
		t.Fatalf("the picture is not XML: %v", err)
	}
	if *update && !t.Failed() {
		if err := os.WriteFile("../../../../docs/demo.svg", []byte(svg), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

// The picture has its own dark background, so it looks the same on light and dark pages. All
// positions are explicit, and each text has room for a wider font.
const (
	pictureStyle = `text{font:13px ui-monospace,SFMono-Regular,Menlo,Consolas,"DejaVu Sans Mono",monospace}`

	background = "#161b22"
	outline    = "#3d444d"
	bright     = "#e6edf3"
	muted      = "#9198a1"
	gray       = "#656c76"
	green      = "#3fb950"
	orange     = "#f0883e"

	lanesLeft, lanesRight, lanesTop, lanePitch = 56.0, 540.0, 88.0, 25.0
	treeLeft, treeTop, treePitch, levelPitch   = 594.0, 98.0, 31.0, 56.0
)

// picture draws a story as SVG.
type picture struct {
	*story

	messages Messages
	now      time.Duration // The moment that the picture shows.
	next     time.Duration // When the lock was acquired after the kill, or zero.
	svg      strings.Builder
}

// replay adds the events up to the end of the last lease before the second kill.
func (p *picture) replay(events []chaos.Event) {
	var kills, end int
	for i, e := range events {
		if e.Kind == chaos.Killed {
			kills++
		}
		if e.Kind == chaos.Released && kills == 1 {
			end = i
		}
	}
	for _, e := range events[:end] {
		if p.victim != "" && e.Kind == chaos.Acquired {
			p.next = e.At
		}
		p.add(e)
	}
	p.now = events[end].At
}

func (p *picture) draw() string {
	p.printf(`<svg xmlns="http://www.w3.org/2000/svg" width="820" height="330" viewBox="0 0 820 330" role="img">`)
	p.printf(`<title>A run of dmutexlab demo</title><style>%s</style>`, pictureStyle)
	p.printf(`<rect x=".5" y=".5" width="819" height="329" rx="8" fill="%s" stroke="%s"/>`, background, outline)
	p.text(24, 26, bright, `style="font-size:15px;font-weight:bold"`, p.title())
	p.drawLegend()
	p.drawLanes()
	p.drawTree()
	p.drawMessages()
	p.printf(`</svg>`)
	return p.svg.String()
}

func (p *picture) drawLegend() {
	const x, y = lanesRight - 160, 60
	p.bar(x, y, 20, 14, green)
	p.text(x+28, y, muted, "", "holds")
	p.bar(x+92, y, 20, 2, gray)
	p.text(x+120, y, muted, "", "waits")
}

// x returns the position of a time on the lanes.
func (p *picture) x(at time.Duration) float64 {
	return lanesLeft + (lanesRight-lanesLeft)*float64(at)/float64(p.now)
}

func (p *picture) drawLanes() {
	const bottom = lanesTop + 6*lanePitch + 12
	for at := time.Duration(0); at < p.now; at += 2 * time.Second {
		p.text(p.x(at), bottom+12, muted, `text-anchor="middle" style="font-size:11px"`, fmt.Sprintf("%d s", at/time.Second))
	}
	from, to := p.x(p.killedAt), p.x(p.next)
	p.printf(`<rect x="%.0f" y="%.0f" width="%.0f" height="%.0f" fill="#fff" opacity=".06"/>`, from, lanesTop-14, to-from, bottom-lanesTop+14)
	p.text((from+to)/2, 60, muted, `text-anchor="middle"`, "failover")
	for i, node := range p.nodes {
		y := lanesTop + float64(i)*lanePitch
		color := bright
		if node == p.holder {
			color = green
		}
		p.text(24, y, color, "", node)
		changes := slices.CompactFunc(slices.Clone(p.lanes[node]), func(a, b change) bool { return a.state == b.state })
		changes = append(changes, change{at: p.now})
		for j, c := range changes[:len(changes)-1] {
			p.drawStretch(c.state, p.x(c.at), p.x(changes[j+1].at), y)
		}
	}
}

func (p *picture) drawStretch(s state, from, to, y float64) {
	switch s {
	case waits:
		if to-from >= 4 { // A shorter line would look like a speck.
			p.bar(from, y, to-from, 2, gray)
		}
	case holds:
		p.bar(from, y, to-from, 16, green)
	case dead:
		p.bar(from, y, to-from, 16, orange)
		p.text((from+to)/2, y, background, `text-anchor="middle" style="font-size:12px;font-weight:bold"`, "kill -9")
	}
}

func (p *picture) drawTree() {
	at := func(m *member) (x, y float64) {
		return treeLeft + float64(m.column)*treePitch, treeTop + float64(m.depth)*levelPitch
	}
	center, _ := at(p.tree)
	p.text(center, 60, muted, `text-anchor="middle"`, "quorum tree")
	for _, m := range p.tree.inOrder() {
		for _, child := range m.children {
			color, width := gray, 1.5
			if p.leadsToGrant(child) {
				color, width = green, 4
			}
			x1, y1 := at(m)
			x2, y2 := at(child)
			p.printf(`<path d="M%g %gL%g %g" stroke="%s" stroke-width="%g"/>`, x1, y1, x2, y2, color, width)
		}
	}
	for _, m := range p.tree.inOrder() {
		fill, stroke, ink, weight := background, gray, bright, "normal"
		if slices.Contains(p.granted, m.name) {
			fill, stroke, ink, weight = green, green, background, "bold"
		}
		x, y := at(m)
		p.printf(`<circle cx="%g" cy="%g" r="17" fill="%s" stroke="%s" stroke-width="1.5"/>`, x, y, fill, stroke)
		p.text(x, y, ink, `text-anchor="middle" style="font-weight:`+weight+`"`, m.name)
	}
	caption := fmt.Sprintf("%s has grants from %d of %d", p.holder, len(p.granted), len(p.nodes))
	p.text(center, 258, green, `text-anchor="middle"`, caption)
}

// drawMessages draws one mark for each message.
func (p *picture) drawMessages() {
	const y, pitch = 306, 9
	p.printf(`<path d="M1 282.5H819" stroke="%s"/>`, outline)
	marks := func(x float64, count int, color string) {
		for i := range count {
			p.bar(x+float64(i)*pitch, y, pitch-3, 14, color)
		}
		p.text(x+float64(count)*pitch+6, y, bright, `style="font-weight:bold"`, fmt.Sprint(count))
	}
	p.text(24, y, muted, "", "messages for a short lock")
	marks(234, p.messages.ShortLock, green)
	p.text(480, y, muted, `text-anchor="end"`, "for a broadcast")
	marks(494, p.messages.Broadcast, gray)
}

// bar draws a rectangle that is centered on y. It covers whole pixels, so that its edges are sharp.
func (p *picture) bar(x, y, width, height float64, color string) {
	left, right := int(x), int(x+width)
	p.printf(`<rect x="%d" y="%g" width="%d" height="%g" rx="%d" fill="%s"/>`, left, y-height/2, right-left, height, int(height/7), color)
}

// text draws a text that is centered on y.
func (p *picture) text(x, y float64, color, attributes, text string) {
	p.printf(`<text x="%.0f" y="%.0f" fill="%s" %s>%s</text>`, x, y+4, color, attributes, html.EscapeString(text))
}

func (p *picture) printf(format string, args ...any) { fmt.Fprintf(&p.svg, format+"\n", args...) }
