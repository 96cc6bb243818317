package server

import (
	"context"
	"maps"
	"sync"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
)

const (
	// cacheTime is how long the result of Node.Inspect is reused after it has arrived.
	cacheTime = 400 * time.Millisecond
	// maxCached bounds the number of different locks that status pages can show at the same time.
	maxCached = 8
)

// inspectionCache shares the results of Node.Inspect, which queries every member, between HTTP
// requests. However many status pages poll an agent, the members then answer only a few queries per
// second.
type inspectionCache struct {
	node proxy.Queries

	mu     sync.Mutex
	latest map[subject]*inspection
}

// subject holds the arguments of Node.Inspect.
type subject struct{ lock, prefix string }

// inspection is a call of Node.Inspect that is in progress or has finished recently.
type inspection struct {
	done    chan struct{} // closed when cluster and err are set
	cluster status.Cluster
	err     error
	expires time.Time // zero while the inspection is in progress; guarded by the cache's mutex
}

func newInspectionCache(node proxy.Queries) *inspectionCache {
	return &inspectionCache{node: node, latest: make(map[subject]*inspection)}
}

// inspect is like Node.Inspect, but may return a recent result. The caller must not modify it. The
// inspection is not canceled with ctx, because other requests may be waiting for it.
func (c *inspectionCache) inspect(ctx context.Context, of subject) (status.Cluster, error) {
	in, isNew, err := c.find(of)
	if err != nil {
		return status.Cluster{}, err
	}
	if isNew {
		ctx, cancel := withOnlyTimeout(ctx, inspectTimeout)
		defer cancel()
		in.cluster, in.err = c.node.Inspect(ctx, of.lock, of.prefix)
		c.mu.Lock()
		in.expires = time.Now().Add(cacheTime)
		c.mu.Unlock()
		close(in.done)
	}
	<-in.done
	return in.cluster, in.err
}

// find returns the current inspection of a subject. If isNew is set, the caller has to call
// Node.Inspect and store the result.
func (c *inspectionCache) find(of subject) (in *inspection, isNew bool, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.latest, func(_ subject, in *inspection) bool {
		return !in.expires.IsZero() && !time.Now().Before(in.expires)
	})
	if in := c.latest[of]; in != nil {
		return in, false, nil
	}
	if of != (subject{}) && len(c.latest) >= maxCached {
		return nil, false, status.CodeOverloaded.Errorf(
			"status pages already show %d different locks of this agent: choose one of those locks, or none",
			maxCached)
	}
	c.latest[of] = &inspection{done: make(chan struct{})}
	return c.latest[of], true, nil
}
