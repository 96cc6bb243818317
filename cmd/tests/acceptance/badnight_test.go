//go:build acceptance && linux

package acceptance

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
)

// outcome is the exit status of a caller, and a text that it prints. An empty text means that the
// caller prints nothing. The status of a killed caller is -1.
type outcome struct {
	status int
	prints string
}

// badNight is a row of the table in docs/recipes/CRON.md. The job starts on h1 first, and then on
// h2 and h3.
type badNight struct {
	first, others string // The shell commands of the job on h1, and on the other hosts.
	flags         []string
	before        func(*cluster)           // It runs before the job starts.
	during        func(*cluster, *program) // It runs while the job on h1 waits, before the command first.
	after         func(*cluster)           // It runs once the job on h1 may end.
	late          bool                     // The others start after h1 has exited.

	runs   int
	h1     outcome
	rest   [2]outcome // The outcomes of h2 and h3, in the order of their statuses.
	states string     // The runs in "dmutex jobs NAME", oldest first.
}

func badNights() map[string]badNight {
	const forever = "sleep 600"
	usedUp, full := outcome{76, "no attempts left"}, outcome{69, "cannot write to their state directories"}
	return map[string]badNight{
		"the job fails once": {first: "exit 3", runs: 2, h1: outcome{status: 3}, states: "failed succeeded"},
		"the job always fails": {
			first: "exit 3", others: "exit 3", flags: []string{"--attempts", "2"},
			runs: 2, h1: outcome{status: 3}, rest: [2]outcome{{status: 3}, {76, "(exit status 3)"}}, states: "failed failed",
		},
		"the job hangs": {
			first: forever, flags: []string{"--max-hold", "5s"},
			runs: 1, h1: outcome{124, "not retried"}, rest: [2]outcome{{76, "--max-hold"}, {76, "--max-hold"}}, states: "failed",
		},
		"the job hangs, with attempts": {
			first: forever, flags: []string{"--max-hold", "5s", "--attempts", "3"},
			runs: 2, h1: outcome{124, "--max-hold"}, states: "failed succeeded",
		},
		"its machine dies": {first: forever, during: cutPower, runs: 2, h1: outcome{status: -1}, states: "unknown succeeded"},
		"its machine dies, at most once": {
			first: forever, flags: []string{"--attempts", "1"}, during: cutPower,
			runs: 1, h1: outcome{status: -1}, rest: [2]outcome{usedUp, usedUp}, states: "unknown",
		},
		"its machine is partitioned": {
			first: forever, during: func(c *cluster, _ *program) { c.Faults().Isolate("h1") },
			runs: 2, h1: outcome{70, "lost nightly"}, states: "unknown succeeded",
		},
		"its agent dies": {
			first: forever, during: func(c *cluster, _ *program) { c.kill("h1") }, runs: 2, h1: outcome{70, "the agent is gone"}, states: "unknown succeeded",
		},
		"its agent is stopped for good": {
			first: forever, during: func(c *cluster, _ *program) { c.retire("h1") }, runs: 2, h1: outcome{70, "shutting down"}, states: "failed succeeded",
		},
		"most disks are full": {before: (*cluster).fillDisks, h1: full, rest: [2]outcome{full, full}},
		"the disks fill up during the job": {
			during: func(c *cluster, _ *program) { c.fillDisks() },
			after: func(c *cluster) {
				time.Sleep(2 * ttl)
				c.sh("rm h2/ballast h3/ballast")
			},
			runs: 1, states: "succeeded",
		},
		"a caller is late": {late: true, runs: 1, states: "succeeded"},
	}
}

// cutPower stops h1 and its job without closing a connection.
func cutPower(c *cluster, job *program) {
	c.Faults().Isolate("h1")
	c.must(job.Kill())
	c.kill("h1")
}

// fillDisks fills the file systems of h2 and h3, including the last pages of their logs.
func (c *cluster) fillDisks() {
	c.sh("! cat /dev/zero >h2/ballast; ! cat /dev/zero >h3/ballast")
	for i := 0; c.dmutex("h1", "value", "filler", "--set", fmt.Sprint(i)).wait() == 0; i++ {
	}
}

func TestBadNights(t *testing.T) {
	needsHosts(t)
	t.Parallel()
	for name, night := range badNights() {
		t.Run(name, func(t *testing.T) {
			check(t, func(t testing.TB) {
				c := newConfiguredHosts(t, hostOptions{ttl: ttl})
				for _, host := range []string{"h2", "h3"} {
					c.sh(fmt.Sprintf("mkdir %[1]s; mount -t tmpfs -o size=128k,mode=700 tmpfs %[1]s", host))
					t.Cleanup(func() { c.must(syscall.Unmount(c.StateDir(host), syscall.MNT_DETACH)) })
				}
				c.found(hosts(3), hosts(3)...)
				c.awaitReadyz(hosts(3)...)
				night.run(c)
			})
		})
	}
}

func (n *badNight) run(c *cluster) {
	journal := newJournal(c.t)
	wait, proceed := newGate(c.t)
	daily := fmt.Sprintf("0 %d * * *", (time.Now().Hour()+12)%24) // The test may run at midnight.
	ask := func(host, work string) *program {
		command := []string{"--", "sh", "-c", journal.writerFunc(host) + "; say in; " + work}
		return c.lock(host, "nightly", slices.Concat([]string{"--once", daily, "--retry-delay", "2s"}, n.flags, command)...)
	}
	if n.before != nil {
		n.before(c)
	}
	first := ask("h1", wait+"; "+n.first)
	if n.runs > 0 {
		poll.Until(c.t, patience, "the job on h1", func() bool { return journal.has("h1", 0) })
		expect(c.t, c.jobStates("h2") == "running", "dmutex jobs shows that the job is running")
	}
	if n.late {
		proceed()
		first.wait()
	}
	others := []*program{ask("h2", n.others), ask("h3", n.others)}
	if n.during != nil {
		n.during(c, first)
	}
	proceed()
	if n.after != nil {
		n.after(c)
	}
	slices.SortFunc(others, func(a, b *program) int { return a.wait() - b.wait() })
	for i, want := range []outcome{n.h1, n.rest[0], n.rest[1]} {
		p := append([]*program{first}, others...)[i]
		p.want(want.status)
		right := strings.Contains(p.output(), want.prints) && (p.output() == "") == (want.prints == "")
		expect(c.t, right, "the caller exits with %d, and prints %q", p.Status(), p.output())
	}
	runs, states := len(journal.entries(c.t)), c.jobStates("h2")
	expect(c.t, runs == n.runs && states == n.states, "the job has run %d times, and dmutex jobs shows %q", runs, states)
}

// jobStates returns the states of the runs that "dmutex jobs nightly" shows, oldest first.
func (c *cluster) jobStates(agent string) string {
	p := c.dmutex(agent, "jobs", "nightly", "--json")
	p.want(0)
	var list wire.JobList
	c.must(json.Unmarshal([]byte(p.output()), &list))
	if len(list.Jobs) == 0 {
		return ""
	}
	return statesSince(list.Jobs[0], time.Time{})
}

// statesSince returns the states of the runs that began after a time, oldest first.
func statesSince(job status.Job, since time.Time) string {
	var states []string
	for _, run := range slices.Backward(job.Runs) {
		if run.Began.After(since) {
			states = append(states, string(run.State))
		}
	}
	return strings.Join(states, " ")
}
