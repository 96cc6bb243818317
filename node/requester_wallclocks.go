package node

import (
	"cmp"

	"github.com/treequorum/dmutex/quorum"
)

// A requester anchors its timestamps to the wall clocks of the members (R31). Requests are served
// fairly only if all requesters arrive at about the same anchor, whatever their links are.

// readWallClock records the wall clock in a KeepAliveAck.
//
// The member read its clock at some time between the echo and now, so only a prompt reply is a
// precise reading. If there is no such reading, a late reply corrects the estimate as far as it
// proves that estimate wrong.
func (rq *requester) readWallClock(p *peer, m *Message) {
	earliest := int64(m.Wall) - int64(rq.env.now)
	latest := int64(m.Wall) - int64(m.Echo)
	switch _, known := rq.env.wallClockOf(p); {
	case rq.env.now < m.Echo.Add(rq.env.timing.staleAfter):
		p.wallOffset = earliest
		p.wallAt = rq.env.now
	case known:
		return
	default:
		p.wallOffset = min(max(cmp.Or(p.wallOffset, rq.env.clock.wallOffset), earliest), latest)
	}
	rq.updateAgreedTime()
}

// updateAgreedTime computes the time that the wall clocks of a majority have reached, and the
// horizon. A member that has not reported its wall clock yet is assumed to agree with this node.
//
// If the agreed time jumps by more than a lease TTL, the waiting requests have timestamps that
// place them unfairly early or late. So have the requests beyond a horizon that has fallen.
func (rq *requester) updateAgreedTime() {
	for i := range rq.env.peers {
		rq.env.weights[i] = cmp.Or(rq.env.peers[i].wallOffset, rq.env.clock.wallOffset)
	}
	before := rq.env.clock
	rq.env.clock.agreedOffset = kthLargest(rq.env.weights, quorum.Majority(len(rq.env.peers)))
	rq.env.clock.horizonOffset = rq.horizon()
	ttl := int64(rq.env.timing.ttl)
	switch jump := rq.env.clock.agreedOffset - before.agreedOffset; {
	case jump < -ttl, jump > ttl:
		rq.renewTimestamps(-1)
	case rq.env.clock.horizonOffset < before.horizonOffset-ttl:
		rq.renewTimestamps(rq.env.clock.maxTimestamp(rq.env.now))
	}
}

// horizon returns the highest agreed time that any node can have computed, as an offset from this
// node's monotonic clock. Other nodes may assume any time for the members that are silent.
func (rq *requester) horizon() int64 {
	heard := rq.env.weights[:0]
	for i := range rq.env.peers {
		if p := &rq.env.peers[i]; p.wallOffset != 0 && !rq.env.suspected(p) {
			heard = append(heard, p.wallOffset)
		}
	}
	majority := quorum.Majority(len(rq.env.peers))
	if len(heard) < majority {
		return rq.env.clock.agreedOffset
	}
	silent := len(rq.env.peers) - len(heard)
	return max(rq.env.clock.agreedOffset, kthLargest(heard, majority-silent))
}

// renewTimestamps reissues the waiting requests whose timestamps are above the given one, with new
// timestamps. Promoted requests have negative timestamps, so they keep their places (R69).
func (rq *requester) renewTimestamps(above Timestamp) {
	for _, id := range sortedKeys(rq.semaphores.waiting) { // Their later requests carry these timestamps.
		if s := rq.semaphores.waiting[id]; s.time > above {
			s.time = rq.env.clock.nextTimestamp(rq.env.now)
		}
	}
	for _, r := range rq.table.requests {
		waits := r.state == requestWaiting || r.state == requestWithdrawn
		if waits && r.time > above {
			r.time = rq.env.clock.nextTimestamp(rq.env.now)
			rq.table.withdraw(r)
		}
	}
}
