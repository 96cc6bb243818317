package server

import (
	"cmp"
	"context"
	"net/url"
	"slices"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/access"
	"github.com/treequorum/dmutex/dmutex/x/api/server/internal/auth"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
	"github.com/treequorum/dmutex/dmutex/x/problem"
)

// This file implements GET /v1/jobs. The members send about 40 records per round trip, so no single call
// can read thousands of jobs between distant sites.

// surveyTime is how long a list reads on beyond its limit, in order to report on the omitted jobs.
const surveyTime = time.Second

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
	// A cached list still has the jobs that the parameter match excludes, so they count here.
	list.Attention = problem.OfJobs(list.Jobs)
	list.Jobs = slices.DeleteFunc(list.Jobs, func(j status.Job) bool { return !selects(ctx, query, j.Name) })
	if query.Has("cached") {
		slices.SortStableFunc(list.Jobs, func(a, b status.Job) int { return cmp.Compare(urgency(&b), urgency(&a)) })
	}
	list.Jobs, list.Omitted = truncate(list.Jobs, limit)
	if list.Next != "" {
		list.Incomplete = true
		list.Omitted = max(list.Omitted, 1) // A caller that ignores Next must not take the list for complete.
	}
	if len(list.Jobs) == limit && list.Omitted > 0 && !query.Has("cached") {
		list.Next = list.Jobs[limit-1].Name
	}
	if auth.CallerOf(ctx).IsStatusOnly {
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
		job.LastSuccess.Detail, job.Miss.Detail = "", ""
		job.Runs = slices.Clone(job.Runs) // The copy of the list shares them.
		for k := range job.Runs {
			job.Runs[k].Detail = ""
		}
	}
}

// readJobs reads the jobs that the parameters select, and perhaps others. The caller must not modify them.
func (s *Server) readJobs(ctx context.Context, query url.Values, limit int) (wire.JobList, error) {
	// Omitting other names would not be enough, because Next could reveal one.
	prefix, overlaps := commonNames(query.Get("prefix"), auth.CallerOf(ctx).Scope.Prefix)
	q := wire.JobQuery{Prefix: prefix, After: query.Get("after"), Match: query.Get("match"), Limit: limit}
	switch {
	case query.Has("name"):
		return s.readJob(ctx, query.Get("name"))
	case !overlaps:
		return wire.JobList{}, nil
	case query.Has("cached"):
		return s.jobs.of(auth.CallerOf(ctx).Scope.Prefix).Read(ctx, s.cfg.Node.ListJobs)
	case !query.Has("after"):
		q.Survey = surveyTime
	}
	return s.cfg.Node.ListJobs(ctx, q)
}

func (s *Server) readJob(ctx context.Context, name string) (wire.JobList, error) {
	if err := auth.CallerOf(ctx).Require(access.RoleRead, name); err != nil {
		return wire.JobList{}, err
	}
	job, err := s.cfg.Node.Job(ctx, name)
	if job.Name == "" {
		return wire.JobList{}, err
	}
	return wire.JobList{Jobs: []status.Job{job}}, nil
}
