//go:build linux

package stack

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
)

const (
	// slowLock is the lock for which callers compete over slow links.
	slowLock = "slow"
	// longestTurn is how long one caller that does no work may keep a lock from the next one.
	longestTurn = 4 * ttl
)

// slowCaller slows the links of a caller's machine. A caller on an agent's machine is not affected.
func slowCaller(in *incident) func() {
	others := append(in.nodesBesides(nil), "proxy")
	return in.slowDown(in.caller.name, others, ttl, in.endanger(hazard{machine: in.caller.name}, func() {}))
}

// slowAgent slows the links of an agent to the other nodes, or to one of them.
func slowAgent(in *incident) func() {
	others := in.nodesBesides(in.agent)
	if in.oneIn(4) {
		others = []string{pick(in.random, others...)}
	}
	end := in.endanger(hazard{mild: true}, in.endanger(hazard{machine: in.agent.name}, func() {}))
	for _, other := range others {
		end = in.endanger(hazard{machine: linkName(in.agent.name, other)}, end)
	}
	return in.slowDown(in.agent.name, others, cmp.Or(in.ownTTL(in.random, 1), ttl), end)
}

// slowDown raises the round trip between a machine and others, at once or gradually, and returns
// when it has done so. The round trip is usually near the lease TTL, where messages are late but
// not yet useless. The returned function calls end when the links are fast again.
func (in *incident) slowDown(machine string, others []string, leaseTTL time.Duration, end func()) (undo func()) {
	const interval = 100 * time.Millisecond
	trip := time.Duration((0.3 + 0.9*in.Float64()) * float64(leaseTTL))
	if in.oneIn(4) {
		trip = in.between(leaseTTL/8, 4*leaseTTL)
	}
	steps := pick[time.Duration](in.random, 1, 30, 120)
	out := trip / steps * pick[time.Duration](in.random, 0, 1, 1, 1, 2) / 2
	back := trip/steps - out
	in.announce(machine, others, "round trip", trip, "outward", out*steps, "within", steps*interval)
	add := func(steps time.Duration) {
		for _, other := range others {
			in.changeLink(machine, other, func(l *lab.Link) { l.Delay += steps * out })
			in.changeLink(other, machine, func(l *lab.Link) { l.Delay += steps * back })
		}
	}
	for range steps {
		add(1)
		time.Sleep(interval)
	}
	return func() {
		add(-steps)
		time.Sleep(trip) // Later data waits behind the data that is on its way.
		end()
	}
}

// competeOverSlowLinks checks that a caller with good links to a healthy majority acquires a lock
// within a bounded time, while the links of its rivals are slow. It holds the lock while they
// become slow, so that the rivals have their places in the queue.
func (sim *simulation) competeOverSlowLinks() {
	if !sim.enables("slow rivals") {
		return
	}
	sim.notef("PHASE callers compete over slow links")
	d := sim.random("slow rivals")
	order := d.Perm(len(sim.members))
	near := sim.agents[order[0]].newLocalCaller("near")
	defer near.client.Close()
	rivals, slowDowns := sim.chooseSlowRivals(d, order[1:])
	bound := time.Duration(len(rivals)+1) * longestTurn

	release := near.acquireWithin(bound)
	ctx, stop := context.WithCancel(sim.ctx)
	var running sync.WaitGroup
	for _, c := range rivals {
		running.Go(func() { c.compete(ctx) })
	}
	undo := atOnce(slowDowns)
	for range 3 {
		time.Sleep(d.between(ttl/10, 2*ttl))
		release()
		time.Sleep(d.between(ttl/100, ttl))
		release = near.acquireWithin(bound)
	}
	release()
	stop()
	running.Wait()
	undo()
	time.Sleep(settleTime)
}

// chooseSlowRivals returns callers, and the faults that slow their links or those of their agents.
// The slow members are a minority of all members, and are among the given ones.
func (sim *simulation) chooseSlowRivals(d random, members []int) (rivals []*caller, faults []func() func()) {
	var slow []*agent
	for _, i := range members[:d.IntN(len(sim.members)/2+1)] {
		slow = append(slow, sim.agents[i])
	}
	for _, a := range slices.Concat(slow, sim.agents[len(sim.members):]) {
		in := &incident{simulation: sim, random: d.fork(), kind: "slow agent", agent: a}
		rivals = append(rivals, a.newLocalCaller("at-"+a.name))
		faults = append(faults, func() func() { return slowAgent(in) })
	}
	for _, c := range sim.callers[:1+d.IntN(2)] {
		in := &incident{simulation: sim, random: d.fork(), kind: "slow caller", caller: c}
		c.start()
		rivals = append(rivals, c)
		faults = append(faults, func() func() { return slowCaller(in) })
	}
	return rivals, faults
}

// acquireWithin checks that the caller acquires slowLock in time.
func (c *caller) acquireWithin(bound time.Duration) (release func()) {
	opts := c.anyKind()
	opts.MaxWait = bound
	began := time.Now()
	lease, err := c.client.Lock(c.ctx, slowLock, opts)
	c.notef("%s locks %s (shared %v, limit %d): %s after %v", c.name, slowLock, opts.Shared, opts.Limit, outcomeOf(err), time.Since(began))
	if err != nil {
		c.foundf("liveness: slow links of others block a lock", "%s has waited for %v: %v", c.name, time.Since(began), err)
		return func() {}
	}
	h := c.adopt(lease, opts)
	return func() { c.unlock(h, lease) }
}

// anyKind returns the options of a call that is usually exclusive.
func (c *caller) anyKind() client.Options {
	opts := c.options()
	switch c.IntN(6) {
	case 0:
		opts.Shared = true
	case 1:
		opts.Limit = 2
	}
	return opts
}

// compete acquires slowLock in all ways until ctx is done, and releases it at once. It does not
// cancel a call that has a limit.
func (c *caller) compete(ctx context.Context) {
	defer c.client.Close()
	for ctx.Err() == nil {
		opts := c.anyKind()
		try := c.oneIn(4)
		if !try && c.oneIn(3) {
			opts.MaxWait = c.between(ttl/3, 2*ttl)
		}
		way := c.IntN(4)
		what := fmt.Sprintf("competes in way %d (try %v, wait %v, shared %v, limit %d)", way, try, opts.MaxWait, opts.Shared, opts.Limit)
		use := func(ctx context.Context) error { return c.useSlowLock(ctx, way, try, opts) }
		if try || opts.MaxWait > 0 {
			_ = c.callWithLimit(what, opts.MaxWait, use)
		} else {
			c.notef("%s %s: %s", c.name, what, outcomeOf(use(ctx)))
		}
		time.Sleep(c.between(10*time.Millisecond, ttl))
	}
}

// useSlowLock acquires and releases slowLock in one of four ways.
func (c *caller) useSlowLock(ctx context.Context, way int, try bool, opts client.Options) error {
	lock := c.client.Lock
	lockAll := c.client.LockAll
	if try {
		lock = c.client.TryLock
		lockAll = c.client.TryLockAll
	}
	switch {
	case way == 0:
		leases, err := lockAll(ctx, map[string]client.Options{slowLock: opts, slowLock + "er": opts})
		_ = leases.Unlock(c.ctx) // If this fails, the leases expire.
		return err
	case way == 1 && !try:
		return mutexOf(c.locks, slowLock, opts).Do(ctx, func(context.Context, *dmutex.Lease) error { return nil })
	}
	lease, err := lock(ctx, slowLock, opts)
	if err == nil {
		c.unlock(c.adopt(lease, opts), lease)
	}
	return err
}
