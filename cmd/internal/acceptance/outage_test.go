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

	"github.com/treequorum/dmutex/cmd/internal/chaos"
	"github.com/treequorum/dmutex/cmd/internal/stall"
	"github.com/treequorum/dmutex/dmutex/dmutextest"
)

// All links go down for a moment, as when a switch restarts, and whoever holds a lock keeps it.
// Commands have less time than leases: docs/internals/PROTOCOL.md adds it up.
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

// Firewalls that restart know none of the connections, and drop what comes over them.
func TestOutageOfFirewalls(t *testing.T) {
	needsHosts(t)
	t.Parallel()
	countLosses(t, "connections forgotten", func(t testing.TB) losses {
		c := startHosts(t) // new ones, whose kernel has not tracked any connection yet
		return c.lostBy(func() {
			for _, name := range c.Nodes() {
				c.forgetConnections(name)
			}
		})
	})
}

// However long all links were down, the first lock comes at once.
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
						t.Errorf("FAIL a lease after %v, a command after %v", lease, command)
					}
				})
			}
			t.Logf("     %v without links, %d times: first lease after %s, first command after %s (least, median, most)",
				down, len(leases), span(leases), span(commands))
		})
	}
}

// firstLocks returns how long after an outage n1 has a lease, and a command runs at n2.
func (c *cluster) firstLocks(down time.Duration) (lease, command time.Duration) {
	c.t.Helper()
	j := newJournal(c.t)
	settle()
	c.outage(down + rand.N(ttl/2)) // attempts to dial have a rhythm, which begins with the cut
	healed := time.Now()
	p := c.lock("n2", "command", j.worker("first", 0)...)
	defer c.acquire("n1", "lease").Release()
	lease = time.Since(healed)
	if p.wait() != 0 {
		c.t.Fatalf("%v: %s", p, p.said())
	}
	return lease, j.entries(c.t)[0].at.Sub(healed)
}

// span prints least, median and most.
func span(all []time.Duration) string {
	slices.Sort(all)
	return fmt.Sprintf("%.3f / %.3f / %.3f s", all[0].Seconds(), all[len(all)/2].Seconds(), all[len(all)-1].Seconds())
}

// losses counts lost locks: those held over the API, and those of commands under dmutex lock.
type losses struct{ leases, commands int }

// countLosses repeats a fault of three hosts, which must take no lock. Runs that a busy machine
// excuses are counted too, so that the figures hide nothing.
func countLosses(t *testing.T, what string, run func(t testing.TB) losses) {
	t.Helper()
	var runs, leases, commands int
	for range *cutRuns {
		stall.Try(t, func(t testing.TB) {
			lost := run(t)
			if lost != (losses{}) {
				t.Errorf("FAIL lost: %+v", lost)
			}
			runs, leases, commands = runs+1, leases+lost.leases, commands+lost.commands
		})
	}
	t.Logf("     %s, %d times: %d of %d leases lost, %d of %d commands", what, runs, leases, 3*runs, commands, 3*runs)
}

// lostBy has each member hold a lease and run a command, and counts those lost by what happens.
func (c *cluster) lostBy(happens func()) (lost losses) {
	c.t.Helper()
	j := newJournal(c.t)
	var leases []chaos.Lease
	var commands []*program
	for _, name := range c.Nodes() {
		lease := c.acquire(name, "lease of "+name)
		c.t.Cleanup(lease.Release)
		leases = append(leases, lease)
		commands = append(commands, c.lock(name, "command of "+name, "--", "sh", "-c", j.say(name)+"; say in; exec sleep 60"))
		waitFor(c.t, "the command of "+name, func() bool { return j.has(name, 0) })
	}
	settle()
	happens()
	time.Sleep(ttl) // what was not renewed since has run out by then
	for _, lease := range leases {
		if lease.Deadline() <= c.Now() {
			lost.leases++
		}
	}
	for _, p := range commands {
		_ = p.Signal(syscall.SIGTERM) // fails when it has ended
		if p.wait() == 70 {
			lost.commands++
			c.t.Log(p.said())
		}
	}
	return lost
}

// settle waits until new holds are ordinary, and then for a random moment between two KeepAlives.
func settle() { time.Sleep(ttl/3 + rand.N(ttl/4)) }

// outage cuts all links for a while.
func (c *cluster) outage(down time.Duration) {
	c.Faults().SetAll(func(string, string) dmutextest.Link { return dmutextest.Link{Cut: true} })
	time.Sleep(down)
	c.Faults().Heal()
}

// forgetConnections has a host drop all packets of connections that were there before.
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
