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
	ttl          Duration
	fresh        Duration // requester: a grant counts for so long after its echo
	session      Duration // member: a session ends after so much silence
	vote         Duration // requester: a vote counts for so long after its echo
	voteSilence  Duration // member: no other vote for so long after an answer
	quarantine   Duration // restarted member: grants nothing for so long
	lapse        Duration // a lower incarnation or session counts once the higher one was silent for so long
	repeat       Duration // unanswered messages, Validate and Inquire
	holderRepeat Duration // a holder's unanswered messages
	keepIdle     Duration // between KeepAlives
	keepBusy     Duration // the same while waiting
	keepHolding  Duration // the same while holding: the lease is at most this old when a cut begins
	keepMajority Duration // the same while holding and asking for votes for the majority, which last T/3 only
	pace         Duration // interval between two batches of work for held locks
	beat         Duration // waiters far back speak at multiples of this on the wall clock
	need         Duration // one that does not hold asks for them so long after it last lacked a tree quorum
	answer       Duration // longest time for an answer, unless the round trip is longer
	grace        Duration // how long a Release may lag behind its Unlock, on top of the network's delay
	excuse       Duration // more for an answer when this node was late itself
	inVain       Duration // a member that was asked in vain for so long, while it asks itself, is told
	withdraw     Duration // below a majority for so long: take requests back
	handOver     Duration // local hand-overs once others wait
	kept         Duration // a lock without a caller stays with its node for so long
	spread       Duration // a holder asks all members after so long
	tellBy       Duration // a long hold is told at the latest so long after it began
	settled      Duration // or once its deadline is so far away
	margin       Duration // a holder whose votes last for less asks all members
	forget       Duration // an ended id is remembered for so long at least
	unnamed      Duration // a list that nobody has named for this long is forgotten
	brace        Duration // a clean stop waits for longer deadlines for so long
	braceAlone   Duration // the same without a majority; the others may be waiting for this stop before they start
	ownFloors    Duration // this long after its quarantine a member reads floors under its own list only
}

const million = 1_000_000

// newTiming derives the spans; drift is in parts per million.
func newTiming(ttl Duration, drift int64) timing {
	t, d := int64(ttl), drift
	longer := Duration(ceilDiv(t*(million+d), million)) // T x (1+d)
	return timing{
		ttl:          ttl,
		fresh:        Duration(t * (million - d) / million),
		session:      longer,
		vote:         Duration(t * (million - d) / (3 * million)),
		voteSilence:  Duration(ceilDiv(t*(million+d), 3*million)),
		quarantine:   longer,
		lapse:        ttl / 2,
		repeat:       ttl / 4,
		holderRepeat: ttl / 8,
		keepIdle:     ttl / 4,
		keepBusy:     ttl / 8,
		keepHolding:  ttl / 16,
		keepMajority: ttl / 24,
		pace:         ttl / 512,
		beat:         ttl / 64,
		need:         2 * ttl,
		answer:       ttl / 24,
		grace:        min(ttl/96, 10*Millisecond), // it covers busy processors, so it does not grow with T
		excuse:       ttl / 96,
		inVain:       ttl / 8 * 5, // three KeepAlives: who has started is told before its quarantine is over
		withdraw:     ttl / 2,
		handOver:     ttl / 4,
		kept:         ttl / 24,
		spread:       ttl / 3,
		tellBy:       ttl / 8,
		settled:      ttl / 2,
		margin:       ttl / 6, // votes last T/3, KeepAlives come each T/8 at least: less is left only when one is late
		forget:       ttl / 4,
		unnamed:      2 * ttl,
		brace:        ttl / 8,
		braceAlone:   ttl / 3,
		ownFloors:    4 * ttl,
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
	owner timed
}

// timed is what a timer wakes: whatever embeds one and does something when it is due.
type timed interface {
	due(n *Node)
	place() *timer
}

func (t *timer) place() *timer { return t }

// timers is a heap of those that are set, the next one first.
type timers struct {
	heap timerHeap
	seq  uint64
}

// set has owner woken at that time, and no more when it was to be.
func (h *timers) set(owner timed, at Instant) {
	t := owner.place()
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
func (h *timers) setEarlier(owner timed, at Instant) {
	if t := owner.place(); t.pos == 0 || at < t.at {
		h.set(owner, at)
	}
}

func (h *timers) stop(owner timed) {
	if t := owner.place(); t.pos > 0 {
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
