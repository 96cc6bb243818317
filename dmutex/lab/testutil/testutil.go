// Package testutil holds the helpers that the tests of dmutex and of its subpackages share.
//
// This package is not covered by the compatibility promise.
package testutil

import (
	"fmt"
	"testing"
	"time"

	"github.com/treequorum/dmutex/quorum"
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

// Unrotated returns a lock name that starts with prefix, and whose quorum tree is not rotated. With
// three members, n02 is the root. With seven, n04 is the root, and n04, n02 and n01 form a path.
func Unrotated(prefix string) string {
	for i := 0; ; i++ {
		if name := fmt.Sprint(prefix, "-", i); quorum.Rotation(name, 3*7) == 0 {
			return name
		}
	}
}

// Receive receives from a channel, and fails the test after two minutes. Without that limit, the
// timers of the nodes would keep a blocked test running forever.
func Receive[T any](t testing.TB, from <-chan T) T {
	t.Helper()
	select {
	case v := <-from:
		return v
	case <-time.After(2 * time.Minute):
		t.Fatal("received nothing within 2 minutes")
	}
	panic("unreachable")
}
