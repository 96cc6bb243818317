//go:build acceptance && linux

package acceptance

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
)

// queue is a job under "dmutex lock" that runs until end is called, and the jobs that wait for its
// lock.
type queue struct {
	lock     string
	journal  journal
	programs []*program // In the order of their requests.
}

// lineUp starts the job at the first agent, and a waiter at each of the others, in this order.
func (c *cluster) lineUp(lock string, agents ...string) *queue {
	c.t.Helper()
	q := &queue{lock: lock, journal: newJournal(c.t)}
	for i, agent := range agents {
		// The script ignores SIGTERM, so that it keeps writing until it is killed.
		script := fmt.Sprintf(`%s; trap '' TERM; say in; while sleep 0.1; [ ! -e %s.end ]; do say tick; done; say out`,
			q.journal.writerFunc(fmt.Sprint(i)), q.journal)
		q.programs = append(q.programs, c.lock(agent, lock, "--wait", "10m", "--", "sh", "-c", script))
		poll.UntilFinal(c.t, patience, fmt.Sprint("place ", i, " in the queue of ", lock), func() bool {
			answer, err := c.Client(agents[0]).InspectLock(c.t.Context(), lock)
			return err == nil && answer.Waiting == i && q.journal.has("0", 0)
		})
	}
	return q
}

// end lets the job end, and waits for all. It returns their exit statuses and what they wrote.
func (q *queue) end(t testing.TB) (statuses []int, entries []entry) {
	t.Helper()
	if err := os.WriteFile(string(q.journal)+".end", nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, p := range q.programs {
		statuses = append(statuses, p.wait())
	}
	return statuses, q.journal.entries(t)
}

// expectServed checks that the running jobs outlive their current deadlines, and that the waiters
// are then served in order.
func (c *cluster) expectServed(queues ...*queue) {
	c.t.Helper()
	time.Sleep(c.options.ttl)
	for _, q := range queues {
		statuses, entries := q.end(c.t)
		var turns []string
		for _, e := range entries {
			if e.word == "out" {
				turns = append(turns, e.who)
			}
		}
		var output string
		for _, p := range q.programs {
			if p.Status() != 0 {
				output += "\n" + p.output()
			}
		}
		job := by(entries, "0")
		expect(c.t, overlaps(entries) == 0, "%s: %d overlaps", q.lock, overlaps(entries))
		expect(stall.Timing(c.t), output == "" && len(turns) == len(statuses) && slices.IsSorted(turns), "%s: the job ran for %.1f s; turns %v, exit statuses %v%s",
			q.lock, job[len(job)-1].at.Sub(job[0].at).Seconds(), turns, statuses, output)
	}
}

// self returns a member's status as reported by that member.
func (c *cluster) self(host string) status.Member {
	c.t.Helper()
	answer, err := c.Client(host).Inspect(c.t.Context(), client.Query{})
	c.must(err)
	return answer.Members[slices.IndexFunc(answer.Members, func(m status.Member) bool { return m.Self })]
}

func (c *cluster) expectClean(names ...string) {
	c.t.Helper()
	for _, name := range names {
		m := c.self(name)
		expect(stall.Timing(c.t), m.Start == status.CleanStart && m.StartupWait == 0, "start of %s: %q, startup wait %v", name, m.Start, m.StartupWait)
	}
}

// roll restarts agents, each as soon as the one before is ready.
func (c *cluster) roll(names ...string) {
	c.t.Helper()
	for _, name := range names {
		asked := time.Now()
		c.stop(name)
		began := time.Now()
		c.launch(name)
		c.jobs.running.Go(func() { // The next restart must not wait for this lock.
			if lease, err := c.Acquire(c.jobs.over, name, "first of "+name); err != nil {
				stall.Timing(c.t).Errorf("FAIL first lock of %s: %v", name, err)
			} else {
				what := fmt.Sprintf("%s stopped in %.3f s; first lock after its start", name, began.Sub(asked).Seconds())
				within(c.t, what, time.Since(began), time.Second/2)
				lease.Release()
			}
		})
		c.serve(name)
	}
}

// A clean restart interrupts no job and no waiter, and a finished --once job is not repeated.
func TestRestart(t *testing.T) {
	needsHosts(t)
	check(t, func(t testing.TB) {
		c, once := startConfiguredHosts(t, hostOptions{members: hosts(3), ttl: ttl}), newJournal(t)
		runOnce := func(agent string) {
			c.lock(agent, "nightly", append([]string{"--once", "ever"}, once.worker(agent, 0)...)...).want(0)
		}
		runOnce("h1")
		if t.Failed() { // The job is not recorded, so it may run again.
			return
		}
		here, there := c.lineUp("here", "h1", "h2"), c.lineUp("there", "h2", "h1", "h3")
		c.restart(hosts(3), "h1")
		c.expectClean("h1")
		if !t.Failed() {
			c.awaitMembers("h2", "h1: a clean restart")
		}
		c.expectServed(here, there)
		runOnce("h2")
		expect(t, !once.has("h2", 0), "the job with --once ran once")
	})
}

// Jobs survive two consecutive restarts, and a restart that takes most of the lease TTL.
func TestRestartSlowly(t *testing.T) {
	alone(t, func(t testing.TB) {
		c := startConfiguredHosts(t, hostOptions{members: hosts(3), ttl: ttl})
		here, there := c.lineUp("here", "h1", "h2"), c.lineUp("there", "h2", "h1", "h3")
		c.restart(hosts(3), "h1")
		c.restart(hosts(3), "h1")
		time.Sleep(ttl/3 + rand.N(ttl/4)) // The time since the last renewal matters too.
		began := time.Now()
		c.stop("h1")
		expect(stall.Timing(t), time.Since(began) < ttl/16, "stopped in %.3f s", time.Since(began).Seconds())
		time.Sleep(*awayFor - time.Since(began))
		c.launch("h1")
		c.expectClean("h1")
		c.expectServed(here, there)
	})
}

// A job with --once that runs during the restart is not run again by the host that waits for it.
func TestRestartUnderOnce(t *testing.T) {
	needsHosts(t)
	check(t, func(t testing.TB) {
		c, j := startConfiguredHosts(t, hostOptions{members: hosts(3), ttl: ttl}), newJournal(t)
		var locks []*program
		for _, agent := range hosts(3) {
			locks = append(locks, c.lock(agent, "nightly", append([]string{"--once", "ever"}, j.worker(agent, 250)...)...))
			poll.Until(t, patience, "the job", func() bool { return j.has("h1", 10) })
		}
		c.roll(hosts(3)...)
		for _, lock := range locks {
			lock.want(0)
		}
		if locks[0].Status() == 0 { // A job that has lost its lock may run again.
			expect(t, !j.has("h2", 0) && !j.has("h3", 0), "the job ran once")
		}
	})
}

// lineUpFive gives each of five agents a job and three waiters. Those of h1 wait for its own job.
func (c *cluster) lineUpFive() []*queue {
	c.t.Helper()
	queues, others := []*queue{c.lineUp("job of h1", "h1", "h1", "h1", "h1")}, hosts(5)[1:]
	for i, name := range others {
		queues = append(queues, c.lineUp("job of "+name, slices.Concat(others[i:], others[:i])...))
	}
	return queues
}

// All agents are restarted at one moment.
func TestRestartAll(t *testing.T) {
	alone(t, func(t testing.TB) {
		list := hosts(5)
		c := startConfiguredHosts(t, hostOptions{members: list, ttl: ttl, roundTrip: *roundTrip})
		queues := c.lineUpFive()
		began := time.Now()
		errs := make([]error, len(list))
		var all sync.WaitGroup
		for i, name := range list {
			all.Go(func() { errs[i] = errors.Join(c.Shutdown(t.Context(), name), c.Start(t.Context(), name)) })
		}
		all.Wait()
		c.must(errors.Join(errs...))
		c.awaitReadyz(list...)
		t.Logf("     all ready %.3f s after SIGTERM", time.Since(began).Seconds())
		c.expectClean(list...)
		c.expectServed(queues...)
	})
}

// Three members become five and three again by restarts, under jobs.
func TestRestartWithNewPeers(t *testing.T) {
	alone(t, func(t testing.TB) {
		c := startBusy(t, hosts(3))
		first, last := c.lineUp("first", "h1", "h2", "h3"), c.lineUp("last", "h3", "h2", "h1")
		c.change(hosts(3), hosts(5), (*cluster).restart)
		c.expectClean(hosts(3)...)
		c.change(hosts(5), hosts(3), (*cluster).restart)
		c.expectServed(first, last)
		c.jobs.expectUndisturbed()
	})
}

// An agent with --dev normally grants at once. After a crash it waits, because a job of its
// previous process may still be running.
func TestDevAfterCrash(t *testing.T) {
	check(t, func(t testing.TB) {
		c := newCluster(t, fleet.Config{Members: []string{"dev"}, Env: []string{"TMPDIR=" + t.TempDir()}})
		agent := c.dmutex("dev", "agent", "--dev")
		q := c.lineUp("job", "dev")
		if err := agent.Kill(); err != nil {
			t.Fatal(err)
		}
		killed := time.Now()
		c.dmutex("dev", "agent", "--dev")
		c.lock("dev", "job", q.journal.worker("next", 50)...).want(0)
		q.programs[0].want(70)
		entries := q.journal.entries(t)
		waited := by(entries, "next")[0].at.Sub(killed)
		expect(t, overlaps(entries) == 0 && waited >= ttl, "%d overlaps; the next job began %.1f s after the crash",
			overlaps(entries), waited.Seconds())
	})
}
