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
	earliest := int64(m.Wall) - int64(rq.now)
	latest := int64(m.Wall) - int64(m.Echo)
	switch _, known := rq.wallClockOf(p); {
	case rq.now < m.Echo.Add(rq.timing.staleAfter):
		p.wallOffset = earliest
		p.wallAt = rq.now
	case known:
		return
	default:
		p.wallOffset = min(max(cmp.Or(p.wallOffset, rq.wallOffset), earliest), latest)
	}
	rq.updateAgreedTime()
}

// updateAgreedTime computes the time that the wall clocks of a majority have reached, and the
// horizon. A member that has not reported its wall clock yet is assumed to agree with this node.
//
// If the agreed time jumps by more than a lease TTL, the waiting requests have timestamps that
// place them unfairly early or late. So have the requests beyond a horizon that has fallen.
func (rq *requester) updateAgreedTime() {
	for i := range rq.peers {
		rq.weights[i] = cmp.Or(rq.peers[i].wallOffset, rq.wallOffset)
	}
	before := rq.hybridClock
	rq.agreedOffset = kthLargest(rq.weights, quorum.Majority(len(rq.peers)))
	rq.horizonOffset = rq.horizon()
	ttl := int64(rq.timing.ttl)
	switch jump := rq.agreedOffset - before.agreedOffset; {
	case jump < -ttl, jump > ttl:
		rq.renewTimestamps(-1)
	case rq.horizonOffset < before.horizonOffset-ttl:
		rq.renewTimestamps(rq.maxTimestamp(rq.now))
	}
}

// horizon returns the highest agreed time that any node can have computed, as an offset from this
// node's monotonic clock. Other nodes may assume any time for the members that are silent.
func (rq *requester) horizon() int64 {
	heard := rq.weights[:0]
	for i := range rq.peers {
		if p := &rq.peers[i]; p.wallOffset != 0 && !rq.suspected(p) {
			heard = append(heard, p.wallOffset)
		}
	}
	majority := quorum.Majority(len(rq.peers))
	if len(heard) < majority {
		return rq.agreedOffset
	}
	silent := len(rq.peers) - len(heard)
	return max(rq.agreedOffset, kthLargest(heard, majority-silent))
}

// renewTimestamps reissues the waiting requests whose timestamps are above the given one, with new
// timestamps. Promoted requests have negative timestamps, so they keep their places (R69).
func (rq *requester) renewTimestamps(above Timestamp) {
	for _, id := range sortedKeys(rq.semaphores.waiting) { // Their later requests carry these timestamps.
		if s := rq.semaphores.waiting[id]; s.time > above {
			s.time = rq.nextTimestamp(rq.now)
		}
	}
	for _, r := range rq.requests {
		waits := r.state == requestWaiting || r.state == requestWithdrawn
		if waits && r.time > above {
			r.time = rq.nextTimestamp(rq.now)
			rq.withdraw(r)
		}
	}
}
