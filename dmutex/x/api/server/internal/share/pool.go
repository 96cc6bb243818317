package share

import (
	"container/list"
	"context"
	"sync"
	"time"
)

// Pool divides a resource among the prefixes. It does not count the calls of tokens without a
// prefix. It is safe for concurrent use.
type Pool struct {
	Resource string // The name of the resource in an error.
	Limit    int
	Linger   time.Duration // How long a unit counts after it has been freed.

	mu      sync.Mutex
	usage   Usage
	claims  map[Claim]int         // The number of calls that use each claim.
	waiters map[string]*list.List // For each prefix, the channels of the calls that wait for a unit.
}

// Claim is a part of a resource that all calls of one prefix for one lock use together.
type Claim struct {
	Prefix, Lock string
	Units        int
}

// Take returns an error if a claim is new and exceeds the share of its prefix. Otherwise the caller
// must call free when it has finished.
func (p *Pool) Take(c Claim) (free func(), err error) {
	if c.Prefix == "" || c.Units == 0 {
		return func() {}, nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.claims[c] == 0 {
		if !p.usage.Allows(c.Prefix, c.Units, p.Limit) {
			return nil, UsedUpError(c.Prefix, p.Resource)
		}
		p.usage.Add(c.Prefix, c.Units)
	}
	if p.claims == nil {
		p.claims = make(map[Claim]int)
	}
	p.claims[c]++
	return p.afterLinger(func() {
		p.claims[c]--
		if p.claims[c] == 0 {
			delete(p.claims, c)
			p.usage.Add(c.Prefix, -c.Units)
		}
	}), nil
}

// Await blocks until one more unit is within the share of a prefix, or ctx is done. Unless it
// returns an error, the caller must call free when it has finished.
func (p *Pool) Await(ctx context.Context, prefix string) (free func(), err error) {
	if prefix == "" {
		return func() {}, nil
	}
	granted := make(chan struct{})
	p.mu.Lock()
	if p.waiters == nil {
		p.waiters = make(map[string]*list.List)
	}
	if p.waiters[prefix] == nil {
		p.waiters[prefix] = list.New()
	}
	queue := p.waiters[prefix]
	place := queue.PushBack(granted)
	p.grant()
	p.mu.Unlock()
	select {
	case <-granted:
	case <-ctx.Done():
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	select {
	case <-granted:
		return p.afterLinger(func() { p.usage.Add(prefix, -1) }), nil
	default:
		queue.Remove(place)
		p.grant()
		return nil, UsedUpError(prefix, p.Resource)
	}
}

// IsIdle reports whether no call has a unit or waits for one.
func (p *Pool) IsIdle() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.usage.total == 0 && len(p.usage.byPrefix)+len(p.claims)+len(p.waiters) == 0
}

// grant passes free units to the waiting calls. The caller must hold p.mu.
func (p *Pool) grant() {
	for prefix, queue := range p.waiters {
		for queue.Len() > 0 && p.usage.Allows(prefix, 1, p.Limit) {
			p.usage.Add(prefix, 1)
			close(queue.Remove(queue.Front()).(chan struct{}))
		}
		if queue.Len() == 0 {
			delete(p.waiters, prefix)
		}
	}
}

// afterLinger returns a function that calls release with p.mu held. If p.Linger is not zero, that
// call runs in the background after this delay.
func (p *Pool) afterLinger(release func()) func() {
	free := func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		release()
		p.grant()
	}
	if p.Linger == 0 {
		return free
	}
	return func() { time.AfterFunc(p.Linger, free) }
}
