package node

import "github.com/treequorum/dmutex/node/internal/mutant"

// A node that takes a lock again and again keeps it between its callers. The request stays as it
// is, without a lease, and its grants count as they always do. Members see no difference.
const (
	cacheAfter = 8    // requests in a row that met no other node
	maxCached  = 64   // locks at a time: all clients together stay below Limits.Locks
	maxStreaks = 1024 // locks whose requests are counted
)

// shouldCache reports whether a lock that was just unlocked stays with this node (R51), and counts the request.
func (lc *lockCache) shouldCache(r *request) bool {
	name := r.local.name
	announced, reused := r.announced, r.reused
	lc.mutants.Override(mutant.CachedAsHeld, &announced, false)
	lc.mutants.Override(mutant.EagerCaching, &reused, true)
	switch {
	case len(r.local.queue) > 0, r.contested, lc.table.cached >= maxCached:
		return false
	case announced: // Members would report the lock as busy to a TryLock.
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

// add leaves a request without a caller, for T/24 (R51).
func (lc *lockCache) add(r *request) {
	lc.countRule(51)
	lc.table.setState(r, requestCached)
	r.cachedUntil = lc.now.Add(lc.timing.cache)
	lc.timers.set(r, r.cachedUntil)
}

// workCached gives a kept lock to the caller who has come, or releases it when its time is up (R51). Nobody
// was promised anything meanwhile, so all that matters is whether the grants suffice now.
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

// contest notes that another node wants the lock, too. A kept one is released at once (R52); it
// reports whether the request goes on.
func (rq *requester) contest(r *request) bool {
	if !r.contested {
		r.contested = true
		rq.mutants.Override(mutant.CachedUnderContention, &r.contested, false)
		delete(rq.cache.streaks, r.local.name)
	}
	cached := r.state == requestCached
	rq.mutants.Override(mutant.CacheNotReleased, &cached, false)
	if !cached {
		return true
	}
	rq.countRule(52)
	rq.endRequest(r)
	return false
}
