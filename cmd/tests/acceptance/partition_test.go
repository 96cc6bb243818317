//go:build acceptance && linux

package acceptance

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/chaos"
	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
	"github.com/treequorum/dmutex/dmutex/lab"
)

// partitionTimes holds the measurements of one partition.
type partitionTimes struct {
	notified time.Duration // From the last deadline to the notification of the loss.
	margin   time.Duration // From the command's last line to the start of the next command.
	ended    time.Duration // From the observed exit of "dmutex lock" to the start of the next command.
	next     time.Duration // From the start of the partition to the start of the next command.
}

// A holder is partitioned for three lease TTLs, in one or both directions. It must be notified at
// its deadline, and all processes of its command must be dead before the next holder starts.
func TestPartitionedHolderStopsFirst(t *testing.T) {
	for _, way := range []struct {
		name    string
		out, in bool
	}{{"both ways", true, true}, {"cannot send", true, false}, {"cannot receive", false, true}} {
		t.Run(way.name, func(t *testing.T) {
			t.Parallel()
			var results []partitionTimes
			for range *cutRuns {
				stall.Try(t, func(t testing.TB) {
					seen := partitionHolder(t, func(from, to string) lab.Link {
						return lab.Link{Cut: from == "n1" && way.out || to == "n1" && way.in}
					})
					if !t.Failed() {
						results = append(results, seen)
					}
				})
			}
			t.Logf("     min / median / max of %d partitions: the next command started %s after the last line, %s after lock exited, and %s after the partition",
				len(results), spread(results, func(c partitionTimes) time.Duration { return c.margin }),
				spread(results, func(c partitionTimes) time.Duration { return c.ended }), spread(results, func(c partitionTimes) time.Duration { return c.next }))
			slowest := slices.MaxFunc(results, func(a, b partitionTimes) int { return int(a.notified - b.notified) })
			within(t, "longest delay from the deadline to the notification", slowest.notified, 100*time.Millisecond)
		})
	}
}

// spread formats the minimum, median and maximum of one measurement.
func spread(results []partitionTimes, of func(partitionTimes) time.Duration) string {
	var all []time.Duration
	for _, c := range results {
		all = append(all, of(c))
	}
	return span(all)
}

// partitionHolder partitions n1 while it holds a lock for which n3 waits.
func partitionHolder(t testing.TB, links func(from, to string) lab.Link) partitionTimes {
	t.Helper()
	c := startCluster(t, fleet.Config{Members: fleet.Names(3), Network: fleet.Relays, TTL: *cutTTL})
	j := newJournal(t)
	holder := c.lock("n1", "job", "--", "sh", "-c", stubborn(j))
	poll.Until(t, patience, "the holder's command", func() bool { return j.has("holder", 0) })
	probe := c.acquire("n1", "probe") // Unlike the command, the API reveals deadlines.
	defer probe.Release()
	waiter := c.lock("n3", "job", j.worker("waiter", 0)...)
	time.Sleep(*cutTTL) // Let both requests reach their steady state.
	cutAt := time.Now()
	c.Faults().SetAll(links)
	defer time.AfterFunc(3**cutTTL, c.Faults().Heal).Stop()
	var seen partitionTimes
	select {
	case <-probe.Lost():
		seen.notified = c.Now() - probe.Deadline()
	case <-time.After(patience):
		t.Fatal("the holder was not notified of its loss")
	}
	holder.want(70)
	waiter.want(0)
	entries := j.entries(t)
	end, next := by(entries, "holder"), by(entries, "waiter")[0]
	seen.margin, seen.ended, seen.next = next.at.Sub(end[len(end)-1].at), next.at.Sub(holder.ended), next.at.Sub(cutAt)
	expect(t, seen.margin > 0 && overlaps(entries) == 0, "all of the command was dead %.3f s before the next one began", seen.margin.Seconds())
	return seen
}

// stubborn returns a script that writes a line every 50 ms and ignores SIGTERM, as does its child.
func stubborn(j journal) string {
	return strings.Join([]string{
		"trap '' TERM", j.writerFunc("holder"), "say in",
		"(while :; do say tick; sleep 0.05; done) &",
		"while :; do say tick; sleep 0.05; done",
	}, "\n")
}

// acquire acquires a lock through the HTTP API.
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
