//go:build acceptance && linux

package acceptance

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
)

// These tests run "dmutex lock --once" on a schedule whose times are scaled down.

// minute stands for a minute of a crontab.
const minute = 6 * time.Second

// onceJob is a job that appends a line to a journal whenever it runs.
type onceJob struct {
	c       *cluster
	journal journal
	period  string
	work    string // A shell command that runs after the line is written.
}

func (c *cluster) newOnceJob(period, work string) *onceJob {
	return &onceJob{c: c, journal: newJournal(c.t), period: period, work: work}
}

// ask starts the job on the hosts, as their timers would.
func (j *onceJob) ask(hosts ...string) (programs []*program) {
	for _, host := range hosts {
		script := j.journal.writerFunc(host) + "; say in; " + j.work
		programs = append(programs, j.c.lock(host, "nightly", "--once", j.period, "--", "sh", "-c", script))
	}
	return programs
}

// expectRuns waits until the programs have exited with 0, and checks the number of all runs so far.
func (j *onceJob) expectRuns(want int, programs ...*program) {
	j.c.t.Helper()
	for _, p := range programs {
		if p.wait() != 0 { // A job that has failed may run again, so the count would mean nothing.
			p.reporter().Fatalf("FAIL %v: exit %d, want 0: %q", p, p.Status(), p.output())
		}
	}
	got := len(j.journal.entries(j.c.t))
	expect(j.c.t, got == want, "the job has run %d times, want %d", got, want)
}

func (j *onceJob) awaitRun(host string) {
	poll.Until(j.c.t, patience, "the job on "+host, func() bool { return j.journal.has(host, 0) })
}

// sleepUntilMultiple sleeps until the wall clock is a multiple of d, as cron does.
func sleepUntilMultiple(d time.Duration) { time.Sleep(time.Until(time.Now().Truncate(d).Add(d))) }

// newGate returns a shell command that blocks until open is called.
func newGate(t testing.TB) (wait string, open func()) {
	path := string(newJournal(t))
	return "until [ -e " + path + " ]; do sleep 0.02; done", func() {
		if err := os.WriteFile(path, nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

// A job stays done whatever happens to the hosts afterwards (systemd/systemd#24159).
func TestOnceOutlivesItsHost(t *testing.T) {
	needsHosts(t)
	t.Parallel()
	for name, test := range map[string]struct {
		runner string
		fault  func(c *cluster) (askers []string)
	}{
		"killed":          {"h1", func(c *cluster) []string { c.kill("h1"); return []string{"h2", "h3"} }},
		"rebooted":        {"h1", func(c *cluster) []string { c.kill("h1"); c.launch("h1"); return hosts(3) }},
		"partitioned":     {"h1", func(c *cluster) []string { c.Faults().Isolate("h1"); return []string{"h2", "h3"} }},
		"a sidecar exits": {clientHost, func(c *cluster) []string { c.retire(clientHost); return hosts(3) }},
		"all reboot, and one stays down": {"h1", func(c *cluster) []string {
			c.kill(hosts(3)...)
			c.launch("h2")
			c.launch("h3")
			return []string{"h2", "h3"}
		}},
		"each disk is replaced": {"h1", func(c *cluster) []string {
			for _, host := range hosts(3) {
				c.kill(host)
				c.must(os.RemoveAll(c.StateDir(host)))
				c.start(hosts(3), host)
				c.awaitReadyz(hosts(3)...)
			}
			return hosts(3)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			check(t, func(t testing.TB) {
				c := startConfiguredHosts(t, hostOptions{members: hosts(3), ttl: shortTTL})
				c.start(hosts(3), clientHost)
				job := c.newOnceJob("ever", "true")
				job.expectRuns(1, job.ask(test.runner)...)
				askers := test.fault(c)
				time.Sleep(3 * c.options.ttl) // Every lease has expired.
				job.expectRuns(1, job.ask(askers...)...)
				jobs := c.dmutex(askers[0], "jobs")
				jobs.want(0)
				expect(t, strings.Contains(jobs.output(), "nightly  succeeded  "), "dmutex jobs shows the success")
			})
		})
	}
}

// startWithClock starts three members. The argument clock is the program of n3.
func startWithClock(t testing.TB, leaseTTL time.Duration, clock []string) *cluster {
	return startCluster(t, fleet.Config{
		Members: fleet.Names(3), TTL: leaseTTL,
		ProgramOn: func(host string) []string { return map[string][]string{"n3": clock}[host] },
	})
}

// A job that starts every minute with --once 1m runs every minute (lukas-krecan/ShedLock#1502).
func TestOnceEveryMinute(t *testing.T) {
	binary := buildWithClockOffset(t)
	t.Parallel()
	for name, test := range map[string]struct {
		ttl, work time.Duration
		offset    time.Duration // The error of the clock of n3.
		shift     time.Duration // How much later than the others n3 starts the job because of that.
		status    int           // The exit status on n3.
	}{
		"a job of 40 s":       {ttl: ttl, work: minute * 2 / 3},
		"a lease TTL of 40 s": {ttl: minute * 2 / 3, work: minute / 60},
		"a clock 30 s ahead":  {ttl: ttl, offset: minute / 2, shift: -minute / 2},
		// This error is not scaled, because the 10 minutes that dmutex tolerates are not scaled either.
		"a clock 11 min behind": {ttl: ttl, offset: -11*time.Minute - minute/2, shift: minute / 2},
		"a clock a year ahead":  {ttl: ttl, offset: 365 * day, status: 69},
	} {
		t.Run(name, func(t *testing.T) {
			check(t, func(t testing.TB) {
				const minutes = 10
				job := startWithClock(t, test.ttl, withClockOffset(binary, test.offset)).newOnceJob(minute.String(), fmt.Sprint("sleep ", test.work.Seconds()))
				var right, skewed []*program
				sleepUntilMultiple(minute)
				time.Sleep(minute / 2)
				for half, tick := 0, time.Tick(minute/2); half <= 2*minutes; half++ {
					if half%2 == 1 {
						right = append(right, job.ask("n1", "n2")...)
					}
					if own := half - int(test.shift/(minute/2)); own%2 == 1 && own < 2*minutes {
						skewed = append(skewed, job.ask("n3")...)
					}
					<-tick
				}
				statuses := make([]int, len(skewed))
				for i, p := range skewed {
					statuses[i] = p.wait()
				}
				expect(t, slices.Equal(statuses, slices.Repeat([]int{test.status}, minutes)), "exit statuses on n3: %v; %s", statuses, skewed[0].output())
				job.expectRuns(minutes, right...)
			})
		})
	}
}

// The callers that pile up behind a hung job warn once, and only one of them runs the job.
func TestOnceBehindAHungJob(t *testing.T) {
	t.Parallel()
	for _, status := range []int{0, 1} {
		t.Run(fmt.Sprint("status ", status), func(t *testing.T) {
			check(t, func(t testing.TB) {
				const tick, waiters = 150 * time.Millisecond, 25
				c := startCluster(t, fleet.Config{Members: fleet.Names(3)})
				hang, end := newGate(t)
				job := c.newOnceJob("1s", fmt.Sprint(hang, "; exit ", status))
				hung := job.ask("n1")[0]
				job.awaitRun("n1")
				job.work = "true"
				var queued []*program
				for i := range waiters {
					time.Sleep(tick)
					queued = append(queued, job.ask(c.Nodes()[i%3])...)
				}
				const warning = "has waited for longer than 1s"
				poll.Until(t, patience, "the warnings", func() bool {
					return !slices.ContainsFunc(queued, func(p *program) bool { return !strings.Contains(p.Stderr(), warning) })
				})
				end()
				hung.want(status)
				job.expectRuns(2, queued...)
				expect(t, strings.Count(queued[0].output(), "\n") == 0, "the first waiter wrote one line: %s", queued[0].output())
			})
		})
	}
}

// A host is partitioned from just before 03:00 until 18:00. The job runs once on each of three
// days.
func TestOnceAfterALongPartition(t *testing.T) {
	needsHosts(t)
	check(t, func(t testing.TB) {
		const hour = 500 * time.Millisecond
		c := startConfiguredHosts(t, hostOptions{members: hosts(3), ttl: shortTTL})
		job := c.newOnceJob((24 * hour).String(), "true")
		c.Faults().Isolate("h1")
		c.awaitPartition("h2", "h1")
		sleepUntilMultiple(24 * hour)
		time.AfterFunc(15*hour, c.Faults().Heal)
		for days, night := 1, time.Tick(24*hour); days <= 3; days++ {
			if days > 1 {
				<-night
			}
			job.expectRuns(days, job.ask(hosts(3)...)...)
		}
	})
}

// A job that is due runs although the firewalls have just forgotten all connections.
func TestOnceAfterFirewallsForget(t *testing.T) {
	needsHosts(t)
	check(t, func(t testing.TB) {
		c := startHosts(t)
		job := c.newOnceJob("ever", "true")
		job.expectRuns(1, job.ask(c.Nodes()...)...)
		c.dmutex(c.Nodes()[0], "jobs", "--forget", "nightly").want(0)
		for _, name := range c.Nodes() {
			c.forgetConnections(name)
		}
		job.expectRuns(2, job.ask(c.Nodes()...)...)
	})
}

// If the host of a job dies before its success is recorded, the job runs again.
func TestOnceRunsAgainWithoutARecord(t *testing.T) {
	check(t, func(t testing.TB) {
		c := startCluster(t, fleet.Config{Members: fleet.Names(3)})
		work, end := newGate(t)
		job := c.newOnceJob("ever", work)
		first := job.ask("n1")[0]
		job.awaitRun("n1")
		others := job.ask("n2", "n3")
		c.kill("n1")
		end()
		job.expectRuns(2, append(others, first)...)
		expect(t, strings.Contains(first.output(), "may run again"), "the first caller warns: %s", first.output())
	})
}
