package server

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
)

const (
	// A copy of the list is reused for copyTimePerJob for each job, so its traffic does not grow with it.
	copyTimePerJob = 3 * time.Millisecond
	// maxCopyIdle is the time without a request after which a copy is dropped.
	maxCopyIdle = 2 * time.Minute
	// maxPassGap is the time between two parts of a pass above which that pass is too old to count as complete.
	maxPassGap = 20 * time.Second
)

// jobCopies has one copy of the list of jobs for each prefix of an API token that has recently asked for it.
type jobCopies struct {
	mu       sync.Mutex
	byPrefix map[string]*jobCopy
}

// jobCopy is a list of jobs that status pages share. Each request refreshes the next part of it, so it costs
// nothing while nobody looks.
type jobCopy struct {
	prefix  string
	askedAt time.Time     // It is guarded by the mutex of jobCopies.
	turn    chan struct{} // It holds an element while a request uses the following fields.

	jobs    []status.Job // It is sorted by name, and is replaced instead of being modified.
	next    string       // The name after which the refresh continues, or empty between two passes.
	hasGap  bool         // The latest pass has paused for more than maxPassGap.
	readAt  time.Time    // When the latest part arrived.
	staleAt time.Time
}

func (all *jobCopies) of(prefix string) *jobCopy {
	all.mu.Lock()
	defer all.mu.Unlock()
	maps.DeleteFunc(all.byPrefix, func(_ string, c *jobCopy) bool { return time.Since(c.askedAt) > maxCopyIdle })
	if all.byPrefix[prefix] == nil {
		all.byPrefix[prefix] = &jobCopy{prefix: prefix, turn: make(chan struct{}, 1)}
	}
	all.byPrefix[prefix].askedAt = time.Now()
	return all.byPrefix[prefix]
}

func (c *jobCopy) read(ctx context.Context, node proxy.Queries) (wire.JobList, error) {
	asked := time.Now()
	select {
	case c.turn <- struct{}{}:
		defer func() { <-c.turn }()
	case <-ctx.Done():
		return wire.JobList{}, context.Cause(ctx)
	}
	if hasWaited := c.readAt.After(asked); !hasWaited && !asked.Before(c.staleAt) {
		if err := c.refresh(ctx, node); err != nil {
			return wire.JobList{}, err
		}
	}
	return wire.JobList{Jobs: c.jobs, Incomplete: c.next != "" || c.hasGap}, nil
}

func (c *jobCopy) refresh(ctx context.Context, node proxy.Queries) error {
	part, err := node.ListJobs(ctx, wire.JobQuery{Prefix: c.prefix, After: c.next, Limit: 1, Survey: surveyTime})
	if err != nil {
		return err
	}
	isLate := c.hasGap || time.Since(c.readAt) > maxPassGap
	c.hasGap = c.next != "" && isLate
	c.readAt = time.Now()
	c.replace(part)
	if c.next == "" && !c.hasGap {
		c.staleAt = c.readAt.Add(time.Duration(len(c.jobs)) * copyTimePerJob)
	}
	return nil
}

// replace replaces the jobs between c.next and part.Next.
func (c *jobCopy) replace(part wire.JobList) {
	firstAfter := func(name string) int {
		i, _ := slices.BinarySearchFunc(c.jobs, name+"\x00", func(j status.Job, name string) int {
			return cmp.Compare(j.Name, name)
		})
		return i
	}
	end := len(c.jobs)
	if part.Next != "" {
		end = firstAfter(part.Next)
	}
	c.jobs = slices.Concat(c.jobs[:firstAfter(c.next)], part.Jobs, c.jobs[end:])
	c.next = part.Next
}
