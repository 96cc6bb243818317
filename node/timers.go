package node

import "container/heap"

// timer is an entry in the node's timer heap. Each owner embeds one timer, so setting a timer does
// not allocate. Timers that are due at the same instant fire in the order in which they were set,
// which keeps runs reproducible.
type timer struct {
	at    Instant
	seq   uint64 // The order in which the timer was set.
	pos   int    // One more than the index in the heap, or zero if the timer is not set.
	owner timerOwner
}

// timerOwner is a value that embeds a timer and acts when the timer is due.
type timerOwner interface {
	due(n *Core)
	slot() *timer
}

func (t *timer) slot() *timer { return t }

func (t *timer) isSet() bool { return t.pos > 0 }

// timers holds the timers that are set, ordered by their due time.
type timers struct {
	heap timerHeap
	seq  uint64
}

// set schedules the owner's timer, and replaces any earlier setting.
func (h *timers) set(owner timerOwner, at Instant) {
	t := owner.slot()
	if t.isSet() && t.at == at {
		return
	}
	h.seq++
	t.at = at
	t.seq = h.seq
	t.owner = owner
	if !t.isSet() {
		heap.Push(&h.heap, t)
	} else {
		h.heap[t.pos-1] = heapEntry{at, t.seq, t}
		heap.Fix(&h.heap, t.pos-1)
	}
}

// setEarlier schedules the owner's timer unless the timer is already set to fire sooner.
func (h *timers) setEarlier(owner timerOwner, at Instant) {
	if t := owner.slot(); !t.isSet() || at < t.at {
		h.set(owner, at)
	}
}

// stop cancels the owner's timer if it is set.
func (h *timers) stop(owner timerOwner) {
	if t := owner.slot(); t.isSet() {
		heap.Remove(&h.heap, t.pos-1)
	}
}

// pop removes and returns the first timer that is due at now. It returns nil if none is due.
func (h *timers) pop(now Instant) *timer {
	if at, ok := h.next(); !ok || at > now {
		return nil
	}
	return heap.Pop(&h.heap).(*timer)
}

// next returns when the first timer is due, or false if no timer is set.
func (h *timers) next() (Instant, bool) {
	if len(h.heap) == 0 {
		return 0, false
	}
	return h.heap[0].at, true
}

// timerHeap implements heap.Interface.
type timerHeap []heapEntry

// heapEntry repeats the sort key of a timer, which saves most cache misses in a large heap.
type heapEntry struct {
	at  Instant
	seq uint64
	*timer
}

func (h timerHeap) Len() int { return len(h) }

func (h timerHeap) Less(i, j int) bool {
	if h[i].at != h[j].at {
		return h[i].at < h[j].at
	}
	return h[i].seq < h[j].seq
}

func (h timerHeap) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].pos = i + 1
	h[j].pos = j + 1
}

// Push is called by container/heap only.
func (h *timerHeap) Push(t any) {
	added := t.(*timer)
	*h = append(*h, heapEntry{added.at, added.seq, added})
	(*h)[len(*h)-1].pos = len(*h)
}

// Pop is called by container/heap only.
func (h *timerHeap) Pop() any {
	last := len(*h) - 1
	t := (*h)[last].timer
	(*h)[last] = heapEntry{}
	*h = (*h)[:last]
	t.pos = 0
	return t
}
