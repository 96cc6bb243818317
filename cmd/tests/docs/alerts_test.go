package docs

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/treequorum/dmutex/cmd/internal/lab/guide"
	"github.com/treequorum/dmutex/dmutex/x/problem"
)

const (
	chart      = "cmd/dmutex/packaging/chart"
	alertsFile = chart + "/alerts.yml"
)

// guideBlock returns the fenced block of a document that has the info string.
func guideBlock(t testing.TB, file, info string) string {
	t.Helper()
	for _, b := range guide.Blocks(file, read(t, "docs/"+file)) {
		if b.Info == info {
			return b.Text
		}
	}
	t.Fatalf("%s has no block %q", file, info)
	return ""
}

func TestAlertsLinkToTheirSectionsAndHaveScenarios(t *testing.T) {
	rules := strings.Split(read(t, alertsFile), "- alert: ")[1:]
	if got := strings.Count(read(t, "docs/operating/ALERTS.md"), "\n## "); got != len(rules) {
		t.Errorf("ALERTS.md has %d sections for %d alerts", got, len(rules))
	}
	for _, rule := range rules {
		name, _, _ := strings.Cut(rule, "\n")
		link := "runbook_url: https://github.com/treequorum/dmutex/blob/main/docs/operating/ALERTS.md#" + anchor(name) + "\n"
		if !strings.Contains(rule, link) || !resolves(root+"/docs/operating/ALERTS.md", anchor(name)) {
			t.Errorf("%s does not link to its section in ALERTS.md", name)
		}
		raises := func(s alertScenario) bool { return strings.Contains(fmt.Sprint(s.want), name) }
		if !slices.ContainsFunc(alertScenarios(), raises) {
			t.Errorf("no scenario raises %s", name)
		}
	}
}

// series maps "INSTANCE METRIC{LABELS}" to its values in the notation of promtool, one for each
// minute. The last value lasts until the end of a scenario.
type series map[string]string

// healthyCluster returns the members a, b and c, and the client d. The lock billing has a holder.
func healthyCluster() series {
	s := series{}
	for _, node := range []string{"a", "b", "c", "d"} {
		for metric, value := range map[string]string{
			"up{}": "1", "dmutex_quorum_up{}": "1", "dmutex_majority_members{}": "2", "dmutex_values_writable{}": "1",
			`dmutex_member_up{member="a"}`: "1", `dmutex_member_up{member="b"}`: "1", `dmutex_member_up{member="c"}`: "1",
			`dmutex_job_ok{lock="nightly"}`: "1", `dmutex_job_last_success_timestamp_seconds{lock="nightly"}`: "-3600",
			"dmutex_state_dir_failing{}": "0", `dmutex_warnings{code="no_directories"}`: "1", `dmutex_role{role="learner"}`: "0",
			nodeExpiry: "9000000", caExpiry: "90000000", "dmutex_long_leases{}": "1",
		} {
			s[node+" "+metric] = value
		}
		if node != "d" {
			s[node+` dmutex_member_self{member="`+node+`"}`] = "1"
			s[node+" "+billingHeld] = "100"
		}
	}
	return s
}

const (
	nodeExpiry  = "dmutex_certificate_expiration_timestamp_seconds{}"
	caExpiry    = "dmutex_ca_expiration_timestamp_seconds{}"
	apiExpiry   = "dmutex_api_certificate_expiration_timestamp_seconds{}"
	billingHeld = `dmutex_lock_held_seconds{lock="billing",host="a"}`
)

// set sets a metric on nodes, whose names are single letters.
func (s series) set(nodes, metric, values string) {
	for _, node := range nodes {
		s[string(node)+" "+metric] = values
	}
}

// unscrape removes the targets of nodes.
func (s series) unscrape(nodes string) {
	maps.DeleteFunc(s, func(key, _ string) bool { return strings.Contains(nodes, key[:1]) })
}

// failScrapes makes the scrapes of nodes fail in the minutes for which up is 0.
func (s series) failScrapes(nodes, up string) {
	for key, values := range s {
		if !strings.Contains(nodes, key[:1]) {
			continue
		}
		samples := expand(values)
		for minute, state := range expand(up) {
			if state == "0" {
				samples[minute] = "stale"
			}
		}
		s[key] = strings.Join(samples, " ")
	}
	s.set(nodes, "up{}", up)
}

// kill stops members in the minutes for which up is 0.
func (s series) kill(members, up string) {
	for _, member := range members {
		s.set("abcd", `dmutex_member_up{member="`+string(member)+`"}`, up)
	}
	s.failScrapes(members, up)
}

const scenarioMinutes = 13

func expand(values string) []string {
	samples := strings.Fields(values)
	for len(samples) < scenarioMinutes {
		samples = append(samples, samples[len(samples)-1])
	}
	return samples
}

// alertScenario changes a healthy cluster.
type alertScenario struct {
	name   string
	change func(s series)
	// want has all alerts that fire in some minutes, each with the labels that are not those of its
	// cluster. If it is nil, no alert may fire in any minute.
	want map[int][]string
}

const (
	outage    = "1 0 0 0 0 0 1" // It lasts from minute 1 to minute 5.
	cDown     = `DmutexMemberDown member="c"`
	bDown     = `DmutexMemberDown member="b"`
	noSpare   = "DmutexNoSpareMember"
	noHolder  = `DmutexLockHasNoHolder lock="billing"`
	jobFailed = `DmutexJobFailed lock="nightly"`
)

// during expects the alerts at the end of an outage, and none before or after it.
func during(alerts ...string) map[int][]string { return map[int][]string{1: nil, 5: alerts, 6: nil} }

// finally expects the alerts at the end of a scenario.
func finally(alerts ...string) map[int][]string { return map[int][]string{1: nil, 12: alerts} }

func alertScenarios() []alertScenario {
	return slices.Concat(memberScenarios(), scrapeScenarios(), workScenarios(), hostScenarios())
}

func memberScenarios() []alertScenario {
	return []alertScenario{
		{"healthy", func(series) {}, nil},
		{"rolling restart", func(s series) {
			s.kill("a", "1 0 0 1")
			s.kill("b", "1 1 1 0 0 1")
			s.kill("c", "1 1 1 1 1 0 0 1")
		}, nil},
		{"startup wait of all members", func(s series) {
			const once = "1 0 1"
			s.set("abcd", "dmutex_quorum_up{}", once)
			s.set("abcd", "dmutex_values_writable{}", once)
			s.set("abc", billingHeld, "100 stale 10")
			for _, member := range []string{"a", "b", "c"} {
				s.set("abcd", `dmutex_member_up{member="`+member+`"}`, once)
			}
		}, nil},
		{"restart that a resting client sees late", func(s series) {
			s.kill("c", "1 0 0 1")
			s.set("d", `dmutex_member_up{member="c"}`, "1 1 0 0 0 1")
			s.unscrape("b")
		}, nil},
		{"dead member", func(s series) { s.kill("c", outage) }, during(cDown, noSpare)},
		{"dead member that is no target", func(s series) { s.kill("c", outage); s.unscrape("bcd") }, during(cDown, noSpare)},
		{"partitioned member", func(s series) {
			s.set("abd", `dmutex_member_up{member="c"}`, outage)
			for _, metric := range []string{`dmutex_member_up{member="a"}`, `dmutex_member_up{member="b"}`, "dmutex_quorum_up{}", "dmutex_values_writable{}"} {
				s.set("c", metric, outage)
			}
			s.unscrape("bd")
		}, during(cDown, noSpare)},
		{"unreachable member", func(s series) { s.set("abd", `dmutex_member_up{member="c"}`, outage) }, during(cDown, noSpare)},
		{"one broken link", func(s series) { s.set("d", `dmutex_member_up{member="c"}`, outage) }, nil},
		{"five members lose one and then two", func(s series) {
			s.set("abcd", `dmutex_member_up{member="e"}`, "1")
			s.set("abcd", `dmutex_member_up{member="f"}`, "1")
			s.kill("c", "1 0")
			s.kill("b", "1 1 1 1 1 0")
		}, map[int][]string{6: {cDown}, 7: {bDown, cDown, noSpare}}},
		{"dead majority", func(s series) {
			s.set("ad", "dmutex_quorum_up{}", outage)
			s.set("ad", "dmutex_values_writable{}", outage)
			s.kill("bc", outage)
		}, during(bDown, cDown, "DmutexNoQuorum")},
		{"all members are dead, as a client sees", func(s series) {
			s.set("d", "dmutex_quorum_up{}", outage)
			s.kill("abc", outage)
		}, during(`DmutexMemberDown member="a"`, bDown, cDown, "DmutexNoQuorum")},
		{"isolated client", func(s series) { s.set("d", "dmutex_quorum_up{}", outage) }, during(`DmutexNodeIsolated instance="d"`)},
		{"dead client", func(s series) { s.failScrapes("d", outage) }, during(`DmutexTargetDown instance="d"`)},
		{"learner", func(s series) {
			s.set("d", `dmutex_role{role="learner"}`, "1")
			s.set("d", "dmutex_quorum_up{}", "0")
		}, finally(`DmutexMemberNotJoining instance="d",role="learner"`)},
	}
}

// In scrapeScenarios, Prometheus sees only a part of the cluster, and must claim no more than it
// sees.
func scrapeScenarios() []alertScenario {
	const blind = "DmutexNoMemberScraped"
	target := func(node string) string { return `DmutexTargetDown instance="` + node + `"` }
	return []alertScenario{
		{"firewall before one member", func(s series) { s.failScrapes("c", outage) }, during(target("c"))},
		{"firewall before a majority", func(s series) { s.failScrapes("bc", outage) }, during(target("b"), target("c"))},
		{"firewall before all members", func(s series) { s.failScrapes("abc", outage) }, during(target("a"), target("b"), target("c"))},
		{"firewall before all nodes", func(s series) { s.failScrapes("abcd", outage) }, during(blind)},
		{"firewall from the start", func(s series) { s.failScrapes("abcd", "0") }, map[int][]string{0: nil, 12: {blind}}},
		{"the only target is dead", func(s series) { s.kill("c", outage); s.unscrape("abd") }, during(blind)},
		{"only a partitioned member can be scraped", func(s series) {
			for _, metric := range []string{`dmutex_member_up{member="a"}`, `dmutex_member_up{member="b"}`, "dmutex_quorum_up{}"} {
				s.set("c", metric, outage)
			}
			s.failScrapes("abd", outage)
		}, during(`DmutexMemberDown member="a"`, bDown, "DmutexNoQuorum", target("d"))},
		{"no targets", func(s series) { s.unscrape("abcd") }, finally("DmutexNoTargets")},
	}
}

func workScenarios() []alertScenario {
	const jobOK, absent = `dmutex_job_ok{lock="nightly"}`, "100 stale stale stale stale stale 100"
	const pauseStart = `dmutex_job_pause_start_timestamp_seconds{lock="nightly"}`
	return []alertScenario{
		{"full store", func(s series) { s.set("abcd", "dmutex_values_writable{}", outage) }, during("DmutexValuesNotWritable")},
		{"failed job", func(s series) { s.set("abcd", jobOK, outage) }, during(jobFailed)},
		{"pause for a day", func(s series) { s.set("abcd", pauseStart, "-86100") }, map[int][]string{5: nil, 12: {`DmutexJobPaused lock="nightly"`}}},
		{"long pause with an end", func(s series) {
			s.set("abcd", pauseStart, "-100000")
			s.set("abcd", `dmutex_job_pause_end_timestamp_seconds{lock="nightly"}`, "100000")
		}, nil},
		{"drained agent", func(s series) { s.set("a", `dmutex_warnings{code="drained"}`, "1") }, nil},
		{"job that keeps failing", func(s series) {
			s.set("abcd", jobOK, "1 0 1 0 1 0 1")
			s.set("abcd", `dmutex_job_info{lock="nightly",state="running"}`, "stale stale 1 stale 1 stale 1")
			s.set("abcd", `dmutex_job_last_success_timestamp_seconds{lock="nightly"}`, "-3600 -3600 -3600 -3600 -3600 -3600 350")
		}, map[int][]string{2: nil, 4: {jobFailed}, 5: {jobFailed}, 6: nil, 12: nil}},
		{"outdated job on an isolated node", func(s series) {
			s.set("d", "dmutex_quorum_up{}", outage)
			s.set("d", jobOK, outage)
		}, during(`DmutexNodeIsolated instance="d"`)},
		{"no leader", func(s series) { s.set("abc", billingHeld, absent) }, during(noHolder)},
		{"one member misses the leader", func(s series) { s.set("c", billingHeld, absent) }, nil},
		{"failover", func(s series) {
			s.set("abc", billingHeld, "100 stale")
			s.set("abc", `dmutex_lock_held_seconds{lock="billing",host="b"}`, "stale stale 50")
		}, nil},
		{"too many leases", func(s series) {
			s.set("abc", billingHeld, "stale")
			s.set("abc", "dmutex_long_leases{}", "1001")
		}, finally(`DmutexLockHolderUnknown lock="billing"`)},
		{"only a client is scraped", func(s series) { s.unscrape("abc") }, finally(`DmutexLockHolderUnknown lock="billing"`)},
		{"lost lease", func(s series) {
			s.set("a", `dmutex_losses_total{reason="expired"}`, "0 0 1")
			s.set("a", `dmutex_losses_total{reason="forced"}`, "0 0 1")
		}, map[int][]string{1: nil, 3: {`DmutexLeaseLost instance="a",reason="expired"`}, 8: nil}},
	}
}

func hostScenarios() []alertScenario {
	const soon = "86400"
	return []alertScenario{
		{"old certificate", func(s series) {
			s.set("a", nodeExpiry, soon)
			s.set("a", apiExpiry, soon)
		}, finally(`DmutexCertificateExpiresSoon instance="a"`)},
		{"old CA", func(s series) {
			s.set("abcd", nodeExpiry, soon)
			s.set("abcd", caExpiry, soon)
		}, finally("DmutexCAExpiresSoon")},
		{"old certificate of the API", func(s series) {
			s.set("a", apiExpiry, soon)
			s.set("b", apiExpiry, "8000000")
			delete(s, "a "+nodeExpiry)
		}, finally(`DmutexAPICertificateExpiresSoon instance="a"`)},
		{"full disk", func(s series) {
			s.set("a", "dmutex_state_dir_failing{}", "1")
			s.set("abcd", `dmutex_warnings{code="disk_failing"}`, "1")
		}, finally(`DmutexStateDirectoryFailing instance="a"`)},
		{"overload", func(s series) { s.set("abc", `dmutex_warnings{code="overloaded"}`, "1") }, finally("DmutexOverloaded")},
		{"burst", func(s series) { s.set("abc", `dmutex_warnings{code="overloaded"}`, "0 1 1 1 0") }, nil},
		{"wrong clock", func(s series) { s.set("abcd", `dmutex_warnings{code="clock_wrong"}`, "1") }, finally(`DmutexStatusWarning code="clock_wrong"`)},
	}
}

// input returns the series for promtool, with the labels of a cluster.
func (s series) input(cluster string) (all []map[string]string) {
	for key, values := range s {
		node, metric, _ := strings.Cut(key, " ")
		metric = strings.Replace(metric, "{", fmt.Sprintf("{instance=%q,%s,", node, cluster), 1)
		all = append(all, map[string]string{"series": metric, "values": strings.Join(expand(values), " ")})
	}
	return all
}

// checks returns the scenario's expectations for promtool.
func (s alertScenario) checks(cluster string) (all []map[string]any) {
	const firing = `ALERTS{alertstate="firing"}`
	if s.want == nil {
		return []map[string]any{{"expr": "max_over_time(" + firing + "[1h])", "eval_time": fmt.Sprint(scenarioMinutes-1, "m")}}
	}
	for minute, alerts := range s.want {
		samples := []map[string]any{}
		for _, alert := range alerts {
			name, labels, _ := strings.Cut(alert, " ")
			labels = cluster + "," + labels
			if name == "DmutexNoTargets" {
				labels = ""
			}
			samples = append(samples, map[string]any{"labels": fmt.Sprintf("{alertname=%q,%s}", name, labels), "value": 1})
		}
		ignored := "alertstate, severity"
		if slices.Contains(alerts, "DmutexNoTargets") {
			ignored += ", namespace"
		}
		all = append(all, map[string]any{
			"expr": "count without (" + ignored + ") (" + firing + ")", "eval_time": fmt.Sprint(minute, "m"), "exp_samples": samples,
		})
	}
	return all
}

// playScenarios lets promtool evaluate rule files. The function others returns the series of the
// other clusters in the same Prometheus.
func playScenarios(t *testing.T, others func(changed series) []map[string]string, rules ...string) {
	t.Helper()
	const cluster = `job="dmutex",namespace="default"`
	dir := t.TempDir()
	var files []string
	for i, text := range rules {
		files = append(files, writeFile(t, dir, fmt.Sprint(i, ".yml"), text))
	}
	var tests []map[string]any
	for _, scenario := range alertScenarios() {
		s := healthyCluster()
		scenario.change(s)
		tests = append(tests, map[string]any{
			"name": scenario.name, "interval": "1m", "input_series": append(s.input(cluster), others(s)...), "promql_expr_test": scenario.checks(cluster),
		})
	}
	text, err := json.Marshal(map[string]any{
		"rule_files": files, "evaluation_interval": "1m", "group_eval_order": []string{"dmutex-locks", "dmutex"}, "tests": tests,
	})
	if err != nil {
		t.Fatal(err)
	}
	output(t, "promtool", "test", "rules", writeFile(t, dir, "tests.yml", string(text)))
}

func writeFile(t *testing.T, dir, name, text string) (path string) {
	t.Helper()
	path = filepath.Join(dir, name)
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// output runs a program, and skips the test if the program is missing.
func output(t *testing.T, program string, args ...string) string {
	t.Helper()
	if _, err := exec.LookPath(program); err != nil {
		t.Skipf("this test needs the program %s", program)
	}
	text, err := exec.CommandContext(t.Context(), program, args...).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", program, err, text)
	}
	return string(text)
}

// Healthy clusters with the same names differ in one label each, and must not hide any condition.
func TestAlerts(t *testing.T) {
	t.Parallel()
	playScenarios(t, func(changed series) (all []map[string]string) {
		for _, cluster := range []string{
			`job="dmutex-2",namespace="default"`, `job="dmutex",namespace="other"`, `job="dmutex",namespace="default",cluster="other"`,
		} {
			if len(changed) > 0 {
				all = append(all, healthyCluster().input(cluster)...)
			}
		}
		return append(all, series{"a up{}": "0"}.input(`job="node"`)...)
	}, read(t, alertsFile), guideBlock(t, "operating/METRICS.md", "yaml locks.yml"))
}

// Another release has the same problems, and must be left to its own rules.
func TestAlertsOfTheChart(t *testing.T) {
	t.Parallel()
	values := writeFile(t, t.TempDir(), "values.yaml", guideBlock(t, "operating/KUBERNETES-OPERATING.md", "yaml values.yaml"))
	manifest := output(t, "helm", "template", "dmutex", filepath.Join(root, chart), "--namespace", "default", "--values", values,
		"--set", ownSecrets+",initBefore=2030-01-31", "--show-only", "templates/prometheusrule.yaml")
	_, rules, _ := strings.Cut(manifest, "\nspec:\n")
	playScenarios(t, func(changed series) []map[string]string {
		return slices.Concat(changed.input(`job="dmutex",namespace="other"`), healthyCluster().input(`job="dmutex-2",namespace="default"`))
	}, rules)
}

func TestRulesNameRealProblems(t *testing.T) {
	lists := regexp.MustCompile(`code[!=]~"(.*?)"`).FindAllStringSubmatch(read(t, "cmd/dmutex/packaging/chart/alerts.yml"), -1)
	if len(lists) == 0 {
		t.Error("the rules name no code")
	}
	for _, list := range lists {
		for code := range strings.SplitSeq(list[1], "|") {
			if problem.KindOf(code).Code == "" {
				t.Errorf("the catalog has no problem %s", code)
			}
		}
	}
}
