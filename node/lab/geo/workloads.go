package geo

import (
	"time"

	"github.com/treequorum/dmutex/node"
)

const (
	// contendedHold is how long each caller holds a lock for which all sites compete.
	contendedHold = time.Millisecond
	// contendedRounds is how often each site is measured in one run of contended.
	contendedRounds = 4
	// startWindow is the time within which competing calls begin, as if cron had started them.
	startWindow = 20 * time.Millisecond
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
				if r.Sites != nil {
					r.Sites[site].record(k.holds(), c.now-k.began)
				}
				c.unlock(k)
				c.pause()
			}
		}
	}
}

// bySite is like uncontended, and also records the samples of each site separately.
func bySite(c *cluster, options node.CallOptions, r *Result) {
	if r.Sites == nil {
		for _, name := range c.layout.Sites {
			r.Sites = append(r.Sites, Result{Name: name})
		}
	}
	uncontended(c, options, r)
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
// throughput. The sites keep the order in which they began, and the throughput depends on that
// order, so contended uses many short runs.
func contended(c *cluster, options node.CallOptions, r *Result) {
	for range c.repetitions(len(c.locks) * len(c.up) * contendedRounds) {
		for _, l := range c.locks {
			takeTurns(c, l, options, r)
			c.pause()
		}
	}
}

// takeTurns is one run of contended. The measurement begins when every site has had the lock. Until
// then, near sites may take many turns before the request of a far site has arrived.
func takeTurns(c *cluster, l *lock, options node.CallOptions, r *Result) {
	unserved := c.up
	left := len(c.up) * contendedRounds
	previous := c.now
	var turn func(*call)
	turn = func(k *call) {
		if len(unserved) == 0 && left > 0 {
			left--
			r.record(true, c.now-k.began)
			r.elapsed += c.now - previous
		}
		unserved = without(unserved, k.member.site)
		previous = c.now
		c.after(contendedHold, func() {
			c.unlock(k)
			if left > 0 {
				c.start(k.member.site, l, options, turn)
			}
		})
	}
	c.startAll(l, options, turn)
	c.runUntil(func() bool { return left == 0 && len(c.calls) == 0 })
}

// startAll makes each site that is up begin a call within the start window.
func (c *cluster) startAll(l *lock, options node.CallOptions, then func(*call)) {
	for _, site := range c.up {
		c.after(c.random(startWindow), func() { c.start(site, l, options, then) })
	}
}

// race makes all sites try the same free lock at about the same time. It measures the time until
// the winner has the lock. The winner holds the lock until all other calls have failed.
func race(c *cluster, options node.CallOptions, r *Result) {
	for range c.repetitions(len(c.locks)) {
		for _, l := range c.locks {
			began := c.now
			running := len(c.up)
			var winner *call
			c.startAll(l, options, func(k *call) {
				running--
				if k.holds() {
					winner = k
					r.record(true, c.now-began)
				}
			})
			c.runUntil(func() bool { return running == 0 })
			if winner != nil {
				c.unlock(winner)
			} else {
				r.record(false, 0)
			}
			c.pause()
		}
	}
}
