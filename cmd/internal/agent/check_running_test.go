package agent

import (
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
)

func TestCheckWarnsOfAnotherTTLOrDrift(t *testing.T) {
	c := defaultConfig()
	for _, test := range []struct {
		ttl      time.Duration
		drift    float64
		warnings int
	}{{15 * time.Second, 0.1, 0}, {time.Second, 0.1, 1}, {15 * time.Second, 0.2, 1}} {
		running := &status.Node{LeaseTTL: status.Duration(test.ttl), MaxClockDrift: test.drift}
		if got := c.timingWarnings(running); len(got) != test.warnings {
			t.Errorf("TTL %v, drift %v: got %q, want %d warnings", test.ttl, test.drift, got, test.warnings)
		}
	}
}
