//go:build acceptance && linux

package acceptance

import (
	"fmt"
	"math/rand/v2"
	"os/exec"
	"slices"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/chaos"
	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
	"github.com/treequorum/dmutex/dmutex/lab"
)

// All links go down briefly, as when a switch restarts, and every holder keeps its lock. Commands
// tolerate a shorter outage than plain leases, because a command is stopped two grace periods
// before its deadline. A command survives 5T/8 in the worst case, so the outage of 3T/5 has
// a margin of only T/40.
func TestOutageTakesNoLock(t *testing.T) {
	needsHosts(t)
	t.Parallel()
	for _, down := range []time.Duration{2 * ttl / 5, 3 * ttl / 5} {
		t.Run(down.String(), func(t *testing.T) {
			t.Parallel()
			hosts := startHosts(t)
			countLosses(t, fmt.Sprintf("%v without links", down), func(t testing.TB) losses {
				c := &cluster{Fleet: hosts.Fleet, t: t}
				return c.lostBy(func() { c.outage(down) })
			})
		})
	}
}

// A restarted firewall has forgotten all connections and drops their packets. No lock may be lost.
func TestOutageOfFirewalls(t *testing.T) {
	needsHosts(t)
	t.Parallel()
	countLosses(t, "connections forgotten", func(t testing.TB) losses {
		c := startHosts(t) // The kernel has tracked no connection of these new hosts yet.
		return c.lostBy(func() {
			for _, name := range c.Nodes() {
				c.forgetConnections(name)
			}
		})
	})
}

// The first lock after an outage is acquired at once, however long the outage lasted.
func TestOutageEndsAtOnce(t *testing.T) {
	needsHosts(t)
	t.Parallel()
	for _, down := range []time.Duration{ttl, 2 * ttl, 5 * ttl} {
		t.Run(down.String(), func(t *testing.T) {
			t.Parallel()
			hosts := startHosts(t)
			var leases, commands []time.Duration
			for range *cutRuns {
				stall.Try(t, func(t testing.TB) {
					lease, command := (&cluster{Fleet: hosts.Fleet, t: t}).firstLocks(down)
					leases, commands = append(leases, lease), append(commands, command)
					if max(lease, command) > 500*time.Millisecond {
						stall.Timing(t).Errorf("FAIL a lease after %v, a command after %v", lease, command)
					}
				})
			}
			t.Logf("     %v without links, %d times: first lease after %s, first command after %s (min / median / max)",
				down, len(leases), span(leases), span(commands))
		})
	}
}

// firstLocks returns how long after an outage n1 has a lease, and a command runs at n2.
func (c *cluster) firstLocks(down time.Duration) (lease, command time.Duration) {
	c.t.Helper()
	j := newJournal(c.t)
	settle()
	c.outage(down + rand.N(ttl/2)) // Avoid ending in phase with the periodic dial attempts.
	healed := time.Now()
	p := c.lock("n2", "command", j.worker("first", 0)...)
	defer c.acquire("n1", "lease").Release()
	lease = time.Since(healed)
	if p.wait() != 0 {
		p.reporter().Fatalf("%v: %s", p, p.output())
	}
	return lease, j.entries(c.t)[0].at.Sub(healed)
}

// span formats the minimum, median and maximum.
func span(all []time.Duration) string {
	slices.Sort(all)
	return fmt.Sprintf("%.3f / %.3f / %.3f s", all[0].Seconds(), all[len(all)/2].Seconds(), all[len(all)-1].Seconds())
}

// losses counts lost locks: those held over the API, and those of commands under dmutex lock.
type losses struct{ leases, commands int }

// countLosses repeats a fault that must cost no lock. The totals include the attempts that a stall
// excuses, so that they hide nothing.
func countLosses(t *testing.T, what string, run func(t testing.TB) losses) {
	t.Helper()
	var runs, leases, commands int
	for range *cutRuns {
		stall.Try(t, func(t testing.TB) {
			lost := run(t)
			if lost != (losses{}) {
				stall.Timing(t).Errorf("FAIL lost: %+v", lost)
			}
			runs, leases, commands = runs+1, leases+lost.leases, commands+lost.commands
		})
	}
	t.Logf("     %s, %d times: %d of %d leases lost, %d of %d commands", what, runs, leases, 3*runs, commands, 3*runs)
}

// lostBy makes each member hold a lease and run a command, calls happens, and counts the losses.
func (c *cluster) lostBy(happens func()) (lost losses) {
	c.t.Helper()
	j := newJournal(c.t)
	var leases []chaos.Lease
	var commands []*program
	for _, name := range c.Nodes() {
		lease := c.acquire(name, "lease of "+name)
		c.t.Cleanup(lease.Release)
		leases = append(leases, lease)
		commands = append(commands, c.lock(name, "command of "+name, "--", "sh", "-c", j.writerFunc(name)+"; say in; exec sleep 60"))
		poll.Until(c.t, patience, "the command of "+name, func() bool { return j.has(name, 0) })
	}
	settle()
	happens()
	time.Sleep(ttl) // By then, any lease that was not renewed has expired.
	for _, lease := range leases {
		if lease.Deadline() <= c.Now() {
			lost.leases++
		}
	}
	for _, p := range commands {
		_ = p.Signal(syscall.SIGTERM) // This fails if the program has already exited.
		if p.wait() == 70 {
			lost.commands++
			c.t.Log(p.output())
		}
	}
	return lost
}

// settle waits until new leases are in their steady state, and then for a random part of the
// KeepAlive interval.
func settle() { time.Sleep(ttl/3 + rand.N(ttl/4)) }

// outage blocks all links for the given time.
func (c *cluster) outage(down time.Duration) {
	c.Faults().SetAll(func(string, string) lab.Link { return lab.Link{Cut: true} })
	time.Sleep(down)
	c.Faults().Heal()
}

// forgetConnections makes a host drop all packets of its existing connections.
func (c *cluster) forgetConnections(name string) {
	c.t.Helper()
	a, err := c.Agent(name)
	if err != nil {
		c.t.Fatal(err)
	}
	const forget = `sysctl -qw net.netfilter.nf_conntrack_tcp_loose=0 && printf '%s\n' \
		'table ip firewall {' 'chain in {' 'type filter hook input priority 0' 'iifname != lo ct state invalid drop' '}' '}' | nft -f -`
	nsenter := exec.Command("nsenter", "-t", strconv.Itoa(a.PID()), "-n", "sh", "-c", forget)
	if text, err := nsenter.CombinedOutput(); err != nil {
		c.t.Fatalf("firewall of %s: %v\n%s", name, err, text)
	}
}
