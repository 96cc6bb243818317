//go:build slow

package node

import (
	"runtime"
	"runtime/debug"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// While members fail and return, no step of any node takes time in proportion to the number of
// held locks.
func TestR56_StepsDoNotGrowWithTheLocks(t *testing.T) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	few, many := longestStep(t, 500), longestStep(t, 8000)
	t.Logf("the longest step takes %v with 500 locks, and %v with 8,000", few, many)
	if many > 6*few {
		t.Error("want 16 times as many locks to cost at most 6 times as much")
	}
}

// longestStep returns the cost of the most expensive step during the disturbances. It runs the same
// steps twice, and takes the lower cost of each step, which has less of the machine's noise.
func longestStep(t *testing.T, locks int) time.Duration {
	t.Helper()
	first, second := stepCosts(t, locks), stepCosts(t, locks)
	for i := range first {
		first[i] = min(first[i], second[i])
	}
	return slices.Max(first)
}

// stepCosts returns the processor time of each step during the disturbances.
func stepCosts(t *testing.T, locks int) (costs []time.Duration) {
	t.Helper()
	c := newCrowd(t, locks)
	c.around = func(step func()) {
		began := threadTime(t)
		step()
		costs = append(costs, threadTime(t)-began)
	}
	runtime.GC()
	defer debug.SetGCPercent(debug.SetGCPercent(-1))
	c.disturb()
	return costs
}

func threadTime(t *testing.T) time.Duration {
	var now unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &now); err != nil {
		t.Fatal(err)
	}
	return time.Duration(now.Nano())
}

// disturb lets the members other than the holder fail and return.
func (c *crowd) disturb() {
	c.run(2 * oneT)
	for _, victims := range [][]string{{"a", "b", "c"}, {"d", "e", "f"}} {
		c.crash(victims...)
		c.run(oneT)
		c.start(victims...)
		c.run(2 * oneT)
	}
	cp := c.nodes["a"].Checkpoint(c.now)
	resumed, err := Resume(c.config("a"), cp, c.now, int64(c.now))
	if err != nil {
		c.tb.Fatal(err)
	}
	c.nodes["a"] = resumed
	c.run(oneT)
	if lost := c.nodes["g"].env.stats.Lost; lost > 0 {
		c.tb.Fatalf("%d locks are lost", lost)
	}
}

func (c *crowd) crash(names ...string) {
	for _, name := range names {
		c.down[name] = true
	}
}
