package metrics

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/dmutextest"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
	"github.com/treequorum/dmutex/node"
)

const (
	ttl    = 3 * time.Second
	oneWay = 10 * time.Millisecond
)

// startCluster starts three members in virtual time, and returns a collector for each of them.
func startCluster(t *testing.T) (*dmutextest.Cluster, []prometheus.Collector) {
	t.Helper()
	c := dmutextest.NewMemory(t, dmutextest.Options{Config: func(string) dmutex.Config {
		return dmutex.Config{LeaseTTL: ttl}
	}})
	c.SetLink(dmutextest.Link{Delay: oneWay})
	var collectors []prometheus.Collector
	for _, name := range c.Names() {
		collectors = append(collectors, NewCollector(c.Node(name)))
	}
	return c, collectors
}

func lock(t *testing.T, n *dmutex.Node) *dmutex.Lease {
	t.Helper()
	lease, err := n.Mutex("x").Lock(t.Context())
	if err != nil {
		t.Error(err)
	}
	return lease
}

// One call of a semaphore counts once, however many slots it requests.
func TestEachKindIsCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, collectors := startCluster(t)
		n := c.Node("n01")
		lock(t, n)
		for range 2 {
			_, _ = n.Mutex("config", dmutex.WithShared()).Lock(t.Context())
		}
		for range 4 {
			_, _ = n.Mutex("db", dmutex.WithLimit(3), dmutex.WithMaxWait(time.Second)).Lock(t.Context())
		}
		for range n.Mutex("x").Watch(t.Context()) {
			read(t, collectors[0]).want(t, map[string]float64{
				"dmutex_acquired_leases_total{exclusive}": 1,
				"dmutex_acquired_leases_total{shared}":    2,
				"dmutex_acquired_leases_total{slot}":      3,
				"dmutex_acquisitions_total{acquired}":     6,
				"dmutex_acquisitions_total{busy}":         1,
				"dmutex_acquisitions_total{canceled}":     0,
				"dmutex_lease_seconds_count":              0,
				"dmutex_leases":                           6,
				"dmutex_watches":                          1,
			})
			break
		}
	})
}

func TestTimeoutCountsUnderItsCause(t *testing.T) {
	for name, test := range map[string]struct {
		cause    error
		isolated bool
		want     string
	}{
		"timeout behind a holder":  {context.DeadlineExceeded, false, "busy"},
		"timeout without a quorum": {context.DeadlineExceeded, true, "no_quorum"},
		"cancellation":             {context.Canceled, false, "canceled"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, collectors := startCluster(t)
				lock(t, c.Node("n01"))
				if test.isolated {
					c.Isolate("n02")
				}
				ctx, cancel := context.WithCancelCause(t.Context()) // An agent ends its waits in this way.
				time.AfterFunc(5*time.Second, func() { cancel(test.cause) })
				if _, err := c.Node("n02").Mutex("x").Lock(ctx); !errors.Is(err, test.cause) {
					t.Fatalf("got %v, want %v", err, test.cause)
				}
				read(t, collectors[1]).want(t, map[string]float64{"dmutex_acquisitions_total{" + test.want + "}": 1})
			})
		})
	}
}

func TestCallsAndLeasesAreCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, collectors := startCluster(t)
		first := lock(t, c.Node("n01"))
		if _, err := c.Node("n02").Mutex("x").TryLock(t.Context()); !errors.Is(err, dmutex.ErrBusy) {
			t.Fatalf("TryLock: %v, want ErrBusy", err)
		}
		if _, err := c.Node("n02").Mutex("x", dmutex.WithMaxWait(100*time.Millisecond)).Lock(t.Context()); err == nil {
			t.Fatal("the lock has two holders")
		}
		time.Sleep(time.Second)
		_ = first.Unlock()
		time.Sleep(time.Second)
		last := lock(t, c.Node("n01"))
		if _, err := last.Token(t.Context()); err != nil {
			t.Fatal(err)
		}
		c.Isolate("n01")
		<-last.Context().Done()

		m := read(t, collectors[0])
		m.want(t, map[string]float64{
			"dmutex_acquisitions_total{acquired}":   2,
			"dmutex_acquisitions_total{busy}":       0,
			"dmutex_acquire_seconds_count":          2,
			"dmutex_quorum_members_count":           2,
			"dmutex_quorum_members_sum":             4,
			"dmutex_handoff_seconds_count":          0,
			"dmutex_lease_seconds_count":            2,
			"dmutex_losses_total{partitioned}":      1,
			"dmutex_losses_total{expired}":          0,
			"dmutex_tokens_total":                   1,
			"dmutex_leases":                         0,
			"dmutex_waiting_callers":                0,
			"dmutex_member_up{n01}":                 1,
			"dmutex_member_up{n02}":                 0,
			"dmutex_member_self{n01}":               1,
			"dmutex_member_self{n02}":               -1,
			"dmutex_values_writable":                0,
			"dmutex_majority_members":               2,
			"dmutex_configuration_version":          1,
			"dmutex_role{voter}":                    1,
			"dmutex_role{learner}":                  0,
			"dmutex_state_dir_failing":              0,
			"dmutex_warnings{disk_failing}":         0,
			"dmutex_quorum_up":                      0,
			"dmutex_member_round_trip_seconds{n02}": 0.02,
		})
		read(t, collectors[1]).want(t, map[string]float64{
			"dmutex_acquisitions_total{acquired}": 0,
			"dmutex_acquisitions_total{busy}":     2,
			"dmutex_acquisitions_total{canceled}": 0,
			"dmutex_acquire_seconds_count":        0,
			"dmutex_queued_requests":              0,
			"dmutex_quorum_up":                    1,
		})
		if got, least := m["dmutex_lease_seconds_sum"], 1+ttl.Seconds()*0.8; got < least || got > least+2 {
			t.Errorf("the leases lasted %v s in total, want %v s to %v s", got, least, least+2)
		}
	})
}

func TestWaitersHandoffsAndMessagesAreCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, collectors := startCluster(t)
		sum := func(name string) (total float64) {
			for _, collector := range collectors {
				total += read(t, collector)[name]
			}
			return total
		}
		held, next := lock(t, c.Node("n01")), make(chan *dmutex.Lease)
		go func() { next <- lock(t, c.Node("n02")) }()
		time.Sleep(time.Second)
		read(t, collectors[0]).want(t, map[string]float64{"dmutex_leases": 1, "dmutex_waiting_callers": 0, "dmutex_requests": 1, "dmutex_member_votes{tree}": 3})
		read(t, collectors[1]).want(t, map[string]float64{"dmutex_leases": 0, "dmutex_waiting_callers": 1, "dmutex_requests": 1})
		if sum("dmutex_queued_requests") == 0 {
			t.Error("a node waits, but no member has a queued request")
		}
		_ = held.Unlock()
		_ = (<-next).Unlock()
		if count, seconds := sum("dmutex_handoff_seconds_count"), sum("dmutex_handoff_seconds_sum"); count != 1 || seconds > 2*oneWay.Seconds() {
			t.Errorf("%v handoffs took %v s, want one of at most two one-way delays", count, seconds)
		}
		time.Sleep(time.Second)
		for _, kind := range []string{"Request", "Grant", "Release"} {
			if sent, received := sum("dmutex_messages_total{sent,"+kind+"}"), sum("dmutex_messages_total{received,"+kind+"}"); sent == 0 || sent != received {
				t.Errorf("%s: %v sent and %v received, want the same positive number", kind, sent, received)
			}
		}
	})
}

// busySource is a source for which every metric has a value.
type busySource struct{ proxy.Meter }

func (busySource) Snapshot() (proxy.Snapshot, bool) {
	run := status.JobRun{Began: time.Now(), Ended: time.Now()}
	return proxy.Snapshot{
		Status: node.Status{Peers: []node.PeerStatus{{Name: "a"}, {Name: "b", Self: true}}, HasDirectories: true},

		CertificateExpiry: time.Now(), CAExpiry: time.Now(),
		LongLeases: []node.LongLease{{Lock: "x", Host: "h"}},
		Jobs:       []status.Job{{Name: "x", Runs: []status.JobRun{run}, LastSuccess: run, Pause: status.JobPause{Since: time.Unix(1, 0), Until: time.Unix(2, 0)}}},
	}, true
}

func TestMetricsFollowTheConventionsOfPrometheus(t *testing.T) {
	c, registry := newCollector(busySource{}), prometheus.NewPedanticRegistry()
	registry.MustRegister(c)
	if problems, err := testutil.GatherAndLint(registry); err != nil || len(problems) > 0 {
		t.Errorf("lint: %v, %v", problems, err)
	}
	gathered, err := registry.Gather()
	if err != nil || len(gathered) != len(c.families) {
		t.Errorf("gathered %d metrics (%v), want the %d documented ones", len(gathered), err, len(c.families))
	}
	for _, f := range c.families {
		if f.kind == "histogram" && !strings.HasSuffix(f.name, "_seconds") && !strings.HasSuffix(f.name, "_members") {
			t.Errorf("the histogram %s has no unit", f.name)
		}
		if regexp.MustCompile(`\b[A-Z]\d+\b`).MatchString(f.help) {
			t.Errorf("the help of %s names a rule of the protocol: %q", f.name, f.help)
		}
		if !strings.HasSuffix(f.help, ".") {
			t.Errorf("the help of %s is not a sentence: %q", f.name, f.help)
		}
	}
}

func TestStoppedNodeExportsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, collectors := startCluster(t)
		c.Kill("n01")
		if m := read(t, collectors[0]); len(m) != 0 {
			t.Errorf("a stopped node exports %v", m)
		}
	})
}

func TestNodesInOneRegistryNeedLabels(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, collectors := startCluster(t)
		plain, labeled := prometheus.NewPedanticRegistry(), prometheus.NewPedanticRegistry()
		plain.MustRegister(collectors[0])
		if err := plain.Register(collectors[1]); err == nil {
			t.Error("two nodes without labels were registered")
		}
		if !plain.Unregister(collectors[0]) || plain.Register(collectors[1]) != nil {
			t.Error("the second node cannot replace the first")
		}
		for i, c := range collectors {
			prometheus.WrapRegistererWith(prometheus.Labels{"node": fmt.Sprint(i)}, labeled).MustRegister(c)
		}
		if _, err := labeled.Gather(); err != nil {
			t.Error(err)
		}
	})
}

// metricNames returns the names of all series that an agent can export about dmutex.
func metricNames() []string {
	known := []string{"dmutex_api_certificate_expiration_timestamp_seconds"}
	for _, m := range newCollector(nil).families {
		known = append(known, m.name)
		if m.kind == "histogram" {
			known = append(known, m.name+"_bucket", m.name+"_sum", m.name+"_count")
		}
	}
	return known
}

func TestAlertsNameMetricsThatExist(t *testing.T) {
	text, err := os.ReadFile("../../cmd/dmutex/packaging/chart/alerts.yml")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range regexp.MustCompile(`dmutex_\w+`).FindAllString(string(text), -1) {
		if !slices.Contains(metricNames(), name) {
			t.Errorf("there is no metric %s", name)
		}
	}
}

// The dashboard is valid JSON, and queries only metrics that exist.
func TestDashboardNamesMetricsThatExist(t *testing.T) {
	text, err := os.ReadFile("../../docs/operating/grafana-dashboard.json")
	if err != nil {
		t.Fatal(err)
	}
	var dashboard struct {
		Panels []struct {
			Type    string
			Title   string
			Targets []struct{ Expr string }
		}
	}
	if err := json.Unmarshal(text, &dashboard); err != nil || len(dashboard.Panels) == 0 {
		t.Fatalf("%d panels, %v", len(dashboard.Panels), err)
	}
	known := metricNames()
	for _, p := range dashboard.Panels {
		if len(p.Targets) == 0 && p.Type != "row" {
			t.Errorf("panel %q has no query", p.Title)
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

// reading holds the values of a collector. Each key is the name of a metric, followed in braces by
// the values of its labels in the order of their names.
type reading map[string]float64

func read(t *testing.T, c prometheus.Collector) reading {
	t.Helper()
	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(c)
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

// want compares the reading with the expected values. A value of -1 means that the metric must be
// absent.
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

func TestMetricsOfALearnerAndOfAFullDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := dmutextest.NewMemory(t, dmutextest.Options{})
		c.SetDiskFull("n01", true)
		c.Wipe("n02")
		learner, err := c.Restart("n02")
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second / 3)
		read(t, NewCollector(c.Node("n01"))).want(t, map[string]float64{"dmutex_state_dir_failing": 1, "dmutex_warnings{disk_failing}": 1})
		read(t, NewCollector(learner)).want(t, map[string]float64{"dmutex_role{voter}": 0, "dmutex_role{learner}": 1})
	})
}

func TestValuesAreWritableWhileAMajorityCanWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, collectors := startCluster(t)
		for _, step := range []struct {
			member string
			full   bool
			want   float64
		}{{"n01", true, 1}, {"n02", true, 0}, {"n01", false, 1}} {
			c.SetDiskFull(step.member, step.full)
			time.Sleep(time.Minute)
			read(t, collectors[2]).want(t, map[string]float64{"dmutex_values_writable": step.want, "dmutex_quorum_up": 1})
		}
		fixed := dmutextest.NewMemory(t, dmutextest.Options{NoStateDirs: true})
		read(t, NewCollector(fixed.Node("n01"))).want(t, map[string]float64{"dmutex_values_writable": -1})
	})
}

func TestDurationOfARunningJobGrows(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, collectors := startCluster(t)
		_, err := c.Node("n01").Mutex("job").DoOnce(t.Context(), dmutex.Schedule{Period: "daily"}, func(context.Context, *dmutex.Lease) error {
			read(t, collectors[1])
			time.Sleep(time.Minute)
			if took := read(t, collectors[1])["dmutex_job_last_duration_seconds{job}"]; took < 60 || took > 61 {
				t.Errorf("after a minute, the run has lasted for %v s", took)
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	})
}

func TestJobIsExportedOnEveryNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, collectors := startCluster(t)
		var ended time.Time
		if _, err := c.Node("n01").Mutex("job").DoOnce(t.Context(), dmutex.Schedule{Period: "2m"}, func(context.Context, *dmutex.Lease) error {
			job, _ := c.Node("n01").Mutex("job").Job(t.Context())
			time.Sleep(time.Until(job.Latest().Began.Add(5 * time.Second)))
			ended = time.Now()
			return nil
		}); err != nil {
			t.Fatal(err)
		}
		c.Kill("n01")
		const scans = "dmutex_messages_total{sent,Value}"
		var last reading
		for range 30 { // These scrapes cause three scans of the records and of the notes, each of which asks the two other members.
			began := time.Now()
			if last = read(t, collectors[1]); time.Since(began) > 0 {
				t.Fatal("a scrape has waited for the network")
			}
			time.Sleep(time.Second)
		}
		want := map[string]float64{"dmutex_job_last_success_timestamp_seconds{job}": float64(ended.Unix()), "dmutex_values": 1, scans: 12}
		maps.Copy(want, map[string]float64{
			"dmutex_job_ok{job}": 1, "dmutex_job_info{n01,job,succeeded}": 1, "dmutex_job_last_duration_seconds{job}": 5,
			"dmutex_job_last_start_timestamp_seconds{job}": float64(ended.Unix() - 5),
		})
		// The other node has not been scraped so far, and has sent only the Scans of its catch-ups.
		want[scans] += read(t, collectors[2])[scans]
		last.want(t, want)

		c.Kill("n03")
		read(t, collectors[1])
		time.Sleep(time.Minute)
		delete(want, scans)
		read(t, collectors[1]).want(t, want) // A failed scan keeps the previous list.
		time.Sleep(3 * time.Minute)
		read(t, collectors[1]).want(t, map[string]float64{"dmutex_job_ok{job}": 0, "dmutex_job_info{n01,job,overdue}": 1})
	})
}
