package testseed

import (
	"testing"
	"time"
)

func TestSeedComesFromTheVariableOrTheClock(t *testing.T) {
	t.Setenv(variable, "4711")
	if got := New(t); got != 4711 {
		t.Errorf("got the seed %d, want 4711", got)
	}
	t.Setenv(variable, "")
	before := uint64(time.Now().UnixMicro())
	if got := New(t); got < before {
		t.Errorf("got the seed %d, want the time, which is at least %d", got, before)
	}
}
