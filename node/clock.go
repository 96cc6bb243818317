package node

import "github.com/treequorum/dmutex/quorum"

// Requests are served in the order of their timestamps, so that nobody waits for ever. For
// that each node's clock follows all that it hears. One that is decades off, because a board
// has no battery or a node lies, must not leave the others without a time to follow:
//
//	A's clock shows 2099, B's and C's 2026. A asks at 2026 like the others, for a majority
//	shows 2026. If A says 2099 all the same, B and C follow to 2027 and go on from there.
//	If A alone shows 1970 it follows the others to 2026, and stands behind who waits there.

// year is how far beyond the majority's wall clocks timestamps may get.
const year = 365 * 24 * 3600 * Second

// stamp returns the next timestamp (R31). A wall clock that is behind that of the majority, or
// ahead by more than a year, does not count.
func (n *frame) stamp() Timestamp {
	own, latest := n.wallTime(), n.latest()
	if agreed := latest - Timestamp(year); own < agreed || own > latest {
		own = agreed
	}
	n.clock = min(max(n.clock+1, own), latest)
	return n.clock
}

// wallTime is what this node's wall clock shows.
func (n *frame) wallTime() Timestamp {
	return min(max(0, Timestamp(int64(n.now)+n.wall)), MaxTimestamp)
}

// latest returns the highest timestamp that a request may have now (R31).
func (n *frame) latest() Timestamp {
	return min(max(0, Timestamp(int64(n.now)+n.agreed))+Timestamp(year), MaxTimestamp)
}

// agree notes which time the wall clocks of a majority have reached. Those of members that
// were not heard yet pass for this node's own. When that was wrong, its requests stand where
// they should not, before all who wait, or after all who come: they are made anew.
func (n *requester) agree() {
	for i := range n.peers {
		if n.values[i] = n.peers[i].wall; n.values[i] == 0 {
			n.values[i] = n.wall
		}
	}
	was := n.agreed
	n.agreed = kthLargest(n.values, quorum.Majority(len(n.peers)))
	if off := Duration(n.agreed - was); -n.tm.ttl <= off && off <= n.tm.ttl {
		return
	}
	for _, r := range n.requests {
		if r.state == requestWaiting || r.state == requestWithdrawn {
			r.time = n.stamp()
			n.withdraw(r)
		}
	}
}
