package api

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/apitoken"
	"github.com/treequorum/dmutex/dmutex/proxy"
	"github.com/treequorum/dmutex/dmutex/status"
)

// This file implements the calls for jobs that run once. The agent keeps no state for a job,
// because each call carries the times that it needs. A job therefore survives a restart with its
// lease.

func validateDue(r *status.DueRequest) error {
	return errors.Join(validateJob(r.WindowMS, r.Asked), validateTime("now", r.Now))
}

func validateDone(r *status.DoneRequest) error {
	return errors.Join(validateJob(r.WindowMS, r.Asked), validateTime("began", r.Began), validateTime("ended", r.Ended))
}

// validateJob validates the fields that the calls due and done share.
func validateJob(windowMS int64, asked time.Time) error {
	if windowMS < 1 || windowMS > maxRetentionMS {
		return badRequest("window_ms is %d: use 1 to %d milliseconds", windowMS, maxRetentionMS)
	}
	return validateTime("asked", asked)
}

func validateTime(field string, t time.Time) error {
	if t.IsZero() {
		return badRequest(`%s is missing: send a reading of your wall clock, such as "2026-03-04T03:00:00.25Z"`, field)
	}
	return nil
}

// due serves POST /v1/locks/{name}/due. It logs a skipped run, because "dmutex lock" prints
// nothing under cron. The log line has no field for the lock, because the agent's history omits
// informational lines that have one.
func (s *Server) due(ctx context.Context, name string, held proxy.Lease, request *status.DueRequest) (any, error) {
	check, err := held.CheckJob(ctx, milliseconds(request.WindowMS), request.Asked, request.Now)
	if err != nil {
		return nil, err
	}
	if !check.Due {
		s.cfg.Log.Infof("%s was skipped, because %s ran it at %s", name, check.Last.Host, check.Last.Began.UTC().Format(time.RFC3339))
	}
	return check, nil
}

// done serves POST /v1/locks/{name}/done.
func (*Server) done(ctx context.Context, _ string, held proxy.Lease, request *status.DoneRequest) (any, error) {
	run := status.Job{Asked: request.Asked, Began: request.Began, Ended: request.Ended}
	return struct{}{}, held.RecordJob(ctx, milliseconds(request.WindowMS), run)
}

// forget serves POST /v1/locks/{name}/forget.
func (s *Server) forget(ctx context.Context, name string, held proxy.Lease, _ *struct{}) (any, error) {
	err := held.ForgetJob(ctx)
	if err == nil {
		s.cfg.Log.Infof("%s is due again, because a caller deleted the record of its last success", name)
	}
	return struct{}{}, err
}

// getJobs serves GET /v1/jobs.
func (s *Server) getJobs(w http.ResponseWriter, r *http.Request, _ string) {
	query := r.URL.Query()
	limit, err := parseLimit(query)
	if err != nil {
		writeError(w, err)
		return
	}
	ctx, cancel := withStorageTimeout(r.Context(), scanTimeout)
	defer cancel()
	jobs, err := s.readJobs(ctx, query)
	if err != nil {
		writeError(w, err)
		return
	}
	jobs = slices.DeleteFunc(jobs, func(j status.Job) bool { return !selects(ctx, query, j.Name) })
	var list status.JobList
	list.Jobs, list.Omitted = truncate(jobs, limit)
	writeJSON(w, http.StatusOK, list)
}

// readJobs reads the job that the parameter name selects, or all jobs without that parameter.
func (s *Server) readJobs(ctx context.Context, query url.Values) ([]status.Job, error) {
	if !query.Has("name") {
		return s.cfg.Node.Jobs(ctx)
	}
	if err := callerOf(ctx).require(apitoken.Read, query.Get("name")); err != nil {
		return nil, err
	}
	job, err := s.cfg.Node.Job(ctx, query.Get("name"))
	if job.Name == "" {
		return []status.Job{}, err // A nil slice would be encoded as null.
	}
	return []status.Job{job}, nil
}
