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
type applyFunc func(s *site, list []string, name string)

// alone is like check, but does not run in parallel. A busy site would otherwise measure how long
// it waits for a processor.
func alone(t *testing.T, f func(t testing.TB)) {
	t.Helper()
	needsHosts(t)
	stall.Try(t, f)
}

// bothWays runs a test once with restarts and once with reloads.
func bothWays(t *testing.T, f func(t testing.TB, apply applyFunc)) {
	t.Helper()
	for name, apply := range map[string]applyFunc{"restart": (*site).restart, "reload": (*site).reload} {
		t.Run(name, func(t *testing.T) { alone(t, func(t testing.TB) { f(t, apply) }) })
	}
}

// startBusy starts a site with distant hosts. Each agent holds one lock and keeps acquiring others.
// One agent is a client, which keeps its first peers and its lock until the test ends.
func startBusy(t testing.TB, list []string) *site {
	t.Helper()
	return startSite(t, setup{ttl: ttl, roundTrip: *roundTrip}, list).busy(list)
}

func (s *site) busy(list []string) *site {
	s.t.Helper()
	s.start(list, clientHost)
	s.serve(clientHost)
	s.jobs.awaitMore(0, clientHost)
	s.serve(list...)
	s.jobs.running.Go(s.jobs.stream)
	return s
}

// change starts the new members, and gives the new peers to the old ones, one after the other. It
// stops the removed members as soon as they are no longer voters.
func (s *site) change(from, to []string, apply applyFunc) {
	s.t.Helper()
	began, added := time.Now(), without(to, from)
	s.start(to, added...)
	for _, name := range from {
		apply(s, to, name)
		s.serve(name)
	}
	s.awaitVoters(to, to...)
	s.t.Logf("ok   %v to %v: committed after %.1f s", from, to, time.Since(began).Seconds())
	s.retire(without(from, to)...)
	s.serve(to...)
	time.Sleep(s.ttl) // A lease that still depended on the removed members would end now.
}

// Three members grow to five and to seven, and shrink to three again.
func TestGrowAndShrink(t *testing.T) {
	bothWays(t, func(t testing.TB, apply applyFunc) {
		list := hosts(3)
		s := startBusy(t, list)
		for _, n := range []int{5, 7, 3} {
			s.change(list, hosts(n), apply)
			list = hosts(n)
		}
		s.jobs.expectUndisturbed()
	})
}

// All three members are replaced in one edit. The client follows, although all its peers are gone.
func TestReplaceAll(t *testing.T) {
	bothWays(t, func(t testing.TB, apply applyFunc) {
		s := startBusy(t, hosts(3))
		s.change(hosts(3), hosts(6)[3:], apply)
		s.jobs.expectUndisturbed()
	})
}

// h4 replaces h3, which has just died.
func TestReplaceUnderNewName(t *testing.T) {
	alone(t, func(t testing.TB) {
		s := startBusy(t, hosts(3))
		s.die("h3")
		s.change(hosts(2), append(hosts(2), "h4"), (*site).reload)
		s.jobs.expectUndisturbed()
	})
}

// A host with another address and an empty disk takes the name of a dead host. No other agent is
// touched.
func TestReplaceUnderSameName(t *testing.T) {
	alone(t, func(t testing.TB) {
		s := startBusy(t, hosts(3))
		s.die("h3")
		began := time.Now()
		s.publish([]string{"h1", "h2", spare})
		s.start(hosts(3), spare)
		s.serve(spare)
		t.Logf("ok   the new h3 is ready after %.1f s", time.Since(began).Seconds())
		for _, name := range []string{"h1", "h2", clientHost} {
			s.awaitAllUp(name)
		}
		s.retire("h2") // From now on each lock needs the new h3.
		time.Sleep(2 * ttl)
		s.jobs.expectUndisturbed()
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
		s, list := startBusy(t, hosts(3)), hosts(5)
		s.retire("h3")
		s.volumes = map[string]string{spare: "h3"}
		s.start(list, spare)
		for began := time.Now(); time.Since(began) < 4*ttl; time.Sleep(moment) {
			if _, ready := s.readyz(spare); ready {
				t.Fatalf("FAIL h3 is ready %.1f s after its start, but no voter can reach it", time.Since(began).Seconds())
			}
		}
		reason, _ := s.readyz(spare)
		t.Logf("ok   h3 is not ready while DNS has its old address: %s", reason)
		s.publish(slices.Concat(hosts(2), []string{spare}, list[3:]))
		s.serve(spare)
		time.Sleep(minReady)
		for _, pod := range []string{"h2", "h1"} {
			s.retire(pod) // A pod returns too late for a clean restart.
			time.Sleep(ttl)
			s.start(list, pod)
			s.serve(pod)
		}
		s.start(list, "h4", "h5")
		s.serve("h4", "h5")
		s.jobs.expectUndisturbed()
	})
}

// Three of five voters are gone. The survivors cannot distinguish that from a partition, so the
// three keep granting locks here while the operator tries what must not work.
func TestRecover(t *testing.T) {
	needsHosts(t)
	check(t, func(t testing.TB) {
		gone, list := hosts(5)[2:], append(hosts(2), "h6")
		s := startSite(t, setup{ttl: shortTTL}, hosts(5))
		s.Faults().Isolate(gone...)
		s.awaitPartition("h6", "h5")
		s.stop("h1", "h2")
		s.found(list, list...)
		s.jobs.contend(s.ttl/4, "h1", "h2", "h3", "h6")
		s.jobs.awaitMore(0, "h3")
		time.Sleep(5 * s.ttl)
		expect(t, s.jobs.holds(list...) == 0, "new peers and init: %d locks, and %d in the majority", s.jobs.holds(list...), s.jobs.holds(gone...))
		s.awaitMembers("h1", "no lock can be acquired here")
		before := s.token("h3")
		s.kill(gone...)

		recover := func(args ...string) *program {
			return s.dmutex("h1", slices.Concat([]string{"recover"}, s.flags("h1"), args)...)
		}
		recover("--yes").want(64) // The agent is still running.
		s.stop("h1")
		unconfirmed := recover()
		unconfirmed.want(64)
		expect(t, strings.Contains(unconfirmed.output(), "remove these voters: h2, h3, h4, h5"), "recover says what it would do")
		recover("--yes").want(0)
		began := time.Now()
		s.launch("h1")
		expectHigherToken(t, before, s.token("h1"))
		t.Logf("ok   first token %.1f s after the start of the recovered member", time.Since(began).Seconds())
		s.awaitVoters(list, list...)
		for _, name := range list {
			s.jobs.awaitMore(0, name)
		}
		s.jobs.expectSafe()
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
				s := startSite(t, setup{ttl: ttl}, hosts(3))
				s.jobs.contend(forever, "h1")
				s.jobs.awaitMore(3, "h1")
				s.jobs.contend(moment, "h2", "h3")
				if partitioned {
					s.Faults().Isolate("h1")
				}
				s.ttl = shortTTL
				s.restart(hosts(3), "h3") // It cannot become ready while no other member has its TTL.
				s.restart(hosts(3), "h2")
				began := time.Now()
				s.jobs.awaitMore(0, "h2", "h3")
				t.Logf("     first lock under the new TTL %.1f s after the second restart", time.Since(began).Seconds())
				s.Faults().Heal()
				before := s.jobs.holds("h1")
				s.restart(hosts(3), "h1")
				s.jobs.awaitMore(before, "h1")
				s.jobs.expectSafe()
			})
		})
	}
}

// An agent that no voter lists remains a learner. It disturbs nobody, and says what it waits for.
func TestUnlistedLearner(t *testing.T) {
	alone(t, func(t testing.TB) {
		s := startBusy(t, hosts(3))
		s.start(hosts(4), "h4")
		s.awaitMembers("h4", "h4 is listed by 0 of 3 voters")
		time.Sleep(2 * ttl)
		reason, ready := s.readyz("h4")
		expect(t, !ready && s.membership("h1").Configuration == 1, "h4 is not ready, and the voters are unchanged: %s", reason)
		s.jobs.expectUndisturbed()
	})
}
