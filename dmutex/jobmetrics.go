package dmutex

import (
	"context"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/node"
)

// Limits of the list of jobs that package metrics exports.
const (
	maxCachedJobs = 1000
	jobCacheAge   = 10 * time.Second
)

// jobCache holds the latest list of jobs for package metrics. It belongs to the loop.
type jobCache struct {
	list       []status.Job
	refreshing bool
	staleAt    node.Instant
}

// Jobs implements meter.Source.
func (p proxyNode) Jobs() (jobs []status.Job) {
	n := p.node
	n.step(func(l *loop) {
		jobs = l.jobs.list
		if !l.jobs.refreshing && l.now >= l.jobs.staleAt {
			l.jobs.refreshing = true
			n.background.Go(n.refreshJobCache)
		}
	})
	return jobs
}

// refreshJobCache asks the members for the jobs. After an error, the cache keeps its list.
func (n *Node) refreshJobCache() {
	jobs, err := n.jobs(context.Background(), maxCachedJobs)
	n.step(func(l *loop) {
		l.jobs.refreshing = false
		l.jobs.staleAt = l.after(jobCacheAge)
		if err == nil {
			l.jobs.list = jobs
		}
	})
}
