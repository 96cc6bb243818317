// Package testutil holds the helpers that the tests of dmutex and of its subpackages share.
//
// This package is not covered by the compatibility promise.
package testutil

import (
	"testing"
	"time"
)

// Patience is how long a test in real time waits for something that must happen. It is not a
// measurement.
const Patience = 20 * time.Second

// Eventually polls until ok reports true, and fails the test if that takes longer than [Patience].
func Eventually(t testing.TB, what string, ok func() bool) {
	t.Helper()
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	late := time.NewTimer(Patience)
	defer late.Stop()
	for !ok() {
		select {
		case <-tick.C:
		case <-late.C:
			t.Fatalf("waited %v for %s", Patience, what)
		}
	}
}
