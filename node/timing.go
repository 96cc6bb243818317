package node

import "container/heap"

// timing holds every span of time that the rules use, derived from T (the
// lease TTL) and d (the drift bound). The fractions stand here and nowhere else.
//
// Spans that a requester relies on are rounded down and those a member waits for
// are rounded up, so that rounding never makes a requester trust what a member
// has ended: for any two clocks within d, fresh is over before session, and vote
// is over before voteSilence.
type timing struct {
	ttl               Duration
	grantValidity     Duration // requester: a grant counts for so long after its echo
	sessionTimeout    Duration // member: a session ends after so much silence
	voteValidity      Duration // requester: a vote counts for so long after its echo
	voteGap           Duration // member: no other vote for so long after an answer
	quarantine        Duration // restarted member: grants nothing for so long
	staleAfter        Duration // a lower incarnation or session counts once the higher one was silent for so long
	retry             Duration // unanswered messages, Validate and Inquire
	holderRetry       Duration // a holder's unanswered messages
	keepAliveIdle     Duration // between KeepAlives
	keepAliveWaiting  Duration // the same while waiting
	keepAliveHolding  Duration // the same while holding: the lease is at most this old when a cut begins
	keepAliveMajority Duration // the same while holding and asking for votes for the majority, which last T/3 only
	pacing            Duration // interval between two batches of work for held locks
	alignment         Duration // waiters far back speak at multiples of this on the wall clock
	majorityLinger    Duration // one that does not hold asks for them so long after it last lacked a tree quorum
	replyTimeout      Duration // longest time for an answer, unless the round trip is longer
	tryGrace          Duration // how long a Release may lag behind its Unlock, on top of the network's delay
	stallGrace        Duration // more for an answer when this node was late itself
	unreachable       Duration // a member that was asked in vain for so long, while it asks itself, is told
	withdraw          Duration // below a majority for so long: take requests back
	handoff           Duration // local hand-overs once others wait
	cache             Duration // a lock without a caller stays with its node for so long
	askAll            Duration // a holder asks all members after so long
	notifyBy          Duration // a long hold is told at the latest so long after it began
	longHoldMargin    Duration // or once its deadline is so far away
	voteMargin        Duration // a holder whose votes last for less asks all members
	rememberEnded     Duration // an ended id is remembered for so long at least
	unnamed           Duration // a list that nobody has named for this long is forgotten
	drain             Duration // a clean stop waits for longer deadlines for so long
	drainNoQuorum     Duration // the same without a majority; the others may be waiting for this stop before they start
	ownHighWater      Duration // this long after its quarantine a member reads floors under its own list only
}

const million = 1_000_000

// newTiming derives the spans; drift is in parts per million.
func newTiming(ttl Duration, drift int64) timing {
	t, d := int64(ttl), drift
	longer := Duration(ceilDiv(t*(million+d), million)) // T x (1+d)
	return timing{
		ttl:               ttl,
		grantValidity:     Duration(t * (million - d) / million),
		sessionTimeout:    longer,
		voteValidity:      Duration(t * (million - d) / (3 * million)),
		voteGap:           Duration(ceilDiv(t*(million+d), 3*million)),
		quarantine:        longer,
		staleAfter:        ttl / 2,
		retry:             ttl / 4,
		holderRetry:       ttl / 8,
		keepAliveIdle:     ttl / 4,
		keepAliveWaiting:  ttl / 8,
		keepAliveHolding:  ttl / 16,
		keepAliveMajority: ttl / 24,
		pacing:            ttl / 512,
		alignment:         ttl / 64,
		majorityLinger:    2 * ttl,
		replyTimeout:      ttl / 24,
		tryGrace:          min(ttl/96, 10*Millisecond), // it covers busy processors, so it does not grow with T
		stallGrace:        ttl / 96,
		unreachable:       ttl / 8 * 5, // three KeepAlives: who has started is told before its quarantine is over
		withdraw:          ttl / 2,
		handoff:           ttl / 4,
		cache:             ttl / 24,
		askAll:            ttl / 3,
		notifyBy:          ttl / 8,
		longHoldMargin:    ttl / 2,
		voteMargin:        ttl / 6, // votes last T/3, KeepAlives come each T/8 at least: less is left only when one is late
		rememberEnded:     ttl / 4,
		unnamed:           2 * ttl,
		drain:             ttl / 8,
		drainNoQuorum:     ttl / 3,
		ownHighWater:      4 * ttl,
	}
}

func ceilDiv(a, b int64) int64 { return (a + b - 1) / b }

// timer is a place among the node's things to do. An owner embeds one; at most one entry
// of each owner is there. Entries that are due at one moment fire in the order in which they
// were set, so that runs repeat exactly.
type timer struct {
	at    Instant
	seq   uint64
	pos   int // 1 + index in the heap; 0 when not in it
	owner timerOwner
}

// timerOwner is what a timer wakes: whatever embeds one and does something when it is due.
type timerOwner interface {
	due(n *Node)
	slot() *timer
}

func (t *timer) slot() *timer { return t }

// timers is a heap of those that are set, the next one first.
type timers struct {
	heap timerHeap
	seq  uint64
}

// set has owner woken at that time, and no more when it was to be.
func (h *timers) set(owner timerOwner, at Instant) {
	t := owner.slot()
	if t.pos > 0 && t.at == at {
		return
	}
	h.seq++
	t.at, t.seq, t.owner = at, h.seq, owner
	if t.pos == 0 {
		heap.Push(&h.heap, t)
	} else {
		heap.Fix(&h.heap, t.pos-1)
	}
}

// setEarlier is set, but never moves t back.
func (h *timers) setEarlier(owner timerOwner, at Instant) {
	if t := owner.slot(); t.pos == 0 || at < t.at {
		h.set(owner, at)
	}
}

func (h *timers) stop(owner timerOwner) {
	if t := owner.slot(); t.pos > 0 {
		heap.Remove(&h.heap, t.pos-1)
	}
}

// pop returns the first timer that is due at now, taken out, or nil.
func (h *timers) pop(now Instant) *timer {
	if at, ok := h.next(); !ok || at > now {
		return nil
	}
	return heap.Pop(&h.heap).(*timer)
}

// next is the moment of the first timer.
func (h *timers) next() (Instant, bool) {
	if len(h.heap) == 0 {
		return 0, false
	}
	return h.heap[0].at, true
}

// timerHeap is what container/heap wants.
type timerHeap []*timer

func (h timerHeap) Len() int { return len(h) }

func (h timerHeap) Less(i, j int) bool {
	return h[i].at < h[j].at || h[i].at == h[j].at && h[i].seq < h[j].seq
}

func (h timerHeap) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].pos, h[j].pos = i+1, j+1
}

// Push is called by container/heap only.
func (h *timerHeap) Push(t any) {
	*h = append(*h, t.(*timer))
	(*h)[len(*h)-1].pos = len(*h)
}

// Pop is called by container/heap only.
func (h *timerHeap) Pop() any {
	last := len(*h) - 1
	t := (*h)[last]
	(*h)[last] = nil
	*h = (*h)[:last]
	t.pos = 0
	return t
}
