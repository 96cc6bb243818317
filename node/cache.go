package node

import "github.com/treequorum/dmutex/node/internal/mutant"

// These constants bound lock caching (R51).
const (
	cacheAfter = 8 // A lock is cached after this many consecutive uncontended requests.
	// The most locks that one node caches. It keeps all clients together below Limits.Locks.
	maxCached  = 64
	maxStreaks = 1024 // The most locks for which a node counts consecutive uncontended requests.
)

// lockCache lets a node that acquires the same lock repeatedly keep the members' grants after an
// Unlock, so that the next Lock needs no messages (R51). No application holds a lock while it is
// cached. Members cannot tell a cached request from any other granted request.
type lockCache struct {
	*shared
	table *requestTable

	streaks map[string]uint8 // The number of consecutive uncontended requests, by lock name.
}

// shouldCache counts a request that was just unlocked, and reports whether its lock should stay
// with this node (R51).
func (lc *lockCache) shouldCache(r *request) bool {
	name := r.local.name
	contended, announced, reused := r.contended(), r.announced, r.reused
	lc.mutants.Override(mutant.CachedUnderContention, &contended, false)
	lc.mutants.Override(mutant.CachedAsHeld, &announced, false)
	lc.mutants.Override(mutant.EagerCaching, &reused, true)
	switch {
	case len(r.local.queue) > 0, contended, lc.table.cached >= maxCached:
		return false
	// Members believe that the lock is held, and would fail other nodes' TryLock calls.
	case announced:
		return false
	case reused:
		return true
	}
	streak := lc.streaks[name]
	if streak == 0 && len(lc.streaks) >= maxStreaks {
		clear(lc.streaks)
	}
	streak = min(streak+1, cacheAfter)
	lc.streaks[name] = streak
	return streak == cacheAfter
}

// add keeps the grants of an unlocked request for the next Lock call, and sets the timer that
// releases them if no call arrives (R51).
func (lc *lockCache) add(r *request) {
	lc.countRule(51)
	lc.table.setState(r, requestCached)
	r.cachedUntil = lc.now.Add(lc.timing.cache)
	lc.timers.set(r, r.cachedUntil)
}

// workCached gives a cached lock to a new caller, or releases the lock when its time is up (R51).
// No caller relied on the lock while it was cached, so it only matters whether the grants suffice
// now.
func (rq *requester) workCached(r *request) {
	switch {
	case len(r.local.queue) > 0:
		rq.cache.mutateCachedGrants()
		if d := rq.validity.deadlines(r); d.until > rq.now && !r.local.queue[0].longHold {
			r.reused = true
			rq.hold(r, d)
		} else {
			rq.endRequest(r)
		}
	case rq.now >= r.cachedUntil:
		if !r.reused {
			delete(rq.cache.streaks, r.local.name)
		}
		rq.endRequest(r)
	}
}
