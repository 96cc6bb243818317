package simcmd

import (
	"flag"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/node/lab/internal/sim"
)

var update = flag.Bool("update", false, "write the golden diagram and the transcripts anew")

const ms = node.Millisecond

func TestDraw(t *testing.T) {
	names := []string{"m00", "m01", "m02", "client0"}
	up := []laneState{laneUp, laneUp, laneUp, laneUp}
	rows := []row{
		{at: 1000 * ms, who: 0, sign: 'A', label: "has it", lanes: up},
		{at: 1001 * ms, arrow: true, from: 0, who: 2, label: "Request", lanes: []laneState{laneHolds, lanePaused, laneUp, laneDown}},
		{at: 1002 * ms, arrow: true, from: 3, who: 0, label: "Grant", lanes: []laneState{laneUp, laneHolds, laneDown, laneUp}},
		{at: 1003 * ms, arrow: true, lost: true, from: 1, who: 2, label: "Yield", lanes: []laneState{lanePausedHolds, laneUp, laneDown, laneDown}},
		{at: 12_345 * ms, who: -1, label: "CUT of m00 " + strings.Repeat("and more ", 12)},
	}
	for name, c := range map[string]struct {
		style style
		want  string
	}{
		"ascii": {style{ascii: true, width: 1}, `
    seconds  m00 m01 m02 c0
   1.000000   A   |   |   |  has it
   1.001000   #---|-->|      Request
   1.002000   |<--#-------+  Grant
   1.003000   %   +--x       Yield
  12.345000 == CUT of m00 and more and more and more and more
               and more and more and more and more and more
               and more and more and more`},
		"boxes, wider": {style{width: 88}, `
    seconds  m00   m01   m02   c0
   1.000000   A     │     │     │    has it
   1.001000   █─────┼────>│          Request
   1.002000   │<────█───────────┤    Grant
   1.003000   ▒     ├────x           Yield
  12.345000 == CUT of m00 and more and more and more and more and more and more and more
               and more and more and more and more and more`},
	} {
		got := "\n" + strings.Join(draw(names, rows, c.style), "\n")
		if got != c.want {
			t.Errorf("%s: got %s\nwant %s", name, got, c.want)
		}
	}
}

// No line exceeds the requested width, however long the labels and names are.
func TestDrawKeepsItsWidth(t *testing.T) {
	for _, lanes := range []int{1, 2, 7, 18} {
		names := make([]string, lanes)
		for i := range names {
			names[i] = "client0"
		}
		states := make([]laneState, lanes)
		rows := []row{{who: -1, label: strings.Repeat("words ", 100)}}
		for letters := range 300 {
			rows = append(rows, row{at: 9999 * node.Second, arrow: true, who: lanes - 1, label: strings.Repeat("é", letters), lanes: states})
		}
		for _, width := range []int{leastWidth(lanes), 160, 300} {
			for _, line := range draw(names, rows, style{width: width}) {
				if n := utf8.RuneCountInString(line); n > width {
					t.Errorf("%d lanes: %d columns, want at most %d: %s", lanes, n, width, line)
				}
			}
		}
	}
}

// small returns the options of a run with few nodes and many kinds of events.
func small() sim.Options {
	const ttl = node.Second
	return sim.Options{
		Seed: 120, Members: 3, Clients: 1, Locks: 2, Directories: true, TTL: ttl, Drift: 100_000, Faulty: 15 * ttl,
		Disk:   sim.DiskOptions{Write: ms},
		Net:    sim.NetOptions{Delay: 2 * ms, Jitter: 2 * ms, Loss: 0.1},
		Calls:  sim.CallOptions{Slots: 1, Think: ttl / 2, Hold: ttl / 2, Token: 0.5},
		Faults: sim.FaultOptions{Every: 2 * ttl, Lasts: ttl, Kinds: []sim.FaultKind{sim.FaultCrash, sim.FaultPause, sim.FaultCutTwoWay}},
	}
}

func TestGoldenDiagram(t *testing.T) {
	o := small()
	c := collect(o, window{from: 7900 * ms, to: 12 * node.Second, rows: 90, lock: "lock0"})
	got := strings.Join(draw(o.Names(), c.rows, style{ascii: true, width: 110}), "\n") + "\n"
	wantGolden(t, filepath.Join("testdata", "diagram.txt"), got)
}

// wantGolden compares a drawing with a file, which the flag -update writes first.
func wantGolden(t *testing.T, path, got string) {
	t.Helper()
	if *update {
		if err := os.WriteFile(path, []byte(got), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if got != string(want) {
		t.Errorf("the drawing differs from %s; if the new one is right, run the test with -update. Got:\n%s", path, got)
	}
}

func TestCollect(t *testing.T) {
	o := small()
	all := collect(o, window{to: 60 * node.Second, rows: 1_000_000, minor: true})
	plain := collect(o, window{to: 60 * node.Second, rows: 1_000_000})
	if n, m := len(plain.rows), len(all.rows); n == 0 || n*2 > m {
		t.Errorf("%d rows without keep-alives, %d with, want less than half", n, m)
	}
	first := collect(o, window{to: 60 * node.Second, rows: 50})
	last := collect(o, window{to: 60 * node.Second, rows: 50, last: true})
	if len(first.rows) != 50 || len(last.rows) != 50 || first.left != last.left || first.left != len(plain.rows)-50 {
		t.Errorf("%d first and %d last rows, left out %d and %d of %d", len(first.rows), len(last.rows), first.left, last.left, len(plain.rows))
	}
	if first.rows[0].at != plain.rows[0].at || last.rows[49].at != plain.rows[len(plain.rows)-1].at {
		t.Error("the first rows are not those of the beginning, or the last not those of the end")
	}
	one := collect(o, window{from: 5 * node.Second, to: 60 * node.Second, rows: 1_000_000, lock: "lock1"})
	for _, r := range one.rows {
		if r.at < 5*node.Second || strings.Contains(r.label, "lock0") {
			t.Fatalf("row of another lock or time: %+v", r)
		}
	}
	if none := collect(o, window{to: 60 * node.Second, rows: 10, lock: "x"}); none.locking || !one.locking {
		t.Errorf("somebody wanted x: %v, lock1: %v", none.locking, one.locking)
	}
}

// A failing seed is shown just before its violation, and a passing seed from its start.
func TestWindow(t *testing.T) {
	run := &sim.Result{Options: small(), Stats: sim.Stats{Virtual: 30 * node.Second}}
	r := replay{everything: true}
	if w := r.windowOf(run); w.from != 0 || w.to != 30*node.Second || w.rows != firstRows || w.last {
		t.Errorf("passes: %+v", w)
	}
	run.Violation = &sim.Violation{At: 10 * node.Second}
	if w := r.windowOf(run); w.from != 8*node.Second || w.to != 30*node.Second || w.rows != windowRows || !w.last {
		t.Errorf("fails: %+v", w)
	}
	r = replay{begin: 1e9, end: 2e9, window: window{rows: 7, lock: "lock0", minor: true}}
	if w := r.windowOf(run); w != (window{from: node.Second, to: 2 * node.Second, rows: 7, lock: "lock0", minor: true}) {
		t.Errorf("asked for: %+v", w)
	}
}
