package agent

import (
	"fmt"
	"strings"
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
	}{{3 * time.Second, 0.1, 0}, {time.Second, 0.1, 1}, {3 * time.Second, 0.2, 1}} {
		running := &status.Node{LeaseTTL: status.Duration(test.ttl), MaxClockDrift: test.drift}
		if got := c.timingWarnings(running); len(got) != test.warnings {
			t.Errorf("TTL %v, drift %v: got %q, want %d warnings", test.ttl, test.drift, got, test.warnings)
		}
	}
}

func TestCheckComparesAClientsTTLWithThatOfTheMembers(t *testing.T) {
	running := &status.Node{LeaseTTL: status.Duration(time.Second), MembersTTL: status.Duration(5 * time.Second), MaxClockDrift: 0.1}
	for ttl, want := range map[time.Duration]string{
		time.Second: "[]", 0: "ends its leases", 2 * time.Second: "ends its leases", 6 * time.Second: "will refuse this client",
	} {
		c := defaultConfig()
		c.node.Client = true
		c.node.LeaseTTL = ttl
		if got := fmt.Sprint(c.timingWarnings(running)); !strings.Contains(got, want) {
			t.Errorf("TTL %v: got %s, want %q", ttl, got, want)
		}
	}
}
