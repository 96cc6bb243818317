//go:build acceptance && linux

package acceptance

import (
	"fmt"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/fleet"
	"github.com/treequorum/dmutex/cmd/internal/poll"
)

// startWithLongTTL starts three members with a TTL of 10 s, the clients "leader" and "standby" with
// 500 ms, and the client "batch" without a TTL.
func startWithLongTTL(t testing.TB) *cluster {
	t.Helper()
	clients := []string{"leader", "standby", "batch"}
	c := start(t, fleet.Config{Members: fleet.Names(3), Others: clients, Flags: func(name string) []string {
		switch {
		case name == "batch":
			return []string{"--insecure", "--client"}
		case slices.Contains(clients, name):
			return []string{"--insecure", "--client", "--ttl", "500ms"}
		}
		return []string{"--insecure", "--ttl", "10s"}
	}})
	for _, name := range clients {
		c.launch(name)
	}
	c.awaitReady(clients...)
	return c
}

// The lock of a client with a short TTL moves within a second after its agent is killed.
func TestShortTTLFailsOver(t *testing.T) {
	check(t, func(t testing.TB) {
		c := startWithLongTTL(t)
		var took []time.Duration
		for i := range 10 {
			took = append(took, c.failOver(fmt.Sprint("leader", i), []string{"standby", "batch", "n1"}[i%3]))
			c.launch("leader")
			c.awaitReady("leader")
		}
		t.Logf("     next holder after kill -9, 10 times: %s (min / median / max)", span(took))
		within(t, "the median", took[len(took)/2], time.Second)
	})
}

// failOver kills the agent "leader" while it holds a lock, and returns when the command of a waiter
// on another agent has started.
func (c *cluster) failOver(lock, waitsOn string) time.Duration {
	c.t.Helper()
	round := &contest{cluster: c, journal: newJournal(c.t)}
	round.holder = c.hold("leader", lock, round.journal)
	round.waiter = c.lock(waitsOn, lock, round.journal.worker("waiter", 0)...)
	poll.Until(c.t, patience, "the waiter", func() bool {
		s, err := c.Client(waitsOn).Status(c.t.Context())
		return err == nil && s.Waiting > 0 || round.journal.has("waiter", 0)
	})
	killed := time.Now()
	c.kill("leader")
	round.holder.want(70)
	_, next := round.turns()
	expect(c.t, overlaps(round.journal.entries(c.t)) == 0, "the commands of %s did not overlap", lock)
	return next.at.Sub(killed)
}

// A job with the members' TTL survives an outage that ends the lease of a client with a short TTL.
func TestLongTTLOutlastsAnOutage(t *testing.T) {
	needsHosts(t)
	check(t, func(t testing.TB) {
		s := startSite(t, setup{ttl: 10 * time.Second}, hosts(3))
		s.ttl = 500 * time.Millisecond
		s.start(hosts(3), clientHost)
		s.awaitReady(clientHost)
		leader := s.hold(clientHost, "leader", newJournal(t))
		job := s.hold("h1", "job", newJournal(t))
		s.outage(5 * time.Second)
		leader.want(70)
		time.Sleep(5 * time.Second) // A lease that was not renewed after the outage has now expired.
		s.must(job.Signal(syscall.SIGTERM))
		job.want(0)
	})
}
