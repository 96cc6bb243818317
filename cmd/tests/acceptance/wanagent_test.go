//go:build acceptance && linux

package acceptance

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
	"github.com/treequorum/dmutex/dmutex"
)

// wanCleanup is how long the example's leader cleans up. No fault may end its lease sooner.
const wanCleanup = 3 * time.Second

// wanExample runs the program cmd/examples/wanagent on hosts. All processes append to one file, so
// the order of its lines is the order of the events.
type wanExample struct {
	cluster *cluster

	keys      string
	output    *os.File
	members   []string
	processes map[string]*fleet.Process
}

// term is the time for which one host leads, according to the output.
type term struct {
	host  string
	token uint64
	end   string // The line that ends the term. It is empty while the term lasts.
}

func buildWANAgent(t *testing.T) string {
	t.Helper()
	needsHosts(t)
	if _, err := os.Stat(fleet.TapDevice); err != nil {
		t.Skipf("links cannot have a delay: %v", err)
	}
	program := filepath.Join(t.TempDir(), "wanagent")
	if out, err := exec.Command("go", "build", "-C", "../../examples/wanagent", "-o", program).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return program
}

// The example runs with its default settings on three members and two clients.
func TestWANAgent(t *testing.T) {
	program := buildWANAgent(t)
	check(t, func(t testing.TB) {
		began := time.Now()
		w := installWANExample(newWANHosts(t, program, fleet.Names(5)))
		for _, host := range w.cluster.Nodes() {
			w.start(host)
		}
		w.cluster.dmutex("n1", "init").want(0)
		w.awaitTerm(1)
		poll.Until(t, patience, "the first report", func() bool { return w.reports() > 0 })

		w.endTerm("dmutex unlock", "asked to step down", func(string) { w.cluster.dmutex("n2", "unlock", "leader").want(0) })
		w.start(w.endTerm("SIGTERM", "closed", w.stop))
		w.start(w.endTerm("kill -9", "killed", w.kill))
		w.awaitMembers()
		w.endTerm("a partition", "was lost", func(host string) { w.cluster.Faults().Isolate(host) })
		w.cluster.Faults().Heal()
		w.awaitMembers()

		w.replaceMember()
		w.kill("n1") // The majority now needs the new member.
		w.start("n3")
		w.awaitLeader()
		w.endTerm("SIGTERM among the new members", "closed", func(host string) {
			w.stop(host)
			w.start(host)
		})

		days := 1 + int(time.Now().Add(time.Minute).Unix()/86400-began.Unix()/86400)
		expect(t, w.reports() <= days, "%d reports in %d days", w.reports(), days)
		expect(t, !strings.Contains(w.text(), "<nil>"), "no line shows a nil error")
	})
}

// newWANHosts returns distant hosts without agents, on which $WANAGENT is the program.
func newWANHosts(t testing.TB, program string, hosts []string) *cluster {
	return newCluster(t, fleet.Config{
		Members: hosts, Network: fleet.Hosts, Delay: 40 * time.Millisecond, Env: []string{"WANAGENT=" + program},
	})
}

// installWANExample prepares a cluster from newWANHosts, but starts no process.
func installWANExample(c *cluster) *wanExample {
	t := c.t
	w := &wanExample{cluster: c, keys: t.TempDir(), members: fleet.Names(3), processes: make(map[string]*fleet.Process)}
	w.cluster.dmutex("", "keygen", "--keys", w.keys).want(0)
	var err error
	w.output, err = os.OpenFile(filepath.Join(t.TempDir(), "output"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	w.cluster.must(err)
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("the programs wrote:\n%s", w.text())
		}
		w.output.Close()
	})
	return w
}

// start starts the program on a host, as a member or as a client, and waits for its status page.
func (w *wanExample) start(host string) {
	var peers []string
	for _, name := range w.members {
		peers = append(peers, name+"="+w.cluster.address(name))
	}
	role, state := dmutex.RoleClient, ""
	if slices.Contains(w.members, host) {
		role, state = dmutex.RoleMember, w.cluster.StateDir(host)
	}
	secret, err := os.ReadFile(filepath.Join(w.keys, string(role), "secret"))
	w.cluster.must(err)
	cmd := w.cluster.On(host)
	cmd.Args = append(cmd.Args[:len(cmd.Args)-1], "sh", "-c", `exec "$WANAGENT" 2>&1`) // It replaces dmutex.
	cmd.Env = append(cmd.Env, "NAME="+host, "PEERS="+strings.Join(peers, " "), "SECRET="+string(secret), "STATE_DIRECTORY="+state)
	cmd.Stdout = w.output
	w.processes[host] = w.cluster.daemon(host, cmd)
	poll.Until(w.cluster.t, patience, "the status page of "+host, func() bool {
		page, err := w.cluster.HTTP(host).Get("http://" + w.cluster.API(host) + "/ui")
		return err == nil && page.Body.Close() == nil && page.StatusCode == 200
	})
}

// stop sends SIGTERM, and waits until the program has exited.
func (w *wanExample) stop(host string) {
	w.cluster.must(w.processes[host].Signal(syscall.SIGTERM))
	status := w.processes[host].Status()
	expect(w.cluster.t, status == 0, "%s exits with %d after SIGTERM", host, status)
}

func (w *wanExample) kill(host string) {
	w.cluster.must(w.processes[host].Kill())
	_, err := w.output.WriteString(host + " was killed\n")
	w.cluster.must(err)
}

// replaceMember makes the client n4 a member in place of n3, with a rolling restart.
func (w *wanExample) replaceMember() {
	w.members = []string{"n1", "n2", "n4"}
	for _, host := range []string{"n4", "n1", "n2"} {
		w.stop(host)
		w.start(host)
	}
	w.awaitMembers()
	w.stop("n3")
}

// awaitMembers waits until the members are the voters, and one of them may fail.
func (w *wanExample) awaitMembers() {
	w.cluster.dmutex("n1", "members", "--wait-for", strings.Join(w.members, ","), "--wait", "110s").want(0)
	w.cluster.dmutex("n1", "members", "--ok-to-stop", "--wait", "110s").want(0)
}

// endTerm applies a fault to the leader, waits for the next one, and returns the former leader.
func (w *wanExample) endTerm(name, wantEnd string, fault func(leader string)) string {
	w.cluster.t.Helper()
	before := w.awaitLeader()
	last, began := len(before)-1, time.Now()
	fault(before[last].host)
	after := w.awaitTerm(len(before) + 1)
	old, next := after[last], after[last+1]
	took := time.Since(began)
	expect(w.cluster.t, strings.Contains(old.end, wantEnd) && took >= wanCleanup, "%s: %s follows after %.1f s, and the token rises from %d to %d: %s",
		name, next.host, took.Seconds(), old.token, next.token, old.end)
	return old.host
}

func (w *wanExample) awaitTerm(number int) (all []term) {
	w.cluster.t.Helper()
	poll.Until(w.cluster.t, patience, "the next leader", func() bool {
		all = w.terms()
		return len(all) >= number
	})
	return all
}

func (w *wanExample) awaitLeader() (all []term) {
	w.cluster.t.Helper()
	poll.Until(w.cluster.t, patience, "a leader", func() bool {
		all = w.terms()
		return all[len(all)-1].end == ""
	})
	return all
}

// terms parses the output. It ends the test if two terms overlap, or if a token does not rise.
func (w *wanExample) terms() (all []term) {
	w.cluster.t.Helper()
	events := regexp.MustCompile(`(?m)^(\S+) (?:.* INFO leading token=(\d+)|.* INFO no longer leading.*|was killed)\n`)
	last := &term{end: "the start"}
	for _, event := range events.FindAllStringSubmatch(w.text(), -1) {
		host := event[1]
		token, err := strconv.ParseUint(event[2], 10, 64)
		switch {
		case err != nil:
			if host == last.host && last.end == "" {
				last.end = strings.TrimSpace(event[0])
			}
		case last.end == "":
			w.cluster.t.Fatalf("FAIL %s leads while %s still does", host, last.host)
		case token <= last.token:
			w.cluster.t.Fatalf("FAIL the token %d of %s follows %d", token, host, last.token)
		default:
			all = append(all, term{host: host, token: token})
			last = &all[len(all)-1]
		}
	}
	return all
}

func (w *wanExample) reports() int { return strings.Count(w.text(), "writing the report") }

func (w *wanExample) text() string {
	text, err := os.ReadFile(w.output.Name())
	w.cluster.must(err)
	return string(text)
}
