//go:build acceptance && linux

package acceptance

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
	"github.com/treequorum/dmutex/transport/lab/testca"
)

const (
	// prometheusHost has no agent.
	prometheusHost = "h8"
	// alertMinute replaces each minute for which the condition of an alert must last.
	alertMinute = 3 * time.Second
	leaseLost   = "DmutexLeaseLost h1"
)

// monitoring scrapes the agents of a cluster, as docs/operating/METRICS.md describes.
type monitoring struct {
	cluster *cluster

	prometheus *fleet.Process
	client     *fleet.Process // The agent on clientHost. Its API uses TLS.
	ignored    string         // An alert that may fire at any time.
}

// enableMonitoring opens the monitoring port of each member.
func enableMonitoring(c *cluster) *monitoring {
	c.t.Helper()
	m := &monitoring{cluster: c}
	for _, host := range hosts(3) {
		m.configureMonitoring(host, hosts(3), "")
		m.hangUp(host)
	}
	return m
}

func (m *monitoring) write(name, text string) {
	m.cluster.must(os.WriteFile(m.cluster.path(name), []byte(text), 0o600))
}

func (m *monitoring) configureMonitoring(host string, peers []string, more string) {
	m.write(host+".toml", fmt.Sprintf("peers = %q\n", strings.Join(peers, ","))+guideBlocks(m.cluster.t, "operating/METRICS.md", "toml")+more)
}

func (m *monitoring) agent(host string) *fleet.Process {
	if host == clientHost {
		return m.client
	}
	agent, err := m.cluster.Agent(host)
	m.cluster.must(err)
	return agent
}

func (m *monitoring) hangUp(hosts ...string) {
	for _, host := range hosts {
		m.cluster.must(m.agent(host).Signal(syscall.SIGHUP))
	}
}

func (m *monitoring) lead(host string) *program {
	return m.cluster.lock(host, "billing", "--", "sleep", "infinity")
}

// startPrometheus starts Prometheus with the shipped alerts and without targets.
func (m *monitoring) startPrometheus() {
	rules, err := os.ReadFile("../../dmutex/packaging/chart/alerts.yml")
	m.cluster.must(err)
	rules = bytes.Replace(rules, []byte(") > 86400"), []byte(") > 10"), 1) // The age of a pause.
	m.write("alerts.yml", regexp.MustCompile(`for: \d+m`).ReplaceAllStringFunc(string(rules), func(wait string) string {
		minutes, _ := strconv.Atoi(strings.Trim(wait, "for: m"))
		return fmt.Sprintf("for: %.0fs", (time.Duration(minutes) * alertMinute).Seconds())
	}))
	m.write("locks.yml", guideBlocks(m.cluster.t, "operating/METRICS.md", "yaml locks.yml"))
	m.scrape()
	m.cluster.options.programs = map[string][]string{prometheusHost: {"prometheus"}}
	m.prometheus = m.cluster.daemon("Prometheus", m.cluster.On(prometheusHost, "--config.file", m.cluster.path("prometheus.yml"), "--storage.tsdb.path", m.cluster.path("data")))
}

// scrape gives Prometheus the configuration of the guide, with these targets.
func (m *monitoring) scrape(targets ...string) {
	const listed = "h1.example.net:7990, h2.example.net:7990, h3.example.net:7990"
	var addrs []string
	for _, host := range targets {
		addrs = append(addrs, host+":7990")
	}
	config := strings.NewReplacer(listed, strings.Join(addrs, ", "), "15s", "1s").Replace(guideBlocks(m.cluster.t, "operating/METRICS.md", "yaml prometheus.yml"))
	m.write("prometheus.yml", "global: {evaluation_interval: 1s}\n"+config)
	if m.prometheus != nil {
		m.cluster.must(m.prometheus.Signal(syscall.SIGHUP))
	}
}

// alerts evaluates a query for alerts. It returns the name of each, and the member, lock or host.
func (m *monitoring) alerts(query string) ([]string, error) {
	response, err := m.cluster.HTTP(prometheusHost).Get("http://127.0.0.1:9090/api/v1/query?query=" + url.QueryEscape(query))
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	var body struct {
		Error string
		Data  struct {
			Result []struct{ Metric map[string]string }
		}
	}
	if err := json.NewDecoder(response.Body).Decode(&body); err != nil || body.Error != "" {
		return nil, fmt.Errorf("%s: %v %s", query, err, body.Error) //nolint:errorlint // The error may be nil.
	}
	var names []string
	for _, result := range body.Data.Result {
		l := result.Metric
		names = append(names, strings.TrimSpace(l["alertname"]+" "+l["member"]+l["lock"]+strings.TrimSuffix(l["instance"], ":7990")))
	}
	slices.Sort(names)
	return slices.DeleteFunc(names, func(name string) bool { return name == m.ignored }), nil
}

// awaitAlerts waits until exactly these alerts fire, and no other is pending.
func (m *monitoring) awaitAlerts(cause string, want ...string) {
	m.cluster.t.Helper()
	slices.Sort(want)
	for began := time.Now(); ; time.Sleep(time.Second / 4) {
		firing, _ := m.alerts(`ALERTS{alertstate="firing"}`)
		active, err := m.alerts("ALERTS")
		if err == nil && slices.Equal(firing, want) && slices.Equal(active, want) {
			m.cluster.t.Logf("ok   %s: %q after %.0f s", cause, want, time.Since(began).Seconds())
			return
		}
		if time.Since(began) > patience {
			m.cluster.t.Fatalf("FAIL %s: %q fire and %q are active, want %q (error: %v)", cause, firing, active, want, err)
		}
	}
}

// TestAlerts causes the condition of each shipped alert, and removes it again.
func TestAlerts(t *testing.T) {
	needsHosts(t)
	if _, err := exec.LookPath("prometheus"); err != nil {
		t.Skip("the alerts are not tested: install the program prometheus")
	}
	check(t, func(t testing.TB) {
		m := enableMonitoring(startConfiguredHosts(t, hostOptions{members: hosts(3), ttl: ttl, ca: testca.New(t), sockets: true}))
		m.startClient()
		m.startPrometheus()
		m.awaitAlerts("no targets", "DmutexNoTargets")
		m.scrape("h1", "h2", "h3", clientHost)
		m.awaitAlerts("no leader", "DmutexLockHasNoHolder billing")
		lost := time.Now()
		m.breakMembers()
		m.restartAll()
		m.breakStorage()
		m.overload()
		m.breakCertificates()
		m.breakOtherNodes()
		m.checkDashboard()
		time.Sleep(time.Until(lost.Add(5 * time.Minute))) // This time is part of the expression.
		m.ignored = ""
		m.awaitAlerts("five minutes after the lost lease")
		m.expectAllAlertsFired()
	})
}

func (m *monitoring) startClient() {
	names, err := os.ReadFile(m.cluster.hostsFile)
	m.cluster.must(err)
	m.cluster.must(os.WriteFile(m.cluster.hostsFile, fmt.Appendln(names, ipOf(m.cluster.address(clientHost)), clientHost), 0o600))
	m.cluster.options.ca.Write(m.cluster.path("api"), m.cluster.options.ca.Server("localhost"))
	m.configureMonitoring(clientHost, hosts(3),
		fmt.Sprintf("api-cert-file = %q\napi-key-file = %q\n", m.cluster.path("api/tls.crt"), m.cluster.path("api/tls.key")))
	m.client = m.cluster.daemon("the client", m.cluster.AgentCommand(clientHost))
}

// breakMembers kills one member and then another. Afterward, a leader runs on h2.
func (m *monitoring) breakMembers() {
	m.lead("h1")
	m.awaitAlerts("a leader")
	m.cluster.kill("h3")
	m.awaitAlerts("one dead member", "DmutexMemberDown h3", "DmutexNoSpareMember")
	m.cluster.kill("h2")
	m.awaitAlerts("two dead members", "DmutexMemberDown h2", "DmutexMemberDown h3", "DmutexNoQuorum", "DmutexLockHasNoHolder billing", leaseLost)
	m.ignored = leaseLost
	m.cluster.launch("h2")
	m.cluster.launch("h3")
	m.lead("h2")
	m.awaitAlerts("all members are back")
}

func (m *monitoring) restartAll() {
	began := time.Now()
	for _, host := range hosts(3) {
		m.cluster.dmutex(host, "members", "--ok-to-stop", "--wait", "1m").want(0)
		m.cluster.stop(host)
		time.Sleep(time.Second) // Prometheus sees the dead target.
		m.cluster.launch(host)
		m.cluster.awaitReadyz(host)
	}
	time.Sleep(3 * alertMinute)
	fired, err := m.alerts(fmt.Sprintf(`max_over_time(ALERTS{alertstate="firing"}[%dms])`, time.Since(began).Milliseconds()))
	expect(stall.Timing(m.cluster.t), err == nil && len(fired) == 0, "a rolling restart has raised %q (error: %v)", fired, err)
}

func (m *monitoring) breakStorage() {
	limitFiles := func(size uint64) {
		for _, host := range []string{"h1", "h3"} {
			m.cluster.must(unix.Prlimit(m.agent(host).PID(), unix.RLIMIT_FSIZE, &unix.Rlimit{Cur: size, Max: unix.RLIM_INFINITY}, nil))
		}
	}
	limitFiles(0)
	m.awaitAlerts("two members cannot write", "DmutexValuesNotWritable", "DmutexStateDirectoryFailing h1", "DmutexStateDirectoryFailing h3")
	limitFiles(unix.RLIM_INFINITY)
	m.awaitAlerts("they can write again")

	m.cluster.lock("h1", "failing", "--once", "ever", "--", "false").want(1)
	m.cluster.lock("h1", "missing", "--once", "5s", "--", "true").want(0)
	m.cluster.lock("h1", "unstarted", "--once", "ever", "--", "/missing/program").want(127)
	m.cluster.sh("mv h3 moved")
	m.awaitAlerts("a failed job, a miss, a missing run and a moved directory", "DmutexJobFailed failing", "DmutexJobFailed unstarted", "DmutexJobFailed missing", "DmutexStatusWarning")
	m.cluster.lock("h3", "failing", "--once", "ever", "--", "true").want(0)
	m.cluster.dmutex("h3", "jobs", "--forget", "missing").want(0)
	m.cluster.dmutex("h3", "jobs", "--pause", "unstarted").want(0)
	m.cluster.sh("mv moved h3")
	m.awaitAlerts("a success, a forgotten job, a pause and the directory in its place", "DmutexJobPaused unstarted")
	m.cluster.dmutex("h3", "jobs", "--pause", "unstarted", "--for", "1h").want(0)
	m.awaitAlerts("the pause has an end")
}

// overload gives h3 more waiting callers than it has file descriptors.
func (m *monitoring) overload() {
	const files = 256
	var usual unix.Rlimit
	pid := m.agent("h3").PID()
	m.cluster.must(unix.Prlimit(pid, unix.RLIMIT_NOFILE, nil, &usual))
	m.cluster.must(unix.Prlimit(pid, unix.RLIMIT_NOFILE, &unix.Rlimit{Cur: files, Max: usual.Max}, nil))
	ctx, cancel := context.WithCancel(m.cluster.t.Context())
	defer cancel()
	var callers sync.WaitGroup
	for range files {
		callers.Go(func() {
			for ctx.Err() == nil {
				_, _ = m.cluster.Fleet.Acquire(ctx, "h3", "billing") // The leader keeps this lock.
				time.Sleep(time.Second)
			}
		})
	}
	m.awaitAlerts("too many callers", "DmutexOverloaded")
	cancel()
	callers.Wait()
	m.cluster.must(unix.Prlimit(pid, unix.RLIMIT_NOFILE, &usual, nil))
	m.awaitAlerts("the callers have left")
}

func (m *monitoring) breakCertificates() {
	m.renewCertificates(5*day, 20*day)
	m.awaitAlerts("old certificates", "DmutexCertificateExpiresSoon h1", "DmutexCAExpiresSoon", "DmutexAPICertificateExpiresSoon "+clientHost)
	m.renewCertificates(100*day, 1000*day)
	m.awaitAlerts("new certificates")
}

// renewCertificates sets the lifetime of the certificates of h1 and of the API, and that of the CA.
func (m *monitoring) renewCertificates(life, caLife time.Duration) {
	m.cluster.options.ca = m.cluster.options.ca.Reissue(testca.ValidFor(caLife))
	m.cluster.options.ca.Write(m.cluster.path("keys", "h1"), m.cluster.options.ca.Member("dmutex", "h1", testca.ValidFor(life)))
	m.cluster.options.ca.Write(m.cluster.path("api"), m.cluster.options.ca.Server("localhost", testca.ValidFor(life)))
	for _, host := range append(hosts(3), clientHost) {
		m.write("keys/"+host+"/ca.crt", string(m.cluster.options.ca.PEM))
		m.hangUp(host)
	}
}

func (m *monitoring) breakOtherNodes() {
	m.cluster.partition([]string{clientHost}, hosts(3))
	m.cluster.reload(hosts(3), "h3") // This configuration has no monitoring port.
	m.configureMonitoring("h4", hosts(4), "")
	m.cluster.launch("h4")
	m.scrape("h1", "h2", "h3", "h4", clientHost)
	m.awaitAlerts("a partitioned client, a closed port and an unlisted member",
		"DmutexNodeIsolated "+clientHost, "DmutexTargetDown h3", "DmutexMemberNotJoining h4")
	m.cluster.partition(nil, nil)
	m.configureMonitoring("h3", hosts(3), "")
	m.hangUp("h3")
	m.cluster.retire("h4")
	m.scrape("h4")
	m.awaitAlerts("the only target is switched off", "DmutexNoMemberScraped")
	m.scrape(clientHost)
	m.awaitAlerts("only a client is scraped", "DmutexLockHolderUnknown billing")
	m.scrape("h1", "h2", "h3", clientHost)
	m.awaitAlerts("all are scraped again")
}

// checkDashboard checks that each query of the dashboard has a result.
func (m *monitoring) checkDashboard() {
	text, err := os.ReadFile("../../../docs/operating/grafana-dashboard.json")
	m.cluster.must(err)
	var dashboard struct {
		Panels []struct{ Targets []struct{ Expr string } }
	}
	m.cluster.must(json.Unmarshal(text, &dashboard))
	variables := strings.NewReplacer("$job", "dmutex", "$namespace", ".*", "$cluster", ".*", "$__rate_interval", "1m")
	for _, panel := range dashboard.Panels {
		for _, target := range panel.Targets {
			if found, err := m.alerts(variables.Replace(target.Expr)); len(found) == 0 {
				m.cluster.t.Errorf("FAIL the dashboard's query %s has no result (error: %v)", target.Expr, err)
			}
		}
	}
}

func (m *monitoring) expectAllAlertsFired() {
	fired, err := m.alerts(`count by (alertname) (max_over_time(ALERTS{alertstate="firing"}[1h]))`)
	m.cluster.must(err)
	rules, err := os.ReadFile(m.cluster.path("alerts.yml"))
	m.cluster.must(err)
	all := strings.Count(string(rules), "- alert:")
	expect(m.cluster.t, len(fired) == all, "%d of %d alerts have fired and ended", len(fired), all)
}
