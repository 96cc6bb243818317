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
		c, list := startConfiguredHosts(t, hostOptions{members: hosts(1), ttl: shortTTL}), hosts(3)
		c.Faults().Isolate("h1")
		c.awaitPartition("h3", "h1")
		c.jobs.contend(c.options.ttl/4, list...)
		c.found(list, "h2", "h3")
		c.awaitMembers("h2", "waits for h1")
		time.Sleep(5 * c.options.ttl)
		expect(t, c.jobs.holds("h2", "h3") == 0, "%d locks at the new hosts, and %d at h1", c.jobs.holds("h2", "h3"), c.jobs.holds("h1"))
		c.Faults().Heal()
		c.reload(list, "h1")
		c.awaitVoters(list, list...)
		c.jobs.awaitMore(0, "h2")
		c.jobs.expectSafe()
	})
}

// h3 is down while h4 and h5 join. It returns in a partition, in the middle of a second change in
// which h6 and h7 are to replace them. Each side is a majority of its own peers.
func TestMemberSleepsThroughAChange(t *testing.T) {
	needsHosts(t)
	check(t, func(t testing.TB) {
		first, second := hosts(5), append(hosts(3), "h6", "h7")
		c := startConfiguredHosts(t, hostOptions{members: hosts(3), ttl: shortTTL})
		c.kill("h3")
		c.start(first, "h4", "h5")
		c.reload(first, "h1")
		c.reload(first, "h2")
		c.awaitVoters(first, "h1", "h2", "h4", "h5")
		c.start(second, "h6", "h7")
		c.reload(second, "h2")
		c.outwait()
		c.Faults().Isolate("h1", "h4", "h5")
		c.awaitPartition("h7", "h5")
		c.kill("h6", "h7")
		c.start(second, "h3", "h6", "h7")
		c.jobs.contend(c.options.ttl/4, "h1", "h6")
		c.jobs.awaitMore(0, "h1")
		time.Sleep(10 * c.options.ttl)
		expect(t, c.jobs.holds("h6") == 0, "%d locks in the minority, and %d in the majority", c.jobs.holds("h6"), c.jobs.holds("h1"))
		c.Faults().Heal()
		c.reload(second, "h1")
		c.awaitVoters(second, second...)
		c.jobs.awaitMore(0, "h6")
		c.jobs.expectSafe()
	})
}

// A copy of h3 runs beside the original, with the same credentials and copied files.
func TestCopiedMember(t *testing.T) {
	needsHosts(t)
	check(t, func(t testing.TB) {
		c := startConfiguredHosts(t, hostOptions{members: hosts(3), ttl: shortTTL})
		c.sh("cp -a h3 " + spare)
		c.startTwin()
		c.jobs.contend(c.options.ttl/4, "h1", spare)
		c.awaitMembers("h2", "Warning: h3 runs twice")
		time.Sleep(5 * c.options.ttl)
		c.jobs.awaitMore(c.jobs.holds("h1"), "h1")
		expect(t, c.membership(spare).Role == "learner", "the copy is a %s", c.membership(spare).Role)
		c.must(c.Check("h3"))
		c.jobs.expectSafe()
	})
}

// A block-level clone cannot be told from the original, so it is outside the guarantees. But a
// member that sees both processes must warn. Hard links imitate the clone.
func TestClonedMemberIsReported(t *testing.T) {
	needsHosts(t)
	check(t, func(t testing.TB) {
		c := startConfiguredHosts(t, hostOptions{members: hosts(3), ttl: shortTTL})
		c.sh("cp -al h3 " + spare)
		c.startTwin()
		c.awaitMembers("h2", "Warning: h3 runs twice")
	})
}

// startTwin starts a second h3 on the spare host. It cannot reach h1, and only its own peers have
// its address.
func (c *cluster) startTwin() {
	c.partition([]string{"h1"}, []string{spare})
	c.awaitPartition(spare, "h1")
	c.start([]string{"h1", "h2", "h3=" + c.address(spare)}, spare)
}

// A client with a much longer lease TTL runs in the first seconds of a cluster. It uses the
// members' TTL, and does not affect other nodes.
func TestClientWithALongTTL(t *testing.T) {
	needsHosts(t)
	check(t, func(t testing.TB) {
		c := startConfiguredHosts(t, hostOptions{members: hosts(3), ttl: ttl})
		job := c.lineUp("job", "h1", "h2")
		c.options.ttl = 5 * time.Minute
		c.start(hosts(3), clientHost)
		c.options.ttl = ttl
		c.lock(clientHost, "own", "--", "true").want(0)
		c.kill(clientHost)
		c.lock("h3", "other", "--wait", "3s", "--", "true").want(0)
		c.expectServed(job)
	})
}
