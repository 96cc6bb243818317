//go:build slow

package node

import (
	"fmt"
	"slices"
	"testing"
)

// The clients start at the same instant, which is the worst case for bursts. The harness of the
// other tests is too slow for so many nodes, so this test has a network of its own, without delay.
func TestR71_TenThousandIdleClientsAreCheap(t *testing.T) {
	const ttl, clients, limit = 3 * Second, 10_000, 1000
	members := letters(5)
	now := Instant(Second)
	nodes := make(map[string]*Core)
	var all []*Core
	start := func(name string) {
		cfg := testConfig(name, members)
		cfg.LeaseTTL = ttl
		n, err := New(cfg, now, int64(now))
		if err != nil {
			t.Fatal(err)
		}
		nodes[name] = n
		all = append(all, n)
	}
	handled := make(map[string]int)
	var deliver func(*Core)
	deliver = func(from *Core) {
		for _, m := range slices.Clone(from.TakeOutput().Messages) {
			handled[m.From]++
			handled[m.To]++
			nodes[m.To].Step(now, m)
			deliver(nodes[m.To])
		}
	}
	// run returns the most messages that a member has sent and received in any second.
	run := func(d Duration) (peak int) {
		for range d / Second {
			clear(handled)
			for range 4 {
				for _, n := range all {
					n.Tick(now)
					deliver(n)
				}
				now = now.Add(Second / 4)
			}
			for _, name := range members {
				peak = max(peak, handled[name])
			}
		}
		return peak
	}

	for _, name := range members {
		start(name)
	}
	run(2 * ttl)
	for i := range clients {
		start(fmt.Sprint("x", i))
	}
	awake := run(2*ttl + Second)
	resting := run(2 * 16 * ttl)
	t.Logf("at most %d messages per second at a member while the clients are awake, and %d while they rest", awake, resting)
	if resting > limit {
		t.Errorf("want at most %d", limit)
	}
	for _, n := range all {
		if !n.Status(now).HasQuorum {
			t.Fatalf("%s has no quorum", n.env.cfg.Name)
		}
	}
}
