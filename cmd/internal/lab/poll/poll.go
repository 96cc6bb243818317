// Package poll lets a test wait for a condition that no channel reports, such as the state of
// another process.
package poll

import (
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
)

const interval = 10 * time.Millisecond

// Until calls ok repeatedly until it reports true. It fails the test if that takes longer than
// limit. The failure message includes what, which describes the condition. A stalled machine can
// cause the failure, so it is marked with [stall.Timing].
func Until(t testing.TB, limit time.Duration, what string, ok func() bool) {
	t.Helper()
	UntilFinal(stall.Timing(t), limit, what, ok)
}

// UntilFinal is like [Until], but its failure is never retried. Use it if a failure of safety can
// cause the timeout: a command does not die, or a waiter is missing because it holds the lock too.
func UntilFinal(t testing.TB, limit time.Duration, what string, ok func() bool) {
	t.Helper()
	deadline := time.After(limit)
	tick := time.NewTicker(interval)
	defer tick.Stop()
	for !ok() {
		select {
		case <-tick.C:
		case <-deadline:
			t.Fatalf("timed out after %v: %s", limit, what)
		}
	}
}
