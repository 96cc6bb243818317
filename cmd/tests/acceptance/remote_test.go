//go:build acceptance && linux

package acceptance

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/keygen"
	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
)

// startRemote starts three members whose APIs are open. Callers run on the host of n3, and use the
// name "agents", which stands for n1 and n2.
func startRemote(t testing.TB) *cluster {
	t.Helper()
	c := newCluster(t, fleet.Config{
		Members: fleet.Names(3), Network: fleet.Hosts, HostsFile: newHostsFile(t), APIToken: keygen.NewSecret(),
		Flags: func(string) []string { return []string{"--insecure", "--api", "0.0.0.0:7980"} },
	})
	c.resolveTo("n1", "n2")
	c.startAll()
	return c
}

// resolveTo changes the addresses of the name "agents".
func (c *cluster) resolveTo(members ...string) {
	var text strings.Builder
	for _, member := range members {
		fmt.Fprintln(&text, ipOf(c.address(member)), "agents")
	}
	c.must(os.WriteFile(c.hostsFile, []byte(text.String()), 0o600))
}

// callRemote starts a dmutex command on the host of n3 that uses the name "agents".
func (c *cluster) callRemote(command string, args ...string) *program {
	c.t.Helper()
	return c.dmutex("n3", append([]string{command, "--api", "http://agents:7980"}, args...)...)
}

// pauseAgent makes callers choose another agent, until resume is called.
func (c *cluster) pauseAgent(agent string) (resume func()) {
	c.must(c.Stop(agent))
	return func() {
		c.must(c.Continue(agent))
		c.must(c.AwaitReady(c.t.Context(), agent))
	}
}

// awaitCallers waits until an agent has the given numbers of holders and waiters.
func (c *cluster) awaitCallers(agent string, holders, waiters int) {
	c.t.Helper()
	poll.UntilFinal(c.t, patience, fmt.Sprintf("%s has %d holders and %d waiters", agent, holders, waiters), func() bool {
		node, err := c.Status(c.t.Context(), agent)
		return err == nil && node.Leases == holders && node.Waiting == waiters
	})
}

// expectHandoff checks that the command of the holder had ended before that of the waiter began.
func expectHandoff(t testing.TB, j journal) (began time.Time) {
	t.Helper()
	entries := j.entries(t)
	end, next := by(entries, "holder"), by(entries, "waiter")[0]
	margin := next.at.Sub(end[len(end)-1].at)
	expect(t, margin > 0 && overlaps(entries) == 0, "all of the command was dead %.3f s before the next one began", margin.Seconds())
	return next.at
}

// The agent of a holder and a waiter fails. The holder's command must end first, and the waiter and
// all later calls must turn to the other agent.
func TestRemoteCallersSurviveTheirAgent(t *testing.T) {
	needsHosts(t)
	for name, fail := range map[string]func(c *cluster){
		"killed":      func(c *cluster) { c.kill("n1") },
		"stopped":     func(c *cluster) { c.must(c.Stop("n1")) },
		"partitioned": func(c *cluster) { c.Faults().Isolate("n1") },
	} {
		t.Run(name, func(t *testing.T) {
			check(t, func(t testing.TB) {
				c, j := startRemote(t), newJournal(t)
				resume := c.pauseAgent("n2")
				holder := c.callRemote("lock", "job", "--", "sh", "-c", stubborn(j))
				poll.Until(t, patience, "the holder's command", func() bool { return j.has("holder", 0) })
				waiter := c.callRemote("lock", append([]string{"job"}, j.worker("waiter", 0)...)...)
				c.awaitCallers("n1", 1, 1)
				resume()
				failed := time.Now()
				fail(c)
				holder.want(70)
				waiter.want(0)
				within(t, "from the failure to the waiter's command", expectHandoff(t, j).Sub(failed), bound)
				for _, args := range [][]string{{"lock", "other", "--try", "--", "true"}, {"value", "v", "--set", "1"}, {"status"}} {
					began := time.Now()
					c.callRemote(args[0], args[1:]...).want(0)
					within(t, "a new dmutex "+args[0], time.Since(began), time.Second)
				}
			})
		})
	}
}

// The caller reaches both agents, but the first agent reaches no other member.
func TestRemoteWaiterLeavesAnAgentWithoutAQuorum(t *testing.T) {
	check(t, func(t testing.TB) {
		c, j := startCluster(t, fleet.Config{Members: fleet.Names(3), Network: fleet.Relays}), newJournal(t)
		both := []string{"--api", c.API("n1") + "," + c.API("n2")}
		resume := c.pauseAgent("n2")
		holder := c.lock("", "job", append(both, "--", "sh", "-c", stubborn(j))...)
		poll.Until(t, patience, "the holder's command", func() bool { return j.has("holder", 0) })
		waiter := c.lock("", "job", append(both, j.worker("waiter", 0)...)...)
		c.awaitCallers("n1", 1, 1)
		resume()
		failed := time.Now()
		c.Faults().Isolate("n1")
		holder.want(70)
		waiter.want(0)
		within(t, "from the partition to the waiter's command", expectHandoff(t, j).Sub(failed), bound)
	})
}

// A restart makes the holder connect again, after the name has moved to another agent.
func TestRemoteLeaseStaysWhenTheNameMoves(t *testing.T) {
	needsHosts(t)
	check(t, func(t testing.TB) {
		const hostsCache = 5 * time.Second // Go's resolver keeps /etc/hosts for this long.
		c, j := startRemote(t), newJournal(t)
		c.resolveTo("n1")
		holder := c.callRemote("lock", "job", "--", "sh", "-c", stubborn(j))
		poll.Until(t, patience, "the holder's command", func() bool { return j.has("holder", 0) })
		moved := time.Now()
		c.resolveTo("n2")
		time.Sleep(hostsCache)
		c.must(c.Shutdown(t.Context(), "n1"))
		c.launch("n1")
		waiter := c.callRemote("lock", append([]string{"job"}, j.worker("waiter", 0)...)...)
		c.awaitCallers("n2", 0, 1)
		time.Sleep(2 * ttl)
		holder.holds(moved)
		c.kill("n1")
		holder.want(70)
		waiter.want(0)
		expectHandoff(t, j)
	})
}

// The agent cannot see these callers, so only the guard keeps their commands from outliving the
// lease.
func TestRemoteGuardActsAlone(t *testing.T) {
	needsHosts(t)
	for name, sig := range map[string]syscall.Signal{"killed": syscall.SIGKILL, "stopped": syscall.SIGSTOP, "suspended": syscall.SIGTSTP} {
		t.Run(name, func(t *testing.T) {
			check(t, func(t testing.TB) {
				c, j := startRemote(t), newJournal(t)
				c.resolveTo("n1")
				holder := c.job("n3", "lock", "job", "--api", "http://agents:7980", "--", "sh", "-c", stubborn(j))
				poll.Until(t, patience, "the holder's command", func() bool { return j.has("holder", 0) })
				waiter := c.callRemote("lock", append([]string{"job"}, j.worker("waiter", 0)...)...)
				c.awaitCallers("n1", 1, 1)
				sent := time.Now()
				c.must(holder.Signal(sig))
				waiter.want(0)
				if sig != syscall.SIGKILL {
					_ = holder.Signal(syscall.SIGCONT) // It may have exited.
					holder.want(70)
				}
				began := expectHandoff(t, j)
				within(t, "from the signal to the waiter's command", began.Sub(sent), bound)
				expect(t, began.Sub(sent) > ttl/2, "the agent waited for the lease to expire")
			})
		})
	}
}

// The caller shares the agent's network and clock, but not its process IDs, like a container beside
// a sidecar.
func TestRemoteCallerInAnotherPIDNamespace(t *testing.T) {
	if text, err := exec.Command("unshare", "--pid", "--fork", "--mount-proc", "true").CombinedOutput(); err != nil {
		t.Skipf("cannot create a PID namespace: %v %s", err, text)
	}
	check(t, func(t testing.TB) {
		c, j := startCluster(t, fleet.Config{Members: fleet.Names(3)}), newJournal(t)
		cmd := c.On("n1", "lock", "job", "--", "sh", "-c", stubborn(j))
		inside := exec.Command("unshare", append([]string{"--pid", "--kill-child", "--mount-proc", "sh", "-c", `"$@"; true`, "sh"}, cmd.Args...)...)
		inside.Env = cmd.Env
		container := c.daemon("the container", inside)
		poll.Until(t, patience, "the holder's command", func() bool { return j.has("holder", 0) })
		waiter := c.lock("n2", "job", j.worker("waiter", 0)...)
		time.Sleep(2 * ttl)
		lock, err := c.Client("n1").InspectLock(t.Context(), "job")
		expect(t, err == nil && len(lock.Holders) == 1 && lock.Holders[0].PID == 0 && !j.has("waiter", 0), "the lock stays held, and shows no foreign PID")
		c.must(container.Kill())
		waiter.want(0)
		expectHandoff(t, j)
	})
}
