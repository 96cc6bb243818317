package sim

import (
	"runtime/debug"
	"testing"
)

// The simulator has a small heap and allocates quickly, so fewer garbage collections save about a
// quarter of its time.
func TestMain(m *testing.M) {
	debug.SetGCPercent(1000)
	m.Run()
}
