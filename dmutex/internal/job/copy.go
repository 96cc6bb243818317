package job

import (
	"cmp"
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
	"github.com/treequorum/dmutex/transport/x/async"
)

// maxPassGap is the time between two parts of a pass above which that pass is too old to count as complete.
const maxPassGap = 20 * time.Second

// CopyRules say what a [Copy] contains, and for how long it is reused after a pass through the list.
type CopyRules struct {
	Part      wire.JobQuery // The query for each part, without After.
	MaxJobs   int           // If it is not zero, a pass ends after so many jobs.
	MinAge    time.Duration // [Copy.Complete] also waits for these two times after an error.
	AgePerJob time.Duration // It keeps the traffic from growing with the list.
}

// Lister reads one part of the list of jobs from the members.
type Lister func(context.Context, wire.JobQuery) (wire.JobList, error)

// Copy is a list of jobs that is refreshed part by part, and keeps its content after an error. It is safe
// for concurrent use. Callers must not modify the jobs that it returns.
type Copy struct {
	rules CopyRules
	jobs  atomic.Pointer[[]status.Job] // It is sorted by name, and is replaced instead of being modified.

	turn    async.Limiter // Its holder may use the following fields.
	next    string        // The name after which the pass continues, or empty between two passes.
	hasGap  bool          // The latest pass has paused for more than maxPassGap.
	readAt  time.Time     // When the latest part arrived.
	staleAt time.Time
}

// NewCopy returns an empty copy.
func NewCopy(rules CopyRules) *Copy {
	c := &Copy{rules: rules, turn: make(async.Limiter, 1)}
	c.jobs.Store(new([]status.Job))
	return c
}

// Latest returns the jobs without waiting.
func (c *Copy) Latest() []status.Job { return *c.jobs.Load() }

// Read returns the jobs. If they are stale, it first refreshes one part, or waits for another call that does.
func (c *Copy) Read(ctx context.Context, list Lister) (wire.JobList, error) {
	asked := time.Now()
	if !c.turn.Acquire(ctx, nil) {
		return wire.JobList{}, context.Cause(ctx)
	}
	defer c.turn.Release()
	if hasWaited := c.readAt.After(asked); !hasWaited && !asked.Before(c.staleAt) {
		if err := c.refresh(ctx, list); err != nil {
			return wire.JobList{}, err
		}
	}
	return wire.JobList{Jobs: c.Latest(), Incomplete: c.next != "" || c.hasGap}, nil
}

// Complete refreshes stale jobs up to the end of the pass, unless another call is refreshing them.
func (c *Copy) Complete(ctx context.Context, list Lister) {
	if !c.turn.TryAcquire() {
		return
	}
	defer c.turn.Release()
	for isDue := !time.Now().Before(c.staleAt); isDue; isDue = c.next != "" {
		if c.refresh(ctx, list) != nil {
			c.keep()
			return
		}
	}
}

// keep sets the time at which the present jobs become stale.
func (c *Copy) keep() {
	c.staleAt = time.Now().Add(max(c.rules.MinAge, time.Duration(len(c.Latest()))*c.rules.AgePerJob))
}

func (c *Copy) refresh(ctx context.Context, list Lister) error {
	query := c.rules.Part
	query.After = c.next
	part, err := list(ctx, query)
	if err != nil {
		return err
	}
	isLate := c.hasGap || time.Since(c.readAt) > maxPassGap
	c.hasGap = c.next != "" && isLate
	c.readAt = time.Now()
	c.replace(part)
	if c.next == "" && !c.hasGap {
		c.keep()
	}
	return nil
}

// replace replaces the jobs between c.next and part.Next.
func (c *Copy) replace(part wire.JobList) {
	jobs := c.Latest()
	firstAfter := func(name string) int {
		i, _ := slices.BinarySearchFunc(jobs, name+"\x00", func(j status.Job, name string) int {
			return cmp.Compare(j.Name, name)
		})
		return i
	}
	start, end := firstAfter(c.next), len(jobs)
	if part.Next != "" {
		end = firstAfter(part.Next)
	}
	jobs = slices.Concat(jobs[:start], part.Jobs, jobs[end:])
	c.next = part.Next
	if limit := c.rules.MaxJobs; limit > 0 {
		jobs = jobs[:min(len(jobs), limit)]
		if start+len(part.Jobs) >= limit {
			c.next = ""
		}
	}
	c.jobs.Store(&jobs)
}
