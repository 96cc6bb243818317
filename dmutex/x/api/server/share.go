package server

import (
	"container/list"
	"context"
	"fmt"
	"net/http"
	"runtime"
	"sync"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
)

// One rule divides every resource of an agent: the API tokens with one prefix may together hold no
// more of it than remains free. One greedy prefix therefore gets half, a second one half of the
// rest, and no number of prefixes gets all. A token without a prefix has no share, and is subject
// only to the limit of the resource. All callers that may only see the status count as one prefix.
// SECURITY.md lists the resources.

const (
	// maxRequestedSlots limits the slots that the node requests for waiting callers with a prefix.
	// The node requests all slots of a semaphore at once, and a larger burst delays other locks.
	maxRequestedSlots = 2048
	// maxExitMonitors limits the leases with a prefix that wait for the exit of a process. Further
	// leases are only checked every recheckInterval, because more checks would use up the CPU.
	maxExitMonitors = 1024
	// maxTurns limits the calls with a prefix that wait for a processor.
	maxTurns = 32
)

// usage counts the units of a resource that are in use. The zero value is ready to use. It is not
// safe for concurrent use.
type usage struct {
	total    int
	byPrefix map[string]int
}

// allows reports whether n more units are within the share of a prefix.
func (u *usage) allows(prefix string, n, limit int) bool {
	return prefix == "" || u.byPrefix[prefix]+n <= limit-u.total-n
}

// add counts n more units for a prefix. A negative n returns units.
func (u *usage) add(prefix string, n int) {
	if u.byPrefix == nil {
		u.byPrefix = make(map[string]int)
	}
	u.total += n
	u.byPrefix[prefix] += n
	if u.byPrefix[prefix] == 0 {
		delete(u.byPrefix, prefix)
	}
}

func errShareUsedUp(prefix, resource string) *status.Error {
	users := fmt.Sprintf("the API tokens with the prefix %q", prefix)
	if prefix == statusOnlyShare {
		users = "the callers of this port"
	}
	return status.CodeOverloaded.Errorf(
		"%s have used up their share of the agent's %s: use fewer at a time, or try again later", users, resource)
}

// pools are the shares of the resources whose limits are enforced elsewhere, mostly by the node.
type pools struct {
	turns, watches, cached, pages, slots, exits, renewals, updates, scans, inspections, actions pool
}

// newPools returns the pools of a server. A unit that lingers after its call limits a rate, or
// accounts for a resource that outlasts the call.
func newPools() *pools {
	return &pools{
		turns:       pool{resource: "processor time", limit: maxTurns},
		watches:     pool{resource: "watched locks", limit: proxy.MaxWatches, linger: proxy.WatchLinger},
		cached:      pool{resource: "cached inspections", limit: maxCached, linger: cacheTime},
		pages:       pool{resource: "responses to status pages", limit: 16},
		slots:       pool{resource: "requests for slots of semaphores", limit: maxRequestedSlots},
		exits:       pool{resource: "waits for the exit of a process", limit: maxExitMonitors},
		renewals:    pool{resource: "renewals of several leases", limit: maxRenewAllReads},
		updates:     pool{resource: "updates of values and jobs", limit: proxy.MaxUpdates},
		scans:       pool{resource: "reads of values", limit: proxy.MaxScans},
		inspections: pool{resource: "inspections", limit: proxy.MaxInspections, linger: time.Second},
		actions: pool{
			resource: "forced unlocks and step-downs",
			limit:    proxy.MaxActions,
			linger:   time.Second / 4,
		},
	}
}

// awaitTurn blocks until a call may begin. A turn lasts until the scheduler has run the goroutines
// that were ready before. The calls of a flood therefore wait here, and not in the scheduler's queue
// or for the node, where each step of another caller would wait behind them.
func (p *pools) awaitTurn(ctx context.Context, prefix string) error {
	if prefix == "" {
		return nil
	}
	free, err := p.turns.await(ctx, prefix)
	if err != nil {
		return err
	}
	defer free()
	runtime.Gosched()
	return nil
}

// pool divides a resource among the prefixes. It does not count the calls of tokens without a
// prefix. It is safe for concurrent use.
type pool struct {
	resource string // The name of the resource in an error.
	limit    int
	linger   time.Duration // How long a unit counts after it has been freed.

	mu      sync.Mutex
	usage   usage
	claims  map[claim]int         // The number of calls that use each claim.
	waiters map[string]*list.List // For each prefix, the channels of the calls that wait for a unit.
}

// claim is a part of a resource that all calls of one prefix for one lock use together.
type claim struct {
	prefix, lock string
	units        int
}

// take returns an error if a claim is new and exceeds the share of its prefix. Otherwise the caller
// must call free when it has finished.
func (p *pool) take(c claim) (free func(), err error) {
	if c.prefix == "" || c.units == 0 {
		return func() {}, nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.claims[c] == 0 {
		if !p.usage.allows(c.prefix, c.units, p.limit) {
			return nil, errShareUsedUp(c.prefix, p.resource)
		}
		p.usage.add(c.prefix, c.units)
	}
	if p.claims == nil {
		p.claims = make(map[claim]int)
	}
	p.claims[c]++
	return p.afterLinger(func() {
		p.claims[c]--
		if p.claims[c] == 0 {
			delete(p.claims, c)
			p.usage.add(c.prefix, -c.units)
		}
	}), nil
}

// await blocks until one more unit is within the share of a prefix, or ctx is done. Unless it
// returns an error, the caller must call free when it has finished.
func (p *pool) await(ctx context.Context, prefix string) (free func(), err error) {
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
		return p.afterLinger(func() { p.usage.add(prefix, -1) }), nil
	default:
		queue.Remove(place)
		p.grant()
		return nil, errShareUsedUp(prefix, p.resource)
	}
}

// grant passes free units to the waiting calls. The caller must hold p.mu.
func (p *pool) grant() {
	for prefix, queue := range p.waiters {
		for queue.Len() > 0 && p.usage.allows(prefix, 1, p.limit) {
			p.usage.add(prefix, 1)
			close(queue.Remove(queue.Front()).(chan struct{}))
		}
		if queue.Len() == 0 {
			delete(p.waiters, prefix)
		}
	}
}

// afterLinger returns a function that calls release with p.mu held. If p.linger is not zero, that
// call runs in the background after this delay.
func (p *pool) afterLinger(release func()) func() {
	free := func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		release()
		p.grant()
	}
	if p.linger == 0 {
		return free
	}
	return func() { time.AfterFunc(p.linger, free) }
}

// serve returns a handler that holds one unit until next has written its response, so that the
// share also bounds the memory of large responses.
func (p *pool) serve(next handler) handler {
	return func(w http.ResponseWriter, r *http.Request, name string) {
		ctx, cancel := context.WithTimeout(r.Context(), inspectTimeout)
		defer cancel()
		free, err := p.await(ctx, callerOf(ctx).share())
		if err != nil {
			writeError(w, err)
			return
		}
		defer free()
		next(w, r, name)
	}
}
