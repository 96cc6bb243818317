package server

import (
	"cmp"
	"context"
	"net/url"
	"slices"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/access"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
	"github.com/treequorum/dmutex/dmutex/x/problem"
)

// This file implements GET /v1/jobs. The members send about 40 records per round trip, so no single call
// can read thousands of jobs between distant sites.

const (
	// surveyTime is how long a list reads on beyond its limit, in order to report on the omitted jobs.
	surveyTime = time.Second
	// A copy of the list is reused for copyTimePerJob for each job, so its traffic does not grow with it.
	copyTimePerJob = 3 * time.Millisecond
	// maxCopyIdle is the time without a request after which a copy is too old to be shown.
	maxCopyIdle = 2 * time.Minute
)

// listJobs serves GET /v1/jobs.
func (s *Server) listJobs(ctx context.Context, query url.Values) (wire.JobList, error) {
	limit, err := parseLimit(query)
	if err != nil {
		return wire.JobList{}, err
	}
	list, err := s.readJobs(ctx, query, limit)
	list.Jobs = slices.DeleteFunc(append([]status.Job{}, list.Jobs...), func(j status.Job) bool {
		return !selects(ctx, url.Values{"prefix": query["prefix"]}, j.Name)
	})
	list.Attention = problem.OfJobs(list.Jobs)
	list.Jobs = slices.DeleteFunc(list.Jobs, func(j status.Job) bool { return !selects(ctx, query, j.Name) })
	if query.Has("cached") {
		slices.SortStableFunc(list.Jobs, func(a, b status.Job) int { return cmp.Compare(urgency(&b), urgency(&a)) })
	} else {
		list.Attention = problem.OfJobs(list.Jobs)
	}
	list.Jobs, list.Omitted = truncate(list.Jobs, limit)
	if list.Next != "" {
		list.Incomplete = true
		list.Omitted = max(list.Omitted, 1) // A caller that ignores Next must not take the list for complete.
	}
	if len(list.Jobs) == limit && list.Omitted > 0 && !query.Has("cached") {
		list.Next = list.Jobs[limit-1].Name
	}
	if callerOf(ctx).statusOnly {
		removeDetails(list.Jobs)
	}
	return list, err
}

func urgency(j *status.Job) int {
	if j.OK() {
		return 0
	}
	return 1
}

// removeDetails removes the texts that the runs have produced, because an error may contain a secret.
func removeDetails(jobs []status.Job) {
	for i := range jobs {
		job := &jobs[i]
		job.LastSuccess.Detail = ""
		job.Runs = slices.Clone(job.Runs) // The copy of the list shares them.
		for k := range job.Runs {
			job.Runs[k].Detail = ""
		}
	}
}

// readJobs reads the jobs that the parameters select, and perhaps others. The caller must not modify them.
func (s *Server) readJobs(ctx context.Context, query url.Values, limit int) (wire.JobList, error) {
	// Omitting other names would not be enough, because Next could reveal one.
	prefix, overlaps := commonNames(query.Get("prefix"), callerOf(ctx).scope.Prefix)
	q := wire.JobQuery{Prefix: prefix, After: query.Get("after"), Match: query.Get("match"), Limit: limit}
	switch {
	case query.Has("name"):
		return s.readJob(ctx, query.Get("name"))
	case !overlaps:
		return wire.JobList{}, nil
	case query.Has("cached"):
		return s.jobs.read(ctx, s.cfg.Node)
	case !query.Has("after"):
		q.Survey = surveyTime
	}
	return s.cfg.Node.ListJobs(ctx, q)
}

func (s *Server) readJob(ctx context.Context, name string) (wire.JobList, error) {
	if err := callerOf(ctx).require(access.RoleRead, name); err != nil {
		return wire.JobList{}, err
	}
	job, err := s.cfg.Node.Job(ctx, name)
	if job.Name == "" {
		return wire.JobList{}, err
	}
	return wire.JobList{Jobs: []status.Job{job}}, nil
}

// jobCopy is the agent's copy of the list of all jobs, which status pages share. Each request refreshes the
// next part of it, so it costs nothing while nobody looks.
type jobCopy struct {
	turn chan struct{} // It holds an element while a request uses the other fields.

	jobs       []status.Job // It is sorted by name, and is replaced instead of being modified.
	next       string       // The name after which the refresh continues, or empty between two passes.
	isComplete bool         // One pass has ended.
	usedAt     time.Time
	staleAt    time.Time
}

func (c *jobCopy) read(ctx context.Context, node proxy.Queries) (wire.JobList, error) {
	asked := time.Now()
	select {
	case c.turn <- struct{}{}:
		defer func() { <-c.turn }()
	case <-ctx.Done():
		return wire.JobList{}, context.Cause(ctx)
	}
	if asked.Sub(c.usedAt) > maxCopyIdle {
		c.jobs, c.next, c.isComplete, c.staleAt = nil, "", false, time.Time{}
	}
	if hasWaited := c.usedAt.After(asked); !hasWaited && !asked.Before(c.staleAt) {
		part, err := node.ListJobs(ctx, wire.JobQuery{After: c.next, Limit: 1, Survey: surveyTime})
		if err != nil {
			return wire.JobList{}, err
		}
		c.replace(part)
	}
	c.usedAt = time.Now()
	return wire.JobList{Jobs: c.jobs, Incomplete: !c.isComplete}, nil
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
	if c.next == "" {
		c.isComplete = true
		c.staleAt = time.Now().Add(time.Duration(len(c.jobs)) * copyTimePerJob)
	}
}
