package share

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/treequorum/dmutex/dmutex/internal/admission"
)

// smoothing is the number of recent turns from which a group estimates its rate. The average
// begins at zero, because turns come in batches: the first one takes a whole round trip, and says
// little about the next ones.
const smoothing = 64

// Permits lets a fixed number of calls proceed in each group. The other calls wait in the order of
// package admission. It is safe for concurrent use.
type Permits struct {
	limit   int
	clock   func() time.Duration
	waiting atomic.Int64

	mu     sync.Mutex
	groups map[string]*permitGroup // The groups that use a permit.
}

type permitGroup struct {
	queue    admission.Queue
	used     int
	movedAt  time.Duration // When the queue last advanced, or was last empty.
	interval time.Duration // The moving average of the time between two turns.
}

// NewPermits returns permits with a limit for each group.
func NewPermits(limit int, clock func() time.Duration) *Permits {
	return &Permits{limit: limit, clock: clock, groups: make(map[string]*permitGroup)}
}

// Waiting returns the number of calls that wait, in all groups.
func (p *Permits) Waiting() int64 { return p.waiting.Load() }

// ExpectedWait returns how long the group needs to serve the calls that are waiting.
func (p *Permits) ExpectedWait(group string) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	if g := p.groups[group]; g != nil {
		return time.Duration(g.queue.Len()) * g.interval
	}
	return 0
}

// Take reports whether a call has a permit at once. Otherwise the call waits until call.Admit is
// called, which must not block.
//
// In both cases, the caller must call free. That function does not block, and may be called
// repeatedly. Once it has returned, call.Admit is not called.
func (p *Permits) Take(group string, call *admission.Call) (free func(), ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	g := p.groups[group]
	if g == nil {
		g = new(permitGroup)
		p.groups[group] = g
	}
	free = sync.OnceFunc(func() { p.free(group, call) })
	if g.used < p.limit && !g.queue.Has(call.Lock) {
		g.used++
		return free, true
	}
	now := p.clock()
	if g.queue.Len() == 0 {
		g.movedAt = now
	}
	g.queue.Push(call, now)
	p.waiting.Add(1)
	return free, false
}

func (p *Permits) free(group string, call *admission.Call) {
	p.mu.Lock()
	defer p.mu.Unlock()
	g := p.groups[group]
	if call.Waiting() {
		p.waiting.Add(-1)
	} else {
		g.used--
	}
	g.queue.Remove(call)
	for g.used < p.limit && g.queue.Len() > 0 {
		now := p.clock()
		next := g.queue.Pop(now)
		if next == nil {
			break
		}
		g.used++
		g.interval += (now - g.movedAt - g.interval) / smoothing
		g.movedAt = now
		p.waiting.Add(-1)
		next.Admit()
	}
	if g.used+g.queue.Len() == 0 {
		delete(p.groups, group)
	}
}
