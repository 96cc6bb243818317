//go:build acceptance && linux

package acceptance

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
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

	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
)

const (
	h1, h2, h3 = "h1.example.net", "h2.example.net", "h3.example.net"
	// balancer is the host of HAProxy and of its client. It has no agent.
	balancer = "lb.example.net"
	// overhead is added to the derived bounds, for messages and for processes that start and exit.
	overhead = time.Second
)

// leaderUnit is the systemd unit of docs/recipes/LEADER.md.
type leaderUnit struct {
	args []string // The arguments of dmutex, up to the command.

	restartDelay, interval, startPeriod, watchdog time.Duration
	retries                                       int

	ttl time.Duration // The lease TTL of the agents.
}

func readLeaderUnit(t testing.TB) leaderUnit {
	t.Helper()
	text := strings.ReplaceAll(guideBlocks(t, "recipes/LEADER.md", "text"), "\\\n", " ")
	find := func(pattern string) string {
		match := regexp.MustCompile(pattern).FindStringSubmatch(text)
		if match == nil {
			t.Fatalf("the unit in LEADER.md does not match %s", pattern)
		}
		return match[1]
	}
	duration := func(setting string) time.Duration {
		d, err := time.ParseDuration(find(setting + `(\S+)`))
		if err != nil {
			t.Fatal(err)
		}
		return d
	}
	find(`(Restart=always)`)
	retries, _ := strconv.Atoi(find(`--health-retries (\d+)`)) // The pattern matches only a number.
	return leaderUnit{
		retries: retries, watchdog: duration("WatchdogSec="), ttl: ttl,
		args:         strings.Fields(find(`ExecStart=dmutex (lock .*) -- `)),
		restartDelay: duration("RestartSec="), interval: duration("--health-interval "), startPeriod: duration("--health-start-period "),
	}
}

// detection is the longest time from a hang to the end of the last failed check.
func (u leaderUnit) detection() time.Duration { return time.Duration(1+u.retries) * u.interval }

// withoutChecks returns the unit without its flags for health checks.
func (u leaderUnit) withoutChecks() leaderUnit {
	u.args = strings.Fields(regexp.MustCompile(`--health-\S+ \S+`).ReplaceAllString(strings.Join(u.args, " "), ""))
	return u
}

// election runs a candidate of docs/recipes/LEADER.md beside each of three agents. The test fails
// if two of their services ever run at once.
type election struct {
	cluster *cluster

	unit       leaderUnit
	hosts      []string
	journal    journal
	candidates map[string]*candidate
	forced     bool // A lease was ended by force, which permits an overlap.
}

func needsElection(t *testing.T, programs ...string) {
	t.Helper()
	needsHosts(t)
	for _, program := range append(programs, "unshare", "flock") {
		if _, err := exec.LookPath(program); err != nil {
			t.Skipf("leader election is not tested: install the program %s", program)
		}
	}
}

// startLeaderHosts starts the agents of docs/recipes/LEADER.md on h1, h2 and h3. It also creates
// the host of the load balancer.
func startLeaderHosts(t testing.TB, unit leaderUnit) (c *cluster) {
	t.Helper()
	members := []string{h1, h2, h3}
	c = newCluster(t, fleet.Config{
		Members: []string{h1, h2, h3, balancer}, Network: fleet.Hosts, HostsFile: newHostsFile(t), NoPeers: true, TTL: unit.ttl,
		Flags: func(string) []string {
			return []string{"--insecure", "--config", c.path("agent.toml"), "--peers", strings.Join(members, ",")}
		},
		ProgramOn: func(host string) []string {
			if host == balancer {
				return []string{"haproxy"}
			}
			// Each process gets the name of its host, by which --to selects a candidate.
			return []string{"unshare", "--uts", "sh", "-c", `hostname "$0" && exec "$@"`, host, c.Command().Path}
		},
	})
	var names []byte
	for _, host := range members {
		names = fmt.Appendln(names, ipOf(c.address(host)), host)
	}
	c.must(os.WriteFile(c.hostsFile, fmt.Appendln(names, "127.0.0.1 localhost"), 0o600))
	c.must(os.WriteFile(c.path("agent.toml"), []byte(guideBlocks(t, "recipes/LEADER.md", "toml")), 0o600))
	for _, host := range members {
		c.launch(host)
	}
	c.Init(members...)
	c.awaitReady(members...)
	return c
}

// startElection starts the candidates on a cluster from startLeaderHosts. It returns when the
// service on h1 listens, and h2 and h3 wait in that order.
func startElection(c *cluster, unit leaderUnit) *election {
	c.t.Helper()
	e := &election{
		cluster: c, unit: unit, hosts: []string{h1, h2, h3},
		journal: journal(c.path("journal")), candidates: map[string]*candidate{},
	}
	e.discardNotifications()
	c.t.Cleanup(e.checkExclusion)
	e.startCandidate(h1)
	e.awaitWord("up", 0)
	for i, host := range e.hosts[1:] {
		e.startCandidate(host)
		e.awaitStandbys(i + 1)
	}
	return e
}

// discardNotifications opens the socket that systemd provides to a unit with Type=notify.
func (e *election) discardNotifications() {
	socket, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: e.cluster.path("notify")})
	e.cluster.must(err)
	e.cluster.t.Cleanup(func() { _ = socket.Close() })
	go io.Copy(io.Discard, socket)
}

func (e *election) checkExclusion() {
	overlapping := e.saidBy("overlap", 0)
	expect(e.cluster.t, len(overlapping) == 0 || e.forced, "%d of %d services started while another one lived: %v",
		len(overlapping), len(e.said("in", 0)), overlapping)
}

// candidate runs "dmutex lock" on one host, and restarts it as the unit does.
type candidate struct {
	disable context.CancelFunc // It prevents further restarts.
	done    chan struct{}      // Closed when the last process has exited.

	mu       sync.Mutex
	process  *fleet.Process // The latest process.
	statuses []int          // The exit statuses so far.
}

func (e *election) startCandidate(host string) {
	args := strings.Fields(strings.ReplaceAll(strings.Join(e.unit.args, " "), "%H", host))
	args = append(args, "--", "sh", "-c", e.journal.writerFunc(host)+"\n"+billingScript, "sh", e.cluster.dir, e.cluster.Command().Path)
	ctx, disable := context.WithCancel(context.Background())
	c := &candidate{disable: disable, done: make(chan struct{})}
	e.candidates[host] = c
	go func() {
		defer close(c.done)
		for ctx.Err() == nil {
			cmd := e.cluster.On(host, args...)
			cmd.Env = append(cmd.Env, "NOTIFY_SOCKET="+e.cluster.path("notify"))
			// Only the new process knows its ID, which marks it as the main process of the service.
			cmd.Args = append([]string{"sh", "-c", `SYSTEMD_EXEC_PID=$$ exec "$@"`, "sh", cmd.Path}, cmd.Args[1:]...)
			cmd.Path = "/bin/sh"
			if err := c.run(ctx, e.cluster, cmd); err != nil {
				e.cluster.t.Error(err)
			}
			select {
			case <-time.After(e.unit.restartDelay):
			case <-ctx.Done():
			}
		}
	}()
	e.cluster.t.Cleanup(func() {
		_ = os.Remove(lingering.file(e.cluster.dir, host))
		c.stop(syscall.SIGKILL)
		<-c.done
	})
}

// run runs the command once, unless ctx has ended.
func (c *candidate) run(ctx context.Context, on *cluster, cmd *exec.Cmd) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if ctx.Err() != nil {
		return nil
	}
	p, err := on.Run(cmd)
	if err != nil {
		return err
	}
	c.process = p
	c.mu.Unlock()
	status := p.Status()
	c.mu.Lock()
	c.statuses = append(c.statuses, status)
	if p.Stderr() != "" {
		on.t.Logf("     dmutex lock exited with %d: %q", status, p.Stderr())
	}
	return nil
}

// signal sends a signal to "dmutex lock", if it runs.
func (c *candidate) signal(s syscall.Signal) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.process != nil {
		_ = c.process.Signal(s)
	}
}

// stop is like signal, but "dmutex lock" is not restarted.
func (c *candidate) stop(s syscall.Signal) {
	c.disable()
	c.signal(s)
}

func (c *candidate) exits() []int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.statuses)
}

// reporter returns the t for a leader that has changed unexpectedly. A stall can be the cause only
// if a lease was lost.
func (e *election) reporter() testing.TB {
	for _, c := range e.candidates {
		if slices.ContainsFunc(c.exits(), fleet.TimedOut) {
			return stall.Timing(e.cluster.t)
		}
	}
	return e.cluster.t
}

// lines returns the journal. Unlike journal.entries, it tolerates services that are writing.
func (e *election) lines() (entries []entry) {
	poll.Until(e.cluster.t, patience, "a complete journal", func() bool {
		var err error
		entries, err = e.journal.read()
		return err == nil
	})
	return entries
}

// mark returns the position in the journal of the next line.
func (e *election) mark() int { return len(e.lines()) }

// said returns the lines with a word, from a position in the journal onward.
func (e *election) said(word string, mark int) []entry {
	return slices.DeleteFunc(e.lines()[mark:], func(line entry) bool { return line.word != word })
}

// saidBy is like said, but returns the host of each line.
func (e *election) saidBy(word string, mark int) (hosts []string) {
	for _, line := range e.said(word, mark) {
		hosts = append(hosts, line.who)
	}
	return hosts
}

// awaitWord returns the first line with a word, from a position in the journal onward.
func (e *election) awaitWord(word string, mark int) entry {
	e.cluster.t.Helper()
	poll.Until(e.cluster.t, patience, "a service to say "+word, func() bool { return len(e.said(word, mark)) > 0 })
	return e.said(word, mark)[0]
}

// expectStarts checks which services have started, from a position in the journal onward.
func (e *election) expectStarts(mark int, want ...string) {
	e.cluster.t.Helper()
	if got := e.saidBy("in", mark); !slices.Equal(got, want) {
		e.reporter().Fatalf("FAIL the service has started on %v, want %v", got, want)
	}
}

// awaitStandbys waits until n candidates wait, and returns their hosts in the order of the queue.
func (e *election) awaitStandbys(n int) (standbys []string) {
	e.cluster.t.Helper()
	poll.UntilFinal(e.cluster.t, patience, fmt.Sprint(n, " standbys"), func() bool {
		lock, err := e.cluster.Client(h2).InspectLock(e.cluster.t.Context(), "billing")
		standbys = nil
		for _, w := range lock.Waiters {
			standbys = append(standbys, w.Host)
		}
		return err == nil && len(standbys) == n
	})
	return standbys
}

func (e *election) inject(host string, d defect) {
	e.cluster.must(os.WriteFile(d.file(e.cluster.dir, host), nil, 0o600))
}

func (e *election) repair(host string, defects ...defect) {
	for _, d := range defects {
		if err := os.Remove(d.file(e.cluster.dir, host)); !errors.Is(err, os.ErrNotExist) {
			e.cluster.must(err)
		}
	}
}

// signalService sends a signal to the service that runs on a host.
func (e *election) signalService(host string, s syscall.Signal) {
	text, err := os.ReadFile(e.cluster.path(host + ".pid"))
	e.cluster.must(err)
	pid, err := strconv.Atoi(strings.TrimSpace(string(text)))
	e.cluster.must(err)
	if err := syscall.Kill(pid, s); err != nil {
		e.reporter().Fatalf("FAIL the service on %s does not run: %v", host, err)
	}
}

// unlock starts "dmutex unlock billing" on a host.
func (e *election) unlock(on string, args ...string) *program {
	return e.cluster.dmutex(on, append([]string{"unlock", "billing"}, args...)...)
}
