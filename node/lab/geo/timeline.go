package geo

import (
	"cmp"
	"container/heap"
	"time"

	"github.com/treequorum/dmutex/node"
)

// timeline is a virtual clock with the actions that are scheduled on it.
type timeline struct {
	now       time.Duration
	actions   actionHeap
	scheduled uint64 // The number of actions so far. It orders the actions of one instant.
}

type action struct {
	at    time.Duration
	order uint64
	run   func()
}

// instant returns the current time as the cores see it. They reserve zero for "never".
func (t *timeline) instant() node.Instant { return node.Instant(t.now + time.Second) }

// after schedules run.
func (t *timeline) after(d time.Duration, run func()) {
	t.scheduled++
	heap.Push(&t.actions, &action{t.now + d, t.scheduled, run})
}

// advance runs the next action.
func (t *timeline) advance() {
	next, _ := heap.Pop(&t.actions).(*action)
	t.now = next.at
	next.run()
}

// actionHeap implements [heap.Interface].
type actionHeap []*action

func (h actionHeap) Len() int      { return len(h) }
func (h actionHeap) Swap(i, j int) { h[i], h[j] = h[j], h[i] }

func (h actionHeap) Less(i, j int) bool {
	return cmp.Or(cmp.Compare(h[i].at, h[j].at), cmp.Compare(h[i].order, h[j].order)) < 0
}

func (h *actionHeap) Push(x any) {
	a, _ := x.(*action)
	*h = append(*h, a)
}

func (h *actionHeap) Pop() any {
	last := len(*h) - 1
	a := (*h)[last]
	*h = (*h)[:last]
	return a
}
