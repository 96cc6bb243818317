package node

import "github.com/treequorum/dmutex/node/internal/mutant"

// A node that takes a lock again and again keeps it between its callers. The request stays as it
// is, without a lease, and its grants count as they always do. Members see no difference.
const (
	keepAfter  = 8    // requests in a row that met no other node
	maxKept    = 64   // locks at a time: all clients together stay below Limits.Locks
	maxStreaks = 1024 // locks whose requests are counted
)

// mayKeep reports whether a lock that was just unlocked stays with this node (R51), and counts the request.
func (n *requester) mayKeep(r *request) bool {
	name := r.local.name
	switch {
	case len(r.local.queue) > 0, r.contested, n.kept >= maxKept:
		return false
	case r.saidHolding && !n.mutants.Has(mutant.CachedAsHeld): // members would tell a TryLock that it is busy
		return false
	case r.reused, n.mutants.Has(mutant.EagerCaching):
		return true
	}
	streak := n.streaks[name]
	if streak == 0 && len(n.streaks) >= maxStreaks {
		clear(n.streaks)
	}
	streak = min(streak+1, keepAfter)
	n.streaks[name] = streak
	return streak == keepAfter
}

// keep leaves a request without a caller, for T/24 (R51).
func (n *requester) keep(r *request) {
	n.fired(51)
	n.setState(r, requestKept)
	r.keptUntil = n.now.Add(n.tm.kept)
	n.timers.set(r, r.keptUntil)
}

// workKept gives a kept lock to the caller who has come, or releases it when its time is up (R51). Nobody
// was promised anything meanwhile, so all that matters is whether the grants suffice now.
func (n *requester) workKept(r *request) {
	switch {
	case len(r.local.queue) > 0:
		n.breakKept()
		if limits := n.deadline(r); limits.until > n.now && !r.local.queue[0].longHold {
			r.reused = true
			n.hold(r, limits)
		} else {
			n.endRequest(r)
		}
	case n.now >= r.keptUntil:
		if !r.reused {
			delete(n.streaks, r.local.name)
		}
		n.endRequest(r)
	}
}

// contest notes that another node wants the lock, too. A kept one is released at once (R52); it
// reports whether the request goes on.
func (n *requester) contest(r *request) bool {
	if !r.contested {
		r.contested = !n.mutants.Has(mutant.CachedUnderContention)
		delete(n.streaks, r.local.name)
	}
	if r.state != requestKept || n.mutants.Has(mutant.CacheNotReleased) {
		return true
	}
	n.fired(52)
	n.endRequest(r)
	return false
}
