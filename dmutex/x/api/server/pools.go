package server

import (
	"context"
	"net/http"
	"runtime"
	"time"

	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
	"github.com/treequorum/dmutex/dmutex/x/api/server/internal/auth"
	"github.com/treequorum/dmutex/dmutex/x/api/server/internal/share"
)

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

// pools are the shares of the resources whose limits are enforced elsewhere, mostly by the node.
type pools struct {
	turns, watches, cached, pages, slots, exits, renewals, updates, scans, inspections, actions share.Pool
}

// newPools returns the pools of a server. A unit that lingers after its call limits a rate, or
// accounts for a resource that outlasts the call.
func newPools() *pools {
	return &pools{
		turns:       share.Pool{Resource: "processor time", Limit: maxTurns},
		watches:     share.Pool{Resource: "watched locks", Limit: proxy.MaxWatches, Linger: proxy.WatchLinger},
		cached:      share.Pool{Resource: "cached inspections", Limit: maxCached, Linger: cacheTime},
		pages:       share.Pool{Resource: "responses to status pages", Limit: 16},
		slots:       share.Pool{Resource: "requests for slots of semaphores", Limit: maxRequestedSlots},
		exits:       share.Pool{Resource: "waits for the exit of a process", Limit: maxExitMonitors},
		renewals:    share.Pool{Resource: "renewals of several leases", Limit: maxRenewAllReads},
		updates:     share.Pool{Resource: "updates of values and jobs", Limit: proxy.MaxUpdates},
		scans:       share.Pool{Resource: "reads of values", Limit: proxy.MaxScans},
		inspections: share.Pool{Resource: "inspections", Limit: proxy.MaxInspections, Linger: time.Second},
		actions: share.Pool{
			Resource: "forced unlocks and step-downs",
			Limit:    proxy.MaxActions,
			Linger:   time.Second / 4,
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
	free, err := p.turns.Await(ctx, prefix)
	if err != nil {
		return err
	}
	defer free()
	runtime.Gosched()
	return nil
}

// withUnit returns a handler that holds one unit of a pool until next has written its response, so that the
// share also bounds the memory of large responses.
func withUnit(p *share.Pool, next handler) handler {
	return func(w http.ResponseWriter, r *http.Request, name string) {
		ctx, cancel := context.WithTimeout(r.Context(), inspectTimeout)
		defer cancel()
		free, err := p.Await(ctx, auth.CallerOf(ctx).Share())
		if err != nil {
			writeError(w, err)
			return
		}
		defer free()
		next(w, r, name)
	}
}
