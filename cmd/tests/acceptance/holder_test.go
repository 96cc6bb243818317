//go:build acceptance && linux

package acceptance

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
)

// hold starts a command that holds a lock until it receives SIGTERM, and waits until it runs. The
// wrapper, if there is one, is a program with its arguments that starts the command.
func (c *cluster) hold(agent, name string, j journal, wrapper ...string) *program {
	c.t.Helper()
	holder := c.lock(agent, name, slices.Insert(j.worker("holder", 1_000_000), 1, wrapper...)...)
	poll.Until(c.t, patience, "the holder's command", func() bool { return j.has("holder", 0) })
	return holder
}

// contest is a command that holds the lock "job", and a command that waits for it.
type contest struct {
	cluster *cluster

	journal        journal
	holder, waiter *program
}

// contestOptions describes the commands of a [contest].
type contestOptions struct {
	waiterTicks   int      // For how many ticks the waiter's command runs.
	holderWrapper []string // The wrapper of the holder's command.
}

// startSeven starts the cluster of a contest.
func startSeven(t testing.TB) *cluster {
	t.Helper()
	return startCluster(t, fleet.Config{Members: fleet.Names(7)})
}

// startContest starts the holder on n1, and the waiter on n7.
func startContest(cluster *cluster, options contestOptions) *contest {
	t := cluster.t
	t.Helper()
	c := &contest{cluster: cluster, journal: newJournal(t)}
	c.holder = c.cluster.hold("n1", "job", c.journal, options.holderWrapper...)
	c.waiter = c.cluster.lock("n7", "job", c.journal.worker("waiter", options.waiterTicks)...)
	time.Sleep(2 * time.Second) // Let the lease reach its steady state.
	if c.journal.has("waiter", 0) {
		c.holder.wait()
		count := overlaps(c.journal.entries(t))
		expect(t, count == 0, "the waiter started before the fault, overlaps %d", count)
		c.holder.reporter().Fatalf("FAIL the holder exited before the fault: %s", c.holder.output())
	}
	return c
}

// expectFailover checks that the holder exited with status 70 before the waiter's command started,
// and reports the failover time.
func (c *contest) expectFailover(since time.Time) {
	c.cluster.t.Helper()
	c.holder.want(70)
	end, next := c.turns()
	expect(c.cluster.t, overlaps(c.journal.entries(c.cluster.t)) == 0, "last line of the holder's command %.3f s before the waiter's first", next.at.Sub(end.at).Seconds())
	expect(stall.Timing(c.cluster.t), c.holder.ended.Before(next.at), "the holder's lock ended %.3f s before the waiter had it", next.at.Sub(c.holder.ended).Seconds())
	within(c.cluster.t, "next holder after the fault", next.at.Sub(since), bound)
}

// turns waits until both commands have exited, and checks that the token increased. It returns the
// holder's last line and the waiter's first line.
func (c *contest) turns() (end, next entry) {
	c.cluster.t.Helper()
	c.holder.wait()
	c.waiter.want(0)
	entries := c.journal.entries(c.cluster.t)
	held, waited := by(entries, "holder"), by(entries, "waiter")
	if len(waited) == 0 {
		c.waiter.reporter().Fatal("the waiter never had the lock")
	}
	end, next = held[len(held)-1], waited[0]
	expectHigherToken(c.cluster.t, end.token, next.token)
	return end, next
}

// If the holder's agent is killed, the holder's command is stopped before the next command starts.
func TestKillHolder(t *testing.T) {
	check(t, func(t testing.TB) {
		c := startContest(startSeven(t), contestOptions{waiterTicks: 20})
		killed := time.Now()
		c.cluster.kill("n1")
		c.expectFailover(killed)
	})
}

// If the agent is paused for two lease TTLs, "dmutex lock" stops its command by its own clock.
func TestStopAgent(t *testing.T) {
	check(t, func(t testing.TB) {
		c := startContest(startSeven(t), contestOptions{waiterTicks: 20})
		stopped := time.Now()
		if err := c.cluster.Stop("n1"); err != nil {
			t.Fatal(err)
		}
		time.AfterFunc(2*ttl, func() { _ = c.cluster.Continue("n1") })
		c.expectFailover(stopped)
	})
}

// When two other members are killed, held, awaited and new locks keep working.
func TestKillTwo(t *testing.T) {
	check(t, func(t testing.TB) {
		c := startContest(startSeven(t), contestOptions{waiterTicks: 20})
		killed := time.Now()
		c.cluster.kill("n4", "n2") // Without rotation, n4 would be the root.
		for i := range 5 {
			begin := time.Now()
			c.cluster.lock(c.cluster.Nodes()[2+i%2*2], fmt.Sprintf("new-%d", i), "--", "true").want(0)
			within(t, "new lock", time.Since(begin), 2*time.Second)
		}
		time.Sleep(max(0, 2*ttl-time.Since(killed)))
		c.holder.holds(killed)
		released := time.Now()
		if err := c.holder.Signal(syscall.SIGTERM); err != nil {
			t.Fatal(err)
		}
		_, next := c.turns()
		count := overlaps(c.journal.entries(t))
		expect(t, count == 0, "the waiter had it after the holder, overlaps %d", count)
		within(t, "waiter after the release", next.at.Sub(released), 2*time.Second)
	})
}

// The agent, "dmutex lock" and its guard are all paused for two lease TTLs. The kernel then kills
// the command's process group before the next command starts.
func TestStopAll(t *testing.T) {
	check(t, func(t testing.TB) {
		c := startContest(startSeven(t), contestOptions{waiterTicks: 20})
		supervisors := c.supervisors()
		c.pause(supervisors...)
		signal(t, syscall.SIGCONT, supervisors...)
		c.holder.want(70)
		c.turns()
		count := overlaps(c.journal.entries(t))
		expect(t, count == 0, "the waiter had it after the holder, overlaps %d", count)
	})
}

// A process that has left the command's process group is paused together with its supervisors. Only
// the fencing token can then reject its late writes.
func TestStopAllWithAnotherProcessGroup(t *testing.T) {
	check(t, func(t testing.TB) {
		c := startContest(startSeven(t), contestOptions{waiterTicks: 400, holderWrapper: []string{"setsid", "--fork", "--wait"}})
		supervisors := c.supervisors()
		group := -childOf(t, childOf(t, supervisors[1])) // A negative PID addresses the process group.
		c.pause(append(supervisors, group)...)
		signal(t, syscall.SIGCONT, group) // Let the process write before its supervisors resume.
		poll.Until(t, patience, "a late write", func() bool {
			entries, _ := c.journal.read() // An error means that a line is incomplete.
			refused, accepted := lateWrites(entries, "holder")
			return refused+accepted > 0
		})
		signal(t, syscall.SIGCONT, supervisors...)
		c.holder.want(70)
		c.waiter.want(0)
		refused, accepted := lateWrites(c.journal.entries(t), "holder")
		expect(t, accepted == 0, "late writes: %d accepted", accepted)
		expect(t, refused > 0, "late writes: %d refused by the token", refused)
	})
}

// supervisors returns the PIDs of the holder's "dmutex lock", of its guard and of its agent. They must be
// stopped in this order, because "dmutex lock" continues a stopped guard.
func (c *contest) supervisors() []int {
	c.cluster.t.Helper()
	agent, err := c.cluster.Agent("n1")
	if err != nil {
		c.cluster.t.Fatal(err)
	}
	return []int{c.holder.PID(), childOf(c.cluster.t, c.holder.PID()), agent.PID()}
}

// pause stops processes. It returns when the waiter's command has started and two lease TTLs have
// passed.
func (c *contest) pause(pids ...int) {
	c.cluster.t.Helper()
	c.cluster.t.Cleanup(func() { // Leave no paused process behind.
		for _, pid := range pids {
			_ = syscall.Kill(pid, syscall.SIGCONT)
		}
	})
	stopped := time.Now()
	for _, pid := range pids {
		signal(c.cluster.t, syscall.SIGSTOP, pid)
		poll.Until(c.cluster.t, patience, "a process stops", func() bool { return isStopped(pid) })
	}
	poll.Until(c.cluster.t, patience, "the waiter's command", func() bool { return c.journal.has("waiter", 0) })
	within(c.cluster.t, "next holder after the stop", by(c.journal.entries(c.cluster.t), "waiter")[0].at.Sub(stopped), bound)
	time.Sleep(max(0, 2*ttl-time.Since(stopped)))
	for _, pid := range pids {
		if !isStopped(pid) {
			c.cluster.t.Fatalf("process %d has not remained stopped", pid)
		}
	}
}

// isStopped reports whether a signal has stopped a process, or the leader of a process group.
func isStopped(pid int) bool {
	stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", max(pid, -pid))) // A process that has exited is not stopped.
	return strings.Contains(string(stat), ") T ")
}

func signal(t testing.TB, s syscall.Signal, pids ...int) {
	t.Helper()
	for _, pid := range pids {
		if err := syscall.Kill(pid, s); err != nil {
			t.Fatal(err)
		}
	}
}

// childOf returns the only child of a process. The child of "dmutex lock" is its guard, and the
// guard's child is the command, apart from the dead man's switch.
func childOf(t testing.TB, pid int) int {
	t.Helper()
	lists, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", pid)) // Any thread may be the parent.
	if err != nil {
		t.Fatal(err)
	}
	var children []string
	for _, list := range lists {
		text, err := os.ReadFile(list)
		if err != nil && !errors.Is(err, os.ErrNotExist) {
			t.Fatal(err)
		}
		children = append(children, strings.Fields(string(text))...)
	}
	children = slices.DeleteFunc(children, func(child string) bool {
		name, _ := os.ReadFile("/proc/" + child + "/comm") // A child that has exited still counts.
		return string(name) == "lock-deadman\n"
	})
	if len(children) != 1 {
		t.Fatalf("process %d has the children %v, want one", pid, children)
	}
	child, err := strconv.Atoi(children[0])
	if err != nil {
		t.Fatal(err)
	}
	return child
}

// "dmutex lock" is killed, in half of the runs together with its agent. Its command must stop
// before the next one starts, even though timeout(1) has moved it to another process group.
func TestKillLock(t *testing.T) {
	check(t, func(t testing.TB) {
		c := startCluster(t, fleet.Config{Members: fleet.Names(3)})
		for i := range 6 {
			name, j, agentToo := fmt.Sprintf("job-%d", i), newJournal(t), i%2 == 1
			script := string(newJournal(t))
			if err := os.WriteFile(script, []byte(j.script("holder", 1_000_000)), 0o600); err != nil {
				t.Fatal(err)
			}
			holder := c.lock("n1", name, "--", "sh", "-c", "timeout 60 sh "+script+"; true")
			poll.Until(t, patience, "the holder's command", func() bool { return j.has("holder", 0) })
			killed := time.Now()
			if err := holder.Signal(syscall.SIGKILL); err != nil {
				t.Fatal(err)
			}
			if agentToo {
				c.kill("n1")
			}
			next := c.lock("n2", name, j.worker("next", 30)...)
			holder.wait()
			next.want(0)
			entries := j.entries(t)
			expect(t, overlaps(entries) == 0, "%s, agent killed too %v: overlaps %d, next one after %.3f s",
				name, agentToo, overlaps(entries), by(entries, "next")[0].at.Sub(killed).Seconds())
			if agentToo {
				c.launch("n1")
				c.awaitReady("n1")
			}
		}
	})
}

// A third node forces an unlock. The holder is notified, and the next holder has a higher token.
func TestForce(t *testing.T) {
	check(t, func(t testing.TB) {
		c := startContest(startSeven(t), contestOptions{waiterTicks: 20})
		unlock := []string{"unlock", "--force", "job", "--yes"}
		c.cluster.dmutex("n4", append(unlock, "--lease", "1.2.3.4")...).want(1) // No lease has this ID.
		forced := time.Now()
		c.cluster.dmutex("n4", append(unlock, "--as", "ann")...).want(0)
		c.holder.want(70)
		expect(t, strings.Contains(c.holder.output(), "forced by ann"), "the holder learns who forced the unlock")
		_, next := c.turns()
		within(t, "next holder after the command", next.at.Sub(forced), 2*time.Second)
		t.Logf("     the victim's lock ended %.3f s before the next one began; if this is negative, only fencing tokens protect the resource",
			next.at.Sub(c.holder.ended).Seconds())
	})
}
