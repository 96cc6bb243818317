package node

import (
	"fmt"
	"testing"
)

const crowdDelay = 250 * Microsecond

// crowd is a cluster of seven members, in which member g holds many locks. Unlike a cluster, it
// checks no invariants, so that its steps can be timed.
type crowd struct {
	tb     testing.TB
	now    Instant
	nodes  map[string]*Core
	down   map[string]bool
	flight []flying
	// around runs one step of a node.
	around func(step func())
}

// newCrowd returns a crowd whose holder has acquired its locks one after the other, and has the
// grants of all members.
func newCrowd(tb testing.TB, locks int) *crowd {
	tb.Helper()
	c := &crowd{tb: tb, now: 1_000_000, nodes: map[string]*Core{}, down: map[string]bool{}}
	c.around = func(step func()) { step() }
	for _, name := range letters(7) {
		c.start(name)
	}
	c.run(2 * oneT)
	for call := range CallID(locks) {
		c.step("g", func(n *Core) { n.Lock(c.now, call+1, fmt.Sprint(call), CallOptions{}) })
		c.run(50 * Microsecond)
	}
	c.run(LongLeaseAge + oneT)
	return c
}

func (c *crowd) config(name string) Config {
	cfg := testConfig(name, letters(7))
	cfg.Incarnation.Start = int64(c.now)
	return cfg
}

func (c *crowd) start(names ...string) {
	for _, name := range names {
		n, err := New(c.config(name), c.now, int64(c.now))
		if err != nil {
			c.tb.Fatal(err)
		}
		c.nodes[name] = n
		c.down[name] = false
	}
}

// step passes one input to a node, and queues the node's messages.
func (c *crowd) step(name string, input func(*Core)) {
	if c.down[name] {
		return
	}
	n := c.nodes[name]
	c.around(func() { input(n) })
	for _, m := range n.TakeOutput().Messages {
		c.flight = append(c.flight, flying{c.now.Add(crowdDelay), m})
	}
}

// run advances the time by d.
func (c *crowd) run(d Duration) {
	names := letters(7)
	for end := c.now.Add(d); ; {
		next, due := end+1, ""
		for _, name := range names {
			if at := c.nodes[name].NextTick(); at < next && !c.down[name] {
				next, due = at, name
			}
		}
		switch {
		case len(c.flight) > 0 && c.flight[0].at < next:
			f := c.flight[0]
			c.flight = c.flight[1:]
			c.now = f.at
			c.step(f.m.To, func(n *Core) { n.Step(c.now, f.m) })
		case due != "":
			c.now = next
			c.step(due, func(n *Core) { n.Tick(c.now) })
		default:
			c.now = end
			return
		}
	}
}

// BenchmarkKeepAliveRound measures one round of a holder's KeepAlives to seven members, with their
// acknowledgments.
func BenchmarkKeepAliveRound(b *testing.B) {
	for _, locks := range []int{10, 10_000} {
		b.Run(fmt.Sprint("locks=", locks), func(b *testing.B) {
			c := newCrowd(b, locks)
			for b.Loop() {
				c.step("g", func(n *Core) {
					n.requester.heartbeat.keepAliveSoon()
					n.Tick(c.now)
				})
				// The time does not advance, so no other work becomes due.
				for i := 0; i < len(c.flight); i++ {
					m := c.flight[i].m
					c.step(m.To, func(n *Core) { n.Step(c.now, m) })
				}
				c.flight = c.flight[:0] // Garbage of the benchmark would cost more in the larger heap.
			}
		})
	}
}
