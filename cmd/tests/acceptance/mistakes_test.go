//go:build acceptance && linux

package acceptance

import (
	"testing"
	"time"
)

// The tests in this file make the mistakes that would give two holders, or stop all locks, if
// members did not agree on their configuration.

// A cluster grows from one member to three while the first member's port is closed. The new hosts
// must wait, even if init runs on them.
func TestGrowFromOneUnreachableMember(t *testing.T) {
	needsHosts(t)
	check(t, func(t testing.TB) {
		s, list := startSite(t, setup{ttl: shortTTL}, hosts(1)), hosts(3)
		s.Faults().Isolate("h1")
		s.awaitPartition("h3", "h1")
		s.jobs.contend(s.ttl/4, list...)
		s.found(list, "h2", "h3")
		s.awaitMembers("h2", "waits for h1")
		time.Sleep(5 * s.ttl)
		expect(t, s.jobs.holds("h2", "h3") == 0, "%d locks at the new hosts, and %d at h1", s.jobs.holds("h2", "h3"), s.jobs.holds("h1"))
		s.Faults().Heal()
		s.reload(list, "h1")
		s.awaitVoters(list, list...)
		s.jobs.awaitMore(0, "h2")
		s.jobs.expectSafe()
	})
}

// h3 is down while h4 and h5 join. It returns in a partition, in the middle of a second change in
// which h6 and h7 are to replace them. Each side is a majority of its own peers.
func TestMemberSleepsThroughAChange(t *testing.T) {
	needsHosts(t)
	check(t, func(t testing.TB) {
		first, second := hosts(5), append(hosts(3), "h6", "h7")
		s := startSite(t, setup{ttl: shortTTL}, hosts(3))
		s.kill("h3")
		s.start(first, "h4", "h5")
		s.reload(first, "h1")
		s.reload(first, "h2")
		s.awaitVoters(first, "h1", "h2", "h4", "h5")
		s.start(second, "h6", "h7")
		s.reload(second, "h2")
		s.outwait()
		s.Faults().Isolate("h1", "h4", "h5")
		s.awaitPartition("h7", "h5")
		s.kill("h6", "h7")
		s.start(second, "h3", "h6", "h7")
		s.jobs.contend(s.ttl/4, "h1", "h6")
		s.jobs.awaitMore(0, "h1")
		time.Sleep(10 * s.ttl)
		expect(t, s.jobs.holds("h6") == 0, "%d locks in the minority, and %d in the majority", s.jobs.holds("h6"), s.jobs.holds("h1"))
		s.Faults().Heal()
		s.reload(second, "h1")
		s.awaitVoters(second, second...)
		s.jobs.awaitMore(0, "h6")
		s.jobs.expectSafe()
	})
}

// A copy of h3 runs beside the original, with the same credentials and copied files.
func TestCopiedMember(t *testing.T) {
	needsHosts(t)
	check(t, func(t testing.TB) {
		s := startSite(t, setup{ttl: shortTTL}, hosts(3))
		s.sh("cp -a h3 " + spare)
		s.startTwin()
		s.jobs.contend(s.ttl/4, "h1", spare)
		s.awaitMembers("h2", "Warning: h3 runs twice")
		time.Sleep(5 * s.ttl)
		s.jobs.awaitMore(s.jobs.holds("h1"), "h1")
		expect(t, s.membership(spare).Role == "learner", "the copy is a %s", s.membership(spare).Role)
		s.must(s.Check("h3"))
		s.jobs.expectSafe()
	})
}

// A block-level clone cannot be told from the original, so it is outside the guarantees. But a
// member that sees both processes must warn. Hard links imitate the clone.
func TestClonedMemberIsReported(t *testing.T) {
	needsHosts(t)
	check(t, func(t testing.TB) {
		s := startSite(t, setup{ttl: shortTTL}, hosts(3))
		s.sh("cp -al h3 " + spare)
		s.startTwin()
		s.awaitMembers("h2", "Warning: h3 runs twice")
	})
}

// startTwin starts a second h3 on the spare host. It cannot reach h1, and only its own peers have
// its address.
func (s *site) startTwin() {
	s.partition([]string{"h1"}, []string{spare})
	s.awaitPartition(spare, "h1")
	s.start([]string{"h1", "h2", "h3=" + s.address(spare)}, spare)
}

// A client with a much longer lease TTL runs in the first seconds of a cluster. It uses the
// members' TTL, and does not affect other nodes.
func TestClientWithALongTTL(t *testing.T) {
	needsHosts(t)
	check(t, func(t testing.TB) {
		s := startSite(t, setup{ttl: ttl}, hosts(3))
		job := s.lineUp("job", "h1", "h2")
		s.ttl = 5 * time.Minute
		s.start(hosts(3), clientHost)
		s.ttl = ttl
		s.lock(clientHost, "own", "--", "true").want(0)
		s.kill(clientHost)
		s.lock("h3", "other", "--wait", "3s", "--", "true").want(0)
		s.expectServed(job)
	})
}
