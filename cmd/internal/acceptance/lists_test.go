//go:build acceptance && linux

package acceptance

import (
	"os"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/stall"
	"github.com/treequorum/dmutex/dmutex"
)

// way is how an agent that runs gets a list.
type way func(s *site, list []string, name string)

// alone is check for a busy site, whose waits would otherwise be those for a processor.
func alone(t *testing.T, f func(t testing.TB)) {
	t.Helper()
	needsHosts(t)
	stall.Try(t, f)
}

func bothWays(t *testing.T, f func(t testing.TB, give way)) {
	t.Helper()
	for name, give := range map[string]way{"restart": (*site).restart, "SIGHUP": (*site).reload} {
		t.Run(name, func(t *testing.T) { alone(t, func(t testing.TB) { f(t, give) }) })
	}
}

// startBusy starts a site with distant hosts, whose agents hold locks and take others all the while.
// One is a client, which keeps the first list and its lock to the end.
func startBusy(t testing.TB, state bool, list []string) *site {
	t.Helper()
	return startSite(t, setup{ttl: ttl, state: state, roundTrip: *roundTrip}, list).busy(list)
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

// change starts the new members, gives the list to those that stay, one after the other, and stops
// the rest when one list is in force.
func (s *site) change(from, to []string, give way) {
	s.t.Helper()
	began, added := time.Now(), without(to, from)
	s.start(to, added...)
	s.serve(added...)
	for _, name := range without(to, added) {
		give(s, to, name)
		time.Sleep(s.ttl / 10) // an operator's way to the next host; nothing answers a signal
		s.serve(name)
	}
	s.awaitOneList(to...)
	s.t.Logf("ok   %v to %v: one list in force after %.1f s", from, to, time.Since(began).Seconds())
	s.retire(without(from, to)...)
	time.Sleep(s.ttl) // what the old list has granted runs out
}

// Three members grow to five and seven, and shrink again.
func TestGrowAndShrink(t *testing.T) {
	bothWays(t, func(t testing.TB, give way) {
		list := hosts(3)
		s := startBusy(t, true, list)
		for _, n := range []int{5, 7, 5, 3} {
			s.change(list, hosts(n), give)
			list = hosts(n)
		}
		s.jobs.expectUndisturbed()
	})
}

// h8 takes the place of h7, which runs until the change is over.
func TestReplaceLiveHost(t *testing.T) {
	bothWays(t, func(t testing.TB, give way) {
		s := startBusy(t, true, hosts(7))
		s.change(hosts(7), append(hosts(6), "h8"), give)
		s.jobs.expectUndisturbed()
	})
}

// h8 takes the place of h7, which has just died.
func TestReplaceDeadHost(t *testing.T) {
	bothWays(t, func(t testing.TB, give way) {
		s := startBusy(t, true, hosts(7))
		s.die("h7")
		s.change(hosts(6), append(hosts(6), "h8"), give) // there is no h7 to stop
		s.jobs.expectUndisturbed()
	})
}

// The name of a dead host is given to another one, with another address. No other agent is touched.
func TestReplaceUnderSameName(t *testing.T) {
	alone(t, func(t testing.TB) {
		s := startBusy(t, true, hosts(3))
		s.die("h3")
		began := time.Now()
		s.publish([]string{"h1", "h2", spare})
		s.start(hosts(3), spare)
		s.serve(spare)
		for _, name := range []string{"h1", "h2", clientHost} {
			s.awaitAllUp(name)
		}
		t.Logf("ok   all have found the new h3 after %.1f s", time.Since(began).Seconds())
		time.Sleep(ttl)
		s.retire("h2") // from now on each lock needs the new one
		time.Sleep(2 * ttl)
		s.jobs.expectUndisturbed()
	})
}

// A StatefulSet without volumes goes from three pods to five: first the new ones, then the old ones
// from the last to the first. It waits for nothing but /readyz of each.
func TestStatefulSet(t *testing.T) {
	alone(t, func(t testing.TB) {
		s, list := startBusy(t, false, hosts(3)), hosts(5)
		began := time.Now()
		for _, pod := range []string{"h4", "h5"} {
			s.start(list, pod)
			s.serve(pod)
		}
		for _, pod := range []string{"h3", "h2", "h1"} {
			s.restart(list, pod)
			s.serve(pod)
		}
		s.awaitOneList(list...)
		t.Logf("ok   one list in force after %.1f s", time.Since(began).Seconds())
		time.Sleep(ttl) // what the old list has granted runs out
		s.jobs.expectUndisturbed()
		s.retire("h1", "h2") // which the old list could not do without
		s.lock(clientHost, "last", "--wait", "10s", "--", "true").want(0)
	})
}

// Three of five are gone. Nothing tells that from a cut, behind which they go on locking: so they
// do here while the operator tries what must not work.
func TestMajorityGone(t *testing.T) {
	const advice = "they may be partitioned from this node and still grant locks"
	needsHosts(t)
	check(t, func(t testing.TB) {
		gone, list := hosts(5)[2:], append(hosts(2), "h6")
		s := startSite(t, setup{ttl: shortTTL, state: true}, hosts(5))
		s.Faults().Isolate(gone...)
		s.awaitMembers("h1", advice)
		s.jobs.contend(s.ttl/4, "h1", "h2", "h3", "h6")
		inVain := func(what string) {
			time.Sleep(7 * s.ttl) // after 5T members give up waiting for the tokens of a former list
			always(t, s.jobs.holds(list...) == 0, "%s: %d locks, and %d behind the cut", what, s.jobs.holds(list...), s.jobs.holds(gone...))
			s.awaitMembers("h1", advice)
			s.awaitMembers("h6", "no lock can be acquired")
		}
		s.start(list, "h6")
		s.restart(list, "h1")
		s.restart(list, "h2")
		inVain("restarted one by one")
		s.stop(list...)
		s.start(list, list...)
		inVain("all stopped and started, files kept")

		s.kill(gone...)
		began := time.Now()
		s.stop(list...)
		for _, name := range list {
			s.must(os.Remove(s.path(name, dmutex.ListFile)))
		}
		s.start(list, list...)
		for _, name := range list {
			s.jobs.awaitMore(0, name)
		}
		t.Logf("ok   all stopped, files removed, all started: each has had a lock after %.1f s", time.Since(began).Seconds())
		s.awaitOneList(list...)
		s.jobs.expectSafe()
	})
}

// T goes from 3 s to 1 s by a rolling restart, while h1 still counts on what the others granted
// for 3 s. They hear of the longer T from h1, or find it in their files.
func TestLowerTTL(t *testing.T) {
	needsHosts(t)
	t.Parallel()
	for name, with := range map[string]struct{ state, cut bool }{
		"no state": {}, "state": {state: true}, "state, holder partitioned": {state: true, cut: true},
	} {
		t.Run(name, func(t *testing.T) {
			check(t, func(t testing.TB) {
				s := startSite(t, setup{ttl: ttl, state: with.state}, hosts(3))
				s.jobs.contend(forever, "h1")
				s.jobs.awaitMore(3, "h1")
				s.jobs.contend(moment, "h2", "h3")
				if with.cut {
					s.Faults().Isolate("h1")
				}
				s.ttl = shortTTL
				s.restart(hosts(3), "h3") // nobody can wait for it: alone with its T it is never ready
				s.restart(hosts(3), "h2")
				began := time.Now()
				s.jobs.awaitMore(0, "h2", "h3")
				t.Logf("     first lock under the new T %.1f s after the second restart", time.Since(began).Seconds())
				s.Faults().Heal()
				before := s.jobs.holds("h1")
				s.restart(hosts(3), "h1")
				s.jobs.awaitMore(before, "h1")
				s.jobs.expectSafe()
			})
		})
	}
}

// An agent that nobody else has on the list disturbs nobody, and is told what is wrong.
func TestOddList(t *testing.T) {
	alone(t, func(t testing.TB) {
		s := startBusy(t, true, hosts(3))
		s.start(hosts(4), "h4")
		s.serve("h4")
		s.awaitMembers("h4", "h1, h2, h3 still have the old one")
		s.stop("h4")
		s.awaitOneList(hosts(3)...)
		time.Sleep(ttl)
		s.jobs.expectUndisturbed()
	})
}
