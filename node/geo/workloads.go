package geo

import (
	"time"

	"github.com/treequorum/dmutex/node"
)

const (
	// contendedHold is how long each caller holds a lock for which all sites compete.
	contendedHold = time.Millisecond
	// raceWindow is the time within which all calls of a race begin, as if cron had started them.
	raceWindow = 20 * time.Millisecond
)

// A workload adds at least the cluster's share of the samples to a result. It uses every rotation
// of the quorum tree equally often.
type workload func(*cluster, node.CallOptions, *Result)

// repetitions returns how often a workload must repeat the given number of cases.
func (c *cluster) repetitions(cases int) int {
	return (c.Samples + cases - 1) / cases
}

// pause lets the messages of the previous sample arrive. Its random length makes the next sample
// start at any point between two keep-alives.
func (c *cluster) pause() { c.sleep(c.TTL/8 + c.random(c.TTL/4)) }

// uncontended measures the time to acquire a free lock.
func uncontended(c *cluster, options node.CallOptions, r *Result) {
	for range c.repetitions(len(c.locks) * len(c.members)) {
		for _, site := range c.callers {
			for _, l := range c.locks {
				k := c.await(c.start(site, l, options, nil))
				r.record(k.holds(), c.now-k.began)
				c.unlock(k)
				c.pause()
			}
		}
	}
}

// handoff measures the time from an unlock until the only waiter has the lock. The holder has held
// the lock for half a lease TTL, so it has asked all members for grants.
func handoff(c *cluster, options node.CallOptions, r *Result) {
	for round := range c.repetitions(len(c.members) * (len(c.up) - 1)) {
		for _, site := range c.callers {
			for i, other := range without(c.up, site) {
				l := c.locks[(round+site+i)%len(c.locks)]
				holder := c.await(c.start(other, l, options, nil))
				waiter := c.start(site, l, options, nil)
				c.sleep(c.TTL / 2)
				c.unlock(holder)
				released := c.now
				c.await(waiter)
				r.record(true, c.now-released)
				c.unlock(waiter)
				c.pause()
			}
		}
	}
}

// contended makes all sites acquire the same lock again and again. It measures their waits and the
// throughput.
func contended(c *cluster, options node.CallOptions, r *Result) {
	turns := max(10*len(c.up), c.repetitions(len(c.locks)))
	for _, l := range c.locks {
		began, left := c.now, turns
		var turn func(*call)
		turn = func(k *call) {
			if left--; left >= 0 {
				r.record(true, c.now-k.began)
				r.elapsed, began = r.elapsed+c.now-began, c.now
			}
			c.after(contendedHold, func() {
				if c.unlock(k); left > 0 {
					c.start(k.member.site, l, options, turn)
				}
			})
		}
		for _, site := range c.up {
			c.start(site, l, options, turn)
		}
		for c.err == nil && len(c.calls) > 0 { // Each turn, and not their sum, has a time limit.
			before := left
			c.runUntil(func() bool { return left != before || len(c.calls) == 0 })
		}
		c.pause()
	}
}

// race makes all sites try the same free lock at about the same time. It measures the time until
// the winner has the lock. The winner holds the lock until all other calls have failed.
func race(c *cluster, options node.CallOptions, r *Result) {
	for range c.repetitions(len(c.locks)) {
		for _, l := range c.locks {
			began, running := c.now, len(c.up)
			var winner *call
			for _, site := range c.up {
				c.after(c.random(raceWindow), func() {
					c.start(site, l, options, func(k *call) {
						if running--; k.holds() {
							winner = k
							r.record(true, c.now-began)
						}
					})
				})
			}
			if c.runUntil(func() bool { return running == 0 }); winner != nil {
				c.unlock(winner)
			} else {
				r.record(false, 0)
			}
			c.pause()
		}
	}
}
