package dmutex

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"

	"github.com/treequorum/dmutex/dmutex/internal/doctable"
)

var updateDocs = flag.Bool("update-metrics", false, "write the table of docs/METRICS.md anew")

// A lock had, refused, waited for in vain, unlocked after a second, had again, with a
// token, and lost: the counts of the two nodes are exact.
func TestMetricsOfAStory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 3).startEach(func(c *Config) { c.MetricsPerLock = 1 })
		defer w.close()
		first := mustLock(t, w.node(1).Mutex("x"))
		if _, err := w.node(2).Mutex("x").TryLock(t.Context()); !errors.Is(err, ErrBusy) {
			t.Fatalf("TryLock: %v, want busy", err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		if _, err := w.node(2).Mutex("x").Lock(ctx); err == nil {
			t.Fatal("two hold")
		}
		mustUnlock(t, mustLock(t, w.node(1).Mutex("beyond the limit of names")))
		time.Sleep(time.Second)
		mustUnlock(t, first)
		time.Sleep(time.Second)
		last := mustLock(t, w.node(1).Mutex("x"))
		if _, err := last.Token(t.Context()); err != nil {
			t.Fatal(err)
		}
		for _, other := range []string{"n02", "n03"} {
			w.net.SetLink("n01", other, false)
			w.net.SetLink(other, "n01", false)
		}
		<-last.Context().Done()

		m := readMetrics(t, w.node(1))
		m.want(t, map[string]float64{
			"dmutex_acquisitions_total{acquired}":              3,
			"dmutex_acquisitions_total{busy}":                  0,
			"dmutex_acquire_seconds_count":                     3,
			"dmutex_quorum_members_count":                      3,
			"dmutex_quorum_members_sum":                        6,
			"dmutex_handover_seconds_count":                    0,
			"dmutex_hold_seconds_count":                        3,
			"dmutex_losses_total{cut off}":                     1,
			"dmutex_losses_total{expired}":                     0,
			"dmutex_tokens_total":                              1,
			"dmutex_leases":                                    0,
			"dmutex_waiting_callers":                           0,
			"dmutex_lock_acquisitions_total{x}":                2,
			"dmutex_lock_losses_total{x}":                      1,
			"dmutex_lock_acquisitions_total{beyond the limit}": -1, // not there
			"dmutex_member_up{n01}":                            1,
			"dmutex_member_up{n02}":                            0,
			"dmutex_majority_members":                          2,
			"dmutex_quorum_up":                                 0,
			"dmutex_member_round_trip_seconds{n02}":            0.02,
		})
		readMetrics(t, w.node(2)).want(t, map[string]float64{
			"dmutex_acquisitions_total{acquired}":  0,
			"dmutex_acquisitions_total{busy}":      1,
			"dmutex_acquisitions_total{cancelled}": 1,
			"dmutex_acquire_seconds_count":         0,
			"dmutex_queued_requests":               0,
			"dmutex_quorum_up":                     1,
		})
		if got, least := m["dmutex_hold_seconds_sum"], 1+lanTTL.Seconds()*0.8; got < least || got > least+2 {
			t.Errorf("held for %v s in all, want the second, and the lease's rest, from %v on", got, least)
		}
	})
}

// While one holds and another waits, gauges show both, and messages are counted where
// they are sent and where they arrive.
func TestMetricsOfAWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 3).startAll()
		defer w.close()
		held := mustLock(t, w.node(1).Mutex("x"))
		second := lockLater(t.Context(), w.node(2).Mutex("x"))
		time.Sleep(time.Second)
		a, b := readMetrics(t, w.node(1)), readMetrics(t, w.node(2))
		a.want(t, map[string]float64{"dmutex_leases": 1, "dmutex_waiting_callers": 0, "dmutex_requests": 1, "dmutex_member_votes{tree}": 3})
		b.want(t, map[string]float64{"dmutex_leases": 0, "dmutex_waiting_callers": 1, "dmutex_requests": 1})
		if queued := a["dmutex_queued_requests"] + b["dmutex_queued_requests"] + readMetrics(t, w.node(3))["dmutex_queued_requests"]; queued == 0 {
			t.Error("somebody waits, and no member says that a request does")
		}
		mustUnlock(t, held)
		mustUnlock(t, receive(t, second).lease)
		got := readMetrics(t, w.node(2))
		got.want(t, map[string]float64{"dmutex_handover_seconds_count": 1, "dmutex_quorum_members_count": 1})
		if sum := got["dmutex_handover_seconds_sum"]; sum > 2*oneWay.Seconds() {
			t.Errorf("a hand-over of %v s, want less than the release and the grant take", sum)
		}
		time.Sleep(time.Second)
		for _, kind := range []string{"Request", "Grant", "Release"} {
			var sent, received float64
			for i := range 3 {
				m := readMetrics(t, w.node(i+1))
				sent += m["dmutex_messages_total{sent,"+kind+"}"]
				received += m["dmutex_messages_total{received,"+kind+"}"]
			}
			if sent == 0 || sent != received {
				t.Errorf("%s: %v sent and %v received, want equally many, and some", kind, sent, received)
			}
		}
	})
}

// Names and units are as the linter of Prometheus wants them, each family has help and
// is given at least once, and nothing is given that the table does not have.
func TestMetricsAreAsTheTableSays(t *testing.T) {
	ca := newTestCA(t)
	nodes := startTCPWith(t, 3, func(c *Config) {
		secure(t, ca, c)
		c.MetricsPerLock = 1
	})
	defer closeAll(t, nodes)
	lease := mustLock(t, nodes[0].Mutex("x"))
	if err := lease.MarkDone(time.Hour, 0); err != nil {
		t.Fatal(err)
	}
	mustUnlock(t, lease)
	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(nodes[0].Collector())
	problems, err := testutil.GatherAndLint(registry)
	if err != nil || len(problems) > 0 {
		t.Errorf("lint: %v, %v", problems, err)
	}
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	kinds := make(map[string]string)
	for _, f := range families {
		kinds[f.GetName()] = strings.ToLower(f.GetType().String())
	}
	for _, m := range metricTable() {
		if kinds[m.name] != m.kind {
			t.Errorf("%s is a %q, the table says %q", m.name, kinds[m.name], m.kind)
		}
		if len(m.help) < 20 || !strings.HasSuffix(m.help, ".") {
			t.Errorf("%s has the help %q: write a sentence", m.name, m.help)
		}
		if fault := nameFault(m); fault != "" {
			t.Errorf("%s %s", m.name, fault)
		}
		delete(kinds, m.name)
	}
	for name := range kinds {
		t.Errorf("%s is not in the table", name)
	}
}

// nameFault says what the name of a metric lacks: its unit, and _total of a counter.
func nameFault(m metric) string {
	units := []string{"seconds", "bytes", "members"}
	name, total := strings.CutSuffix(m.name, "_total")
	switch {
	case total != (m.kind == "counter"):
		return "must end with _total if it is a counter, and only then"
	case m.kind == "histogram" && !slices.ContainsFunc(units, func(u string) bool { return strings.HasSuffix(name, "_"+u) }):
		return "says no unit"
	case slices.ContainsFunc([]string{"_ms", "_ns", "_milliseconds", "_time", "_duration"}, func(u string) bool { return strings.HasSuffix(name, u) }):
		return "must be in seconds"
	}
	return ""
}

func TestMetricsWithoutUnitAreFound(t *testing.T) {
	for _, m := range []metric{
		{name: "dmutex_hold", kind: "histogram"},
		{name: "dmutex_losses", kind: "counter"},
		{name: "dmutex_leases_total", kind: "gauge"},
		{name: "dmutex_round_trip_ms", kind: "gauge"},
	} {
		if nameFault(m) == "" {
			t.Errorf("%s: nothing is found wrong with a %s of that name", m.name, m.kind)
		}
	}
}

func TestMetricsOfAStoppedNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1).startAll()
		w.close()
		if m := readMetrics(t, w.node(1)); len(m) != 0 {
			t.Errorf("a stopped node gives %v", m)
		}
	})
}

func TestMetricsPerLockHasALimit(t *testing.T) {
	for _, count := range []int{-1, MaxMetricsPerLock + 1} {
		cfg := DefaultLocalConfig()
		cfg.Name, cfg.Peers, cfg.MetricsPerLock = "a", []Peer{{"a", "127.0.0.1:1"}}, count
		if err := cfg.Validate(); err == nil || !strings.Contains(err.Error(), "MetricsPerLock") {
			t.Errorf("%d: %v", count, err)
		}
	}
}

// docs/METRICS.md has the table that the code has.
func TestMetricsDocument(t *testing.T) {
	const path, begin, end = "../docs/METRICS.md", "<!-- table -->\n", "<!-- end of table -->\n"
	var table strings.Builder
	table.WriteString("| metric | kind | labels | what |\n|---|---|---|---|\n")
	for _, m := range metricTable() {
		fmt.Fprintf(&table, "| `%s` | %s | %s | %s |\n", m.name, m.kind, strings.Join(m.labels, ", "), m.help)
	}
	doctable.Check(t, path, begin, end, table.String(), *updateDocs, "go test ./dmutex -run TestMetricsDocument -update-metrics")
}

// The dashboard is valid JSON and asks for no metric that does not exist.
func TestDashboardNamesMetricsThatExist(t *testing.T) {
	text, err := os.ReadFile("../docs/grafana-dashboard.json")
	if err != nil {
		t.Fatal(err)
	}
	var dashboard struct {
		Panels []struct {
			Title   string
			Targets []struct{ Expr string }
		}
	}
	if err := json.Unmarshal(text, &dashboard); err != nil || len(dashboard.Panels) == 0 {
		t.Fatalf("%d panels, %v", len(dashboard.Panels), err)
	}
	var known []string
	for _, m := range metricTable() {
		known = append(known, m.name)
		if m.kind == "histogram" {
			known = append(known, m.name+"_bucket", m.name+"_sum", m.name+"_count")
		}
	}
	for _, p := range dashboard.Panels {
		if len(p.Targets) == 0 {
			t.Errorf("panel %q asks for nothing", p.Title)
		}
		for _, target := range p.Targets {
			names := regexp.MustCompile(`dmutex_\w+`).FindAllString(target.Expr, -1)
			if len(names) == 0 {
				t.Errorf("panel %q: %s names no metric", p.Title, target.Expr)
			}
			for _, name := range names {
				if !slices.Contains(known, name) {
					t.Errorf("panel %q: there is no metric %s", p.Title, name)
				}
			}
		}
	}
}

// reading is what a node's collector gives: values by name and, in braces, the values
// of the labels, ordered by the labels' names.
type reading map[string]float64

func readMetrics(t *testing.T, n *Node) reading {
	t.Helper()
	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(n.Collector())
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	got := make(reading)
	for _, f := range families {
		for _, m := range f.GetMetric() {
			name := f.GetName()
			if labels := m.GetLabel(); len(labels) > 0 {
				var values []string
				for _, l := range labels {
					values = append(values, l.GetValue())
				}
				name += "{" + strings.Join(values, ",") + "}"
			}
			switch {
			case m.GetHistogram() != nil:
				got[name+"_count"] = float64(m.GetHistogram().GetSampleCount())
				got[name+"_sum"] = m.GetHistogram().GetSampleSum()
			case m.GetCounter() != nil:
				got[name] = m.GetCounter().GetValue()
			default:
				got[name] = m.GetGauge().GetValue()
			}
		}
	}
	return got
}

// want compares; a value of -1 is one that must not be there.
func (r reading) want(t *testing.T, want map[string]float64) {
	t.Helper()
	for name, value := range want {
		got, ok := r[name]
		if !ok {
			got = -1
		}
		if got != value {
			t.Errorf("%s is %v, want %v", name, got, value)
		}
	}
}

// As docs/METRICS.md has it: a closed node is unregistered by any collector of it, and
// several nodes in one process need labels.
func TestCollectorsInOneRegistry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 2).startAll()
		defer w.close()
		plain, labeled := prometheus.NewPedanticRegistry(), prometheus.NewPedanticRegistry()
		plain.MustRegister(w.node(1).Collector())
		if err := plain.Register(w.node(2).Collector()); err == nil {
			t.Error("two nodes without labels were registered")
		}
		if !plain.Unregister(w.node(1).Collector()) {
			t.Error("the first node was not unregistered")
		}
		if err := plain.Register(w.node(2).Collector()); err != nil {
			t.Errorf("the second node after the first: %v", err)
		}
		for _, n := range w.nodes {
			prometheus.WrapRegistererWith(prometheus.Labels{"node": n.Name()}, labeled).MustRegister(n.Collector())
		}
		if _, err := labeled.Gather(); err != nil {
			t.Error(err)
		}
	})
}
