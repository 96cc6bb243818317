//go:build acceptance && linux

package acceptance

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/chaos"
	"github.com/treequorum/dmutex/cmd/internal/fleet"
	"github.com/treequorum/dmutex/cmd/internal/stall"
	"github.com/treequorum/dmutex/dmutex/dmutextest"
)

// cut is what a holder and the next one saw of a cut.
type cut struct {
	told   time.Duration // from the last deadline to the word that the lock is lost
	margin time.Duration // from the command's last line to the next holder's begin
	ended  time.Duration // from the end of dmutex lock, which waits until all is dead, as far as it was seen
	next   time.Duration // from the cut to that
}

// A holder that is cut off for 3T, both ways and each way, is told at its deadline, and all of its
// command is dead before the next one has the lock.
func TestCutHolder(t *testing.T) {
	for _, way := range []struct {
		name    string
		out, in bool
	}{{"both ways", true, true}, {"is not heard", true, false}, {"hears nothing", false, true}} {
		t.Run(way.name, func(t *testing.T) {
			t.Parallel()
			var cuts []cut
			for range *cutRuns {
				stall.Try(t, func(t testing.TB) {
					seen := cutHolder(t, func(from, to string) dmutextest.Link {
						return dmutextest.Link{Cut: from == "n1" && way.out || to == "n1" && way.in}
					})
					if !t.Failed() {
						cuts = append(cuts, seen)
					}
				})
			}
			t.Logf("     least, median and most of %d cuts: last line before the next command's by %s; lock's own end, by %s; next one after the cut %s",
				len(cuts), spread(cuts, func(c cut) time.Duration { return c.margin }),
				spread(cuts, func(c cut) time.Duration { return c.ended }), spread(cuts, func(c cut) time.Duration { return c.next }))
			slowest := slices.MaxFunc(cuts, func(a, b cut) int { return int(a.told - b.told) })
			within(t, "loss told after the deadline, at most", slowest.told, 100*time.Millisecond)
		})
	}
}

// spread prints least, median and most.
func spread(cuts []cut, of func(cut) time.Duration) string {
	var all []time.Duration
	for _, c := range cuts {
		all = append(all, of(c))
	}
	return span(all)
}

// cutHolder cuts n1 off, which holds a lock for which n3 waits.
func cutHolder(t testing.TB, links func(from, to string) dmutextest.Link) cut {
	t.Helper()
	c := start(t, fleet.Config{Members: fleet.Names(3), Network: fleet.Relays, Flags: func(string) []string {
		return []string{"--profile", "local", "--ttl", cutTTL.String()}
	}})
	j := newJournal(t)
	holder := c.lock("n1", "job", "--", "sh", "-c", stubborn(j))
	waitFor(t, "the holder's command", func() bool { return j.has("holder", 0) })
	probe := c.acquire("n1", "probe") // over the API, which tells deadlines
	defer probe.Release()
	waiter := c.lock("n3", "job", j.worker("waiter", 0)...)
	time.Sleep(*cutTTL) // both are ordinary by now
	cutAt := time.Now()
	c.Faults().SetAll(links)
	defer time.AfterFunc(3**cutTTL, c.Faults().Heal).Stop()
	var seen cut
	select {
	case <-probe.Lost():
		seen.told = c.Now() - probe.Deadline()
	case <-time.After(patience):
		t.Fatal("a holder is not told of its loss")
	}
	holder.want(70)
	waiter.want(0)
	entries := j.entries(t)
	end, next := by(entries, "holder"), by(entries, "waiter")[0]
	seen.margin, seen.ended, seen.next = next.at.Sub(end[len(end)-1].at), next.at.Sub(holder.ended), next.at.Sub(cutAt)
	expect(t, seen.margin > 0 && overlaps(entries) == 0, "all of the command was dead %.3f s before the next one began", seen.margin.Seconds())
	return seen
}

// stubborn writes a line each 50 ms, ignores TERM, and has a child that does both, too.
func stubborn(j journal) string {
	return strings.Join([]string{
		"trap '' TERM", j.say("holder"), "say in",
		"(while :; do say tick; sleep 0.05; done) &",
		"while :; do say tick; sleep 0.05; done",
	}, "\n")
}

// acquire takes a lock over the API.
func (c *cluster) acquire(agent, lock string) chaos.Lease {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), patience)
	defer cancel()
	lease, err := c.Acquire(ctx, agent, lock)
	if err != nil {
		c.t.Fatal(err)
	}
	return lease
}
