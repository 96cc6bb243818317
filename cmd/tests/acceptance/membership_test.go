//go:build acceptance && linux

package acceptance

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
)

// applyFunc gives new peers to a running agent.
type applyFunc func(c *cluster, list []string, name string)

// alone is like check, but does not run in parallel. A busy cluster would otherwise measure how
// long it waits for a processor.
func alone(t *testing.T, f func(t testing.TB)) {
	t.Helper()
	needsHosts(t)
	stall.Try(t, f)
}

// bothWays runs a test once with restarts and once with reloads.
func bothWays(t *testing.T, f func(t testing.TB, apply applyFunc)) {
	t.Helper()
	for name, apply := range map[string]applyFunc{"restart": (*cluster).restart, "reload": (*cluster).reload} {
		t.Run(name, func(t *testing.T) { alone(t, func(t testing.TB) { f(t, apply) }) })
	}
}

// startBusy starts a cluster of distant hosts. Each agent holds one lock and keeps acquiring
// others. One agent is a client, which keeps its first peers and its lock until the test ends.
func startBusy(t testing.TB, list []string) *cluster {
	t.Helper()
	return startConfiguredHosts(t, hostOptions{members: list, ttl: ttl, roundTrip: *roundTrip}).keepBusy(list)
}

func (c *cluster) keepBusy(list []string) *cluster {
	c.t.Helper()
	c.start(list, clientHost)
	c.serve(clientHost)
	c.jobs.awaitMore(0, clientHost)
	c.serve(list...)
	c.jobs.running.Go(c.jobs.stream)
	return c
}

// change starts the new members, and gives the new peers to the old ones, one after the other. It
// stops the removed members as soon as they are no longer voters.
func (c *cluster) change(from, to []string, apply applyFunc) {
	c.t.Helper()
	began, added := time.Now(), without(to, from)
	c.start(to, added...)
	for _, name := range from {
		apply(c, to, name)
		c.serve(name)
	}
	c.awaitVoters(to, to...)
	c.t.Logf("ok   %v to %v: committed after %.1f s", from, to, time.Since(began).Seconds())
	c.retire(without(from, to)...)
	c.serve(to...)
	time.Sleep(c.options.ttl) // A lease that still depended on the removed members would end now.
}

// Three members grow to five and to seven, and shrink to three again.
func TestGrowAndShrink(t *testing.T) {
	bothWays(t, func(t testing.TB, apply applyFunc) {
		list := hosts(3)
		c := startBusy(t, list)
		for _, n := range []int{5, 7, 3} {
			c.change(list, hosts(n), apply)
			list = hosts(n)
		}
		c.jobs.expectUndisturbed()
	})
}

// All three members are replaced in one edit. The client follows, although all its peers are gone.
func TestReplaceAll(t *testing.T) {
	bothWays(t, func(t testing.TB, apply applyFunc) {
		c := startBusy(t, hosts(3))
		c.change(hosts(3), hosts(6)[3:], apply)
		c.jobs.expectUndisturbed()
	})
}

// h4 replaces h3, which has just died.
func TestReplaceUnderNewName(t *testing.T) {
	alone(t, func(t testing.TB) {
		c := startBusy(t, hosts(3))
		c.die("h3")
		c.change(hosts(2), append(hosts(2), "h4"), (*cluster).reload)
		c.jobs.expectUndisturbed()
	})
}

// A host with another address and an empty disk takes the name of a dead host. No other agent is
// touched.
func TestReplaceUnderSameName(t *testing.T) {
	alone(t, func(t testing.TB) {
		c := startBusy(t, hosts(3))
		c.die("h3")
		began := time.Now()
		c.publish([]string{"h1", "h2", spare})
		c.start(hosts(3), spare)
		c.serve(spare)
		t.Logf("ok   the new h3 is ready after %.1f s", time.Since(began).Seconds())
		for _, name := range []string{"h1", "h2", clientHost} {
			c.awaitAllUp(name)
		}
		c.retire("h2") // From now on each lock needs the new h3.
		time.Sleep(2 * ttl)
		c.jobs.expectUndisturbed()
	})
}

// During a rolling update of a StatefulSet, h3 returns with its volume at a new address, while DNS
// still has the old one. If h3 were ready before a majority can reach it, the update would stop h2
// too early.
func TestSlowDNS(t *testing.T) {
	// h3 is ready as soon as one other voter reaches it, but each host has a cache of its own. So the
	// update also waits for a time that must exceed the 5 s for which Go caches /etc/hosts.
	const minReady = 6 * time.Second
	alone(t, func(t testing.TB) {
		c, list := startBusy(t, hosts(3)), hosts(5)
		c.retire("h3")
		c.stateOf = map[string]string{spare: "h3"}
		c.start(list, spare)
		for began := time.Now(); time.Since(began) < 4*ttl; time.Sleep(moment) {
			if _, ready := c.readyz(spare); ready {
				t.Fatalf("FAIL h3 is ready %.1f s after its start, but no voter can reach it", time.Since(began).Seconds())
			}
		}
		reason, _ := c.readyz(spare)
		t.Logf("ok   h3 is not ready while DNS has its old address: %s", reason)
		c.publish(slices.Concat(hosts(2), []string{spare}, list[3:]))
		c.serve(spare)
		time.Sleep(minReady)
		for _, pod := range []string{"h2", "h1"} {
			c.retire(pod) // A pod returns too late for a clean restart.
			time.Sleep(ttl)
			c.start(list, pod)
			c.serve(pod)
		}
		c.start(list, "h4", "h5")
		c.serve("h4", "h5")
		c.jobs.expectUndisturbed()
	})
}

// Three of five voters are gone. The survivors cannot distinguish that from a partition, so the
// three keep granting locks here while the operator tries what must not work.
func TestRecover(t *testing.T) {
	needsHosts(t)
	check(t, func(t testing.TB) {
		gone, list := hosts(5)[2:], append(hosts(2), "h6")
		c := startConfiguredHosts(t, hostOptions{members: hosts(5), ttl: shortTTL})
		c.Faults().Isolate(gone...)
		c.awaitPartition("h6", "h5")
		c.stop("h1", "h2")
		c.found(list, list...)
		c.jobs.contend(c.options.ttl/4, "h1", "h2", "h3", "h6")
		c.jobs.awaitMore(0, "h3")
		time.Sleep(5 * c.options.ttl)
		expect(t, c.jobs.holds(list...) == 0, "new peers and init: %d locks, and %d in the majority", c.jobs.holds(list...), c.jobs.holds(gone...))
		c.awaitMembers("h1", "no lock can be acquired here")
		before := c.token("h3")
		c.kill(gone...)

		recover := func(args ...string) *program {
			return c.dmutex("h1", slices.Concat([]string{"recover"}, c.flags("h1"), args)...)
		}
		recover("--yes").want(64) // The agent is still running.
		c.stop("h1")
		unconfirmed := recover()
		unconfirmed.want(64)
		expect(t, strings.Contains(unconfirmed.output(), "remove these voters: h2, h3, h4, h5"), "recover says what it would do")
		recover("--yes").want(0)
		began := time.Now()
		c.launch("h1")
		expectHigherToken(t, before, c.token("h1"))
		t.Logf("ok   first token %.1f s after the start of the recovered member", time.Since(began).Seconds())
		c.awaitVoters(list, list...)
		for _, name := range list {
			c.jobs.awaitMore(0, name)
		}
		c.jobs.expectSafe()
	})
}

// A rolling restart lowers the lease TTL from 3 s to 1 s, while h1 still relies on grants that last
// 3 s. The other members find the longer TTL in their state directories.
func TestLowerTTL(t *testing.T) {
	needsHosts(t)
	t.Parallel()
	for name, partitioned := range map[string]bool{"holder connected": false, "holder partitioned": true} {
		t.Run(name, func(t *testing.T) {
			check(t, func(t testing.TB) {
				c := startConfiguredHosts(t, hostOptions{members: hosts(3), ttl: ttl})
				c.jobs.contend(forever, "h1")
				c.jobs.awaitMore(3, "h1")
				c.jobs.contend(moment, "h2", "h3")
				if partitioned {
					c.Faults().Isolate("h1")
				}
				c.options.ttl = shortTTL
				c.restart(hosts(3), "h3") // It cannot become ready while no other member has its TTL.
				c.restart(hosts(3), "h2")
				began := time.Now()
				c.jobs.awaitMore(0, "h2", "h3")
				t.Logf("     first lock under the new TTL %.1f s after the second restart", time.Since(began).Seconds())
				c.Faults().Heal()
				before := c.jobs.holds("h1")
				c.restart(hosts(3), "h1")
				c.jobs.awaitMore(before, "h1")
				c.jobs.expectSafe()
			})
		})
	}
}

// An agent that no voter lists remains a learner. It disturbs nobody, and says what it waits for.
func TestUnlistedLearner(t *testing.T) {
	alone(t, func(t testing.TB) {
		c := startBusy(t, hosts(3))
		c.start(hosts(4), "h4")
		c.awaitMembers("h4", "h4 is listed by 0 of 3 voters")
		time.Sleep(2 * ttl)
		reason, ready := c.readyz("h4")
		expect(t, !ready && c.membership("h1").Configuration == 1, "h4 is not ready, and the voters are unchanged: %s", reason)
		c.jobs.expectUndisturbed()
	})
}
