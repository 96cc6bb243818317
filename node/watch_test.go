package node

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/treequorum/dmutex/node/lab/testsize"
)

func (c *cluster) watch(name, lock string) {
	c.tb.Helper()
	c.nodes[name].Watch(c.clock(name), lock)
	c.collect(name)
}

// shown returns what each EventHolders of a node has reported: the labels of the holders, or the
// failure.
func (c *cluster) shown(name string) []string {
	var all []string
	for _, e := range c.events[name] {
		if e.Type == EventHolders {
			var labels []string
			for _, h := range e.Holders {
				labels = append(labels, h.Label)
			}
			all = append(all, string(e.Failure)+strings.Join(labels, "+"))
		}
	}
	return all
}

func (c *cluster) mustShow(name string, want ...string) {
	c.tb.Helper()
	if got := c.shown(name); !slices.Equal(got, want) {
		c.tb.Fatalf("node %s has shown %q, want %q", name, got, want)
	}
}

// watchedCluster returns a cluster in which the client w watches the lock L, and the client x holds
// it.
func watchedCluster(t *testing.T, members int) (*cluster, CallID) {
	t.Helper()
	c := readyCluster(t, members, nil)
	for _, name := range []string{"w", "x", "y"} {
		c.start(name)
	}
	c.run(oneT / 10)
	c.watch("w", lockL)
	c.run(oneT / 10)
	call := c.lockWith("x", lockL, CallOptions{Label: "x"})
	c.run(oneT / 10)
	c.mustShow("w", "", "x")
	return c, call
}

func TestR63_ObserverLearnsOfAHandoffInTwoRoundTrips(t *testing.T) {
	for _, members := range []int{3, 7, 15} {
		c, first := watchedCluster(t, members)
		c.lockWith("y", lockL, CallOptions{Label: "y"})
		c.run(oneT / 10)
		c.unlock("x", first)
		c.run(4 * c.delay)
		c.mustShow("w", "", "x", "", "y")
	}
}

func TestR63_WatchedLockIsNotCached(t *testing.T) {
	c, call := watchedCluster(t, 3)
	for range 2 * DefaultLimits().CacheAfter {
		c.unlock("x", call)
		if c.nodes["x"].requester.table.cached > 0 {
			t.Fatal("the lock is cached")
		}
		call = c.lock("x", lockL)
		c.run(oneT / 100)
	}
}

func TestR61_WatchFindsAnEarlierHolder(t *testing.T) {
	for _, members := range []int{3, 7} {
		c := readyCluster(t, members, nil)
		c.lockWith("a", lockL, CallOptions{Label: "a"})
		c.run(oneT / 10)
		c.watch("c", lockL)
		c.run(4 * c.delay)
		c.mustShow("c", "a") // The first report must not say that the lock is free.
	}
}

func TestR61_LostReleaseIsNoticed(t *testing.T) {
	c, call := watchedCluster(t, 3)
	c.filter = func(m *Message) verdict { return when(m.Type == MsgRelease, drop) }
	c.unlock("x", call)
	c.run(oneT/4 + 3*c.delay)
	c.mustShow("w", "", "x", "")
}

func TestR61_ReportsAreRateLimited(t *testing.T) {
	c, call := watchedCluster(t, 3)
	c.reset()
	for i := range 200 {
		c.unlock("x", call)
		call = c.lockWith("x", lockL, CallOptions{Label: fmt.Sprint(i)})
		c.run(10 * Millisecond)
	}
	// Each member may send a burst of one second, two seconds' worth of reports, and four replies.
	if _, sent := c.count(); sent[MsgWatchReply] > 3*(3*updatesPerSecond+5) {
		t.Errorf("the members sent %d reports in two seconds", sent[MsgWatchReply])
	}
	c.run(Second / updatesPerSecond)
	if got := c.shown("w"); got[len(got)-1] != "199" {
		t.Errorf("the last holder shown is %q, want 199", got[len(got)-1])
	}
}

func TestR61_MembersForgetAWatch(t *testing.T) {
	c, _ := watchedCluster(t, 3)
	c.nodes["w"].Unwatch(c.clock("w"), lockL)
	c.run(oneT + oneT/4)
	if n := c.nodes["a"]; len(n.member.watchTable.watched) > 0 || len(n.member.sessions.byName["w"][0].watches) > 0 {
		t.Errorf("member a still serves the watches %q", sortedKeys(n.member.watchTable.watched))
	}
}

func TestR62_ObserverShowsReadersAndSlots(t *testing.T) {
	for _, opt := range []CallOptions{{Shared: true}, {Limit: 2}} {
		c := readyCluster(t, 3, nil)
		c.watch("c", lockL)
		for _, name := range c.names {
			opt.Label = "job"
			c.lockWith(name, lockL, opt)
			c.run(oneT / 10)
		}
		want := map[bool]string{true: "job+job+job", false: "job+job"}[opt.Shared]
		if got := c.shown("c"); got[len(got)-1] != want {
			t.Errorf("%+v: got %q, want it to end with %q", opt, got, want)
		}
	}
}

func TestR62_ObserverWithoutAMajorityReportsThatOnce(t *testing.T) {
	c, _ := watchedCluster(t, 3)
	c.filter = func(m *Message) verdict { return when(m.To == "w" && m.From != "a", drop) }
	c.run(oneT * 3 / 4)
	c.mustShow("w", "", "x", "no_quorum")
	c.run(2 * oneT)
	c.filter = nil
	c.run(oneT)
	c.mustShow("w", "", "x", "no_quorum", "x")
}

func TestR62_OneLostReplyChangesNothing(t *testing.T) {
	c, _ := watchedCluster(t, 3)
	lost := map[string]bool{}
	c.filter = func(m *Message) verdict {
		first := m.Type == MsgWatchReply && !lost[m.From]
		lost[m.From] = lost[m.From] || first
		return when(first, drop)
	}
	c.run(3 * oneT)
	c.mustShow("w", "", "x")
}

func TestR62_LateReportDoesNotBringAHolderBack(t *testing.T) {
	c, call := watchedCluster(t, 3)
	c.filter = func(m *Message) verdict { return when(m.Type == MsgWatchReply, hold) }
	c.run(oneT * 2 / 5)
	c.filter = nil
	c.unlock("x", call)
	c.run(oneT / 100)
	c.free(func(*Message) bool { return true })
	c.run(oneT / 100)
	c.mustShow("w", "", "x", "")
}

func TestR62_StaleGrantOfAMinorityIsHidden(t *testing.T) {
	c, call := watchedCluster(t, 3)
	c.filter = func(m *Message) verdict { return when(m.From == "x" && m.To == "c", drop) }
	c.unlock("x", call)
	c.run(2 * c.delay)
	c.mustShow("w", "", "x", "")
}

func TestR32_WatchesAreLimited(t *testing.T) {
	s := newMember(t, nil)
	s.keepAlive("x")
	for i := range 3 * MaxWatches {
		lock := fmt.Sprint(i)
		s.ask("x", Message{Type: MsgWatch, Lock: lock})
		if got := s.n.Watch(s.now, lock); got != (i < MaxWatches) {
			t.Fatalf("watch %d: got %v", i+1, got)
		}
	}
	if got := len(s.n.member.sessions.byName["x"][0].watches); got != 2*MaxWatches {
		t.Errorf("the member serves %d watches of one node, want %d", got, 2*MaxWatches)
	}
}

func TestR61_WatchFindsAHolderThatWasJustValidated(t *testing.T) {
	c := readyCluster(t, 7, nil)
	c.lockWith("a", lockL, CallOptions{Label: "a"})
	c.run(4 * c.delay)
	c.lock("b", lockL)
	c.run(4 * c.delay)
	c.watch("c", lockL)
	c.run(6 * c.delay)
	c.mustShow("c", "a")
}

func TestR61_ManyReadersAreFoundWithoutAFlood(t *testing.T) {
	testsize.SkipUnlessFull(t)
	c := readyCluster(t, 3, nil)
	for range 2 * MaxReportHolders {
		c.lockWith("a", lockL, CallOptions{Shared: true, Label: "r"})
	}
	c.run(oneT / 100)
	c.watch("c", lockL)
	c.run(oneT / 2)
	if got := c.shown("c"); strings.Count(got[0], "r") != MaxReportHolders {
		t.Errorf("the first report lists %d readers, want %d", strings.Count(got[0], "r"), MaxReportHolders)
	}
	c.reset()
	c.run(oneT / 4)
	if _, sent := c.count(); sent[MsgValidate] > 2*maxValidates {
		t.Errorf("the two other members sent %d Validates in one poll, want at most %d", sent[MsgValidate], 2*maxValidates)
	}
}

// A timestamp falls if it is at its upper bound and the agreed time is corrected (R31).
func TestR62_RepliesAreNotOrderedByTimestamps(t *testing.T) {
	c, call := watchedCluster(t, 3)
	c.filter = func(m *Message) verdict {
		if m.Type == MsgWatchReply {
			m.Timestamp = 1
		}
		return pass
	}
	c.unlock("x", call)
	c.run(2 * c.delay)
	c.mustShow("w", "", "x", "")
}

func TestR62_IdleWatchesShareTheirWakeups(t *testing.T) {
	c := readyCluster(t, 3, nil)
	c.lockWith("b", "0", CallOptions{LongHold: true})
	for i := range 100 {
		c.watch("c", fmt.Sprint(i))
		c.run(Millisecond)
	}
	c.run(2 * oneT)
	for name, n := range c.nodes {
		times := map[Instant]bool{}
		for _, timer := range n.env.timers.heap {
			times[timer.at] = true
		}
		if len(times) > 12 {
			t.Errorf("node %s has timers for %d different times", name, len(times))
		}
	}
}
