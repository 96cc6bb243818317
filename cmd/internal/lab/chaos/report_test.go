package chaos

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex/lab"
)

// sampleReport returns the report of a small run.
func sampleReport() *Report {
	r := &Report{
		Version: 1, OK: true, Failures: []string{}, Seed: 42, Nodes: 3, TTL: time.Second, For: 10 * time.Second, Workers: 3, Locks: 2,
		Faults: map[Kind]int{Kill: 1, Cut: 1, Break: 1}, Total: 3,
		Acquisitions: 3, Handoffs: 2, Tokens: 3,
		Availability: Availability{Seconds: 10, Quorate: 8, Served: 8, Acquired: 7, Ratio: 1, Without: []int{}},
		Healing:      Healing{LongestMS: 12.5, BoundMS: 9100, Stuck: []string{}},
		Leaks:        Leaks{Node: "a<b", Seconds: 5, Old: Usage{20 << 20, 40, 20}, Fresh: Usage{18 << 20, 39, 20}},
		Errors:       map[string]int{"down": 2},
		timeline:     newTimeline([]string{"a<b", "n2", "n3"}, []string{"one", "two"}, time.Hour, 10*time.Second),
		injected: []*injection{
			{Kind: Kill, For: time.Second, Nodes: []string{"n2"}, begin: time.Second, end: 2 * time.Second},
			{Kind: Cut, For: 3 * time.Second, Nodes: []string{"a<b", "n3"}, begin: 4 * time.Second, end: 7 * time.Second},
			{Kind: Break, Nodes: []string{"n2"}, begin: 8 * time.Second, end: 8 * time.Second},
		},
	}
	r.timeline.record("a<b", "one", time.Hour+time.Second, time.Hour+2*time.Second)
	r.timeline.record("n3", "two", time.Hour+9*time.Second, time.Hour+time.Minute) // beyond the plan
	r.timeline.record("n3", "two", time.Hour-time.Second, time.Hour-1)             // before it
	return r
}

// golden compares got with a file in testdata. If UPDATE_GOLDEN is set, it writes the file first.
func golden(t *testing.T, name, got string) {
	t.Helper()
	path := filepath.Join("testdata", name)
	if os.Getenv("UPDATE_GOLDEN") != "" {
		if err := os.WriteFile(path, []byte(got), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if got != string(want) {
		t.Errorf("differs from %s (UPDATE_GOLDEN=1 writes it):\n%s", path, got)
	}
}

func TestReportGolden(t *testing.T) {
	r := sampleReport()
	text, err := json.MarshalIndent(r, "", "  ")
	if err != nil {
		t.Fatal(err)
	}
	golden(t, "report.json", string(text)+"\n")
	golden(t, "report.txt", r.Text())
	golden(t, "report.svg", r.SVG())
}

// A fault is skipped if its node is still down from an earlier fault.
func TestSkippedFaultIsExplained(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var lines []string
		plan := &Plan{Nodes: names(3), Veteran: "n03", Faults: []Fault{{Kind: Kill, Nodes: []string{"n01"}}}}
		o := Options{For: time.Second, TTL: time.Second, Log: func(_ time.Duration, text string) { lines = append(lines, text) }}
		f := newFakeCluster(3, "")
		r := newRun(f, o, plan, nil)
		r.start = f.Now()
		i := newInjector(r, lab.Link{})
		i.down["n01"] = true
		i.play(t.Context())
		if want := "skipped kill n01: " + skipReason; i.skipped != 1 || !slices.Equal(lines, []string{want}) {
			t.Errorf("%d skipped, logged %q; want 1 and %q", i.skipped, lines, want)
		}
	})
	r := sampleReport()
	r.Skipped = 2
	if want := "3 of 5 (kill 1, cut 1, break 1); 2 skipped: " + skipReason + "\n"; !strings.Contains(r.Text(), want) {
		t.Errorf("the report is\n%s\nwant %q in it", r.Text(), want)
	}
}

func TestLeakLimits(t *testing.T) {
	for _, tc := range []struct {
		name string
		old  Usage
		want string
	}{
		{"a little more", Usage{60 << 20, 78, 49}, ""},
		{"goroutines", Usage{18 << 20, 80, 20}, "goroutines"},
		{"descriptors", Usage{18 << 20, 40, 51}, "descriptors"},
		{"memory", Usage{69 << 20, 40, 20}, "MiB"},
	} {
		r := sampleReport()
		r.Leaks.Old = tc.old
		r.compareUsage()
		got := strings.Join(r.Failures, "; ")
		if r.OK != (tc.want == "") || !strings.Contains(got, tc.want) {
			t.Errorf("%s: the failures are %q, want %q", tc.name, got, tc.want)
		}
	}
}
