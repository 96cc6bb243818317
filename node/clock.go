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

// nextTimestamp returns the next timestamp (R31). A wall clock that is behind that of the majority, or
// ahead by more than a year, does not count.
func (c *hybridClock) nextTimestamp(now Instant) Timestamp {
	own, latest := c.wallTime(now), c.maxTimestamp(now)
	if agreed := latest - Timestamp(year); own < agreed || own > latest {
		own = agreed
	}
	c.clock = min(max(c.clock+1, own), latest)
	return c.clock
}

// wallTime is what this node's wall clock shows.
func (c *hybridClock) wallTime(now Instant) Timestamp {
	return min(max(0, Timestamp(int64(now)+c.wallOffset)), MaxTimestamp)
}

// maxTimestamp returns the highest timestamp that a request may have now (R31).
func (c *hybridClock) maxTimestamp(now Instant) Timestamp {
	return min(max(0, Timestamp(int64(now)+c.agreedOffset))+Timestamp(year), MaxTimestamp)
}

// updateAgreedTime notes which time the wall clocks of a majority have reached. Those of members that
// were not heard yet pass for this node's own. When that was wrong, its requests stand where
// they should not, before all who wait, or after all who come: they are made anew.
func (rq *requester) updateAgreedTime() {
	for i := range rq.peers {
		if rq.values[i] = rq.peers[i].wallOffset; rq.values[i] == 0 {
			rq.values[i] = rq.wallOffset
		}
	}
	was := rq.agreedOffset
	rq.agreedOffset = kthLargest(rq.values, quorum.Majority(len(rq.peers)))
	if off := Duration(rq.agreedOffset - was); -rq.timing.ttl <= off && off <= rq.timing.ttl {
		return
	}
	for _, r := range rq.requests {
		if r.state == requestWaiting || r.state == requestWithdrawn {
			r.time = rq.nextTimestamp(rq.now)
			rq.withdraw(r)
		}
	}
}
