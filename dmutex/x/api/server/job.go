package server

import (
	"context"
	"errors"
	"time"

	"github.com/sirupsen/logrus"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/access"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
	"github.com/treequorum/dmutex/dmutex/x/api/server/internal/auth"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
	"github.com/treequorum/dmutex/dmutex/x/logging"
)

// This file implements the calls for jobs that run once. The agent keeps no state for a job,
// because the job's record names the lease of its latest run. A job therefore survives a restart
// with its lease.

func validateBegin(r *wire.BeginRequest) error {
	if _, err := r.Parse(); err != nil {
		return badRequest("%v", err)
	}
	return errors.Join(validateTime("asked", r.Asked), validateTime("now", r.Now))
}

func validateFinish(r *wire.FinishRequest) error {
	if r.State != status.JobSucceeded && r.State != status.JobFailed {
		return badRequest("state is %.20q: use %q or %q", r.State, status.JobSucceeded, status.JobFailed)
	}
	return validateTime("now", r.Now)
}

func validateTime(field string, t time.Time) error {
	if t.IsZero() {
		return badRequest(`%s is missing: send a reading of your wall clock, such as "2026-03-04T03:00:00.25Z"`, field)
	}
	return nil
}

// begin serves POST /v1/locks/{name}/begin.
func (s *Server) begin(ctx context.Context, name string, held proxy.Lease, request *wire.BeginRequest) (any, error) {
	return s.beginAndLog(ctx, name, held, *request)
}

// beginAndLog logs a skipped or deferred run, because "dmutex lock" prints nothing under cron.
func (s *Server) beginAndLog(
	ctx context.Context,
	name string,
	held proxy.Lease,
	request wire.BeginRequest,
) (wire.BeginResponse, error) {
	response, err := held.BeginJob(ctx, request)
	if err == nil && !response.Run {
		s.logJob(ctx, name, held).Info("the job was " + response.Reason())
	} else if auth.CallerOf(ctx).Scope.Role != access.RoleAdmin { // An attempt without a result also uses up the job.
		logWrite(s.logJob(ctx, name, held), "an attempt of the job has begun", err)
	}
	return response, err
}

// finish serves POST /v1/locks/{name}/finish. It logs the result, because the members log only the
// leases that last for 2 seconds.
func (s *Server) finish(ctx context.Context, name string, held proxy.Lease, request *wire.FinishRequest) (any, error) {
	err := held.FinishJob(ctx, *request)
	logWrite(s.logJob(ctx, name, held), request.String(), err)
	return struct{}{}, err
}

// logWrite logs a change of a job's record. A write that has failed may still take effect, so a
// caller could otherwise avoid the log by disconnecting.
func logWrite(log logrus.FieldLogger, change string, err error) {
	switch {
	case err == nil:
		log.Info(change)
	case status.CodeOf(err) != status.CodeBadRequest:
		log.WithError(err).Info("the members have not confirmed that " + change)
	}
}

func (s *Server) logJob(ctx context.Context, name string, held proxy.Lease) *logrus.Entry {
	return auth.CallerOf(ctx).AddTo(s.cfg.Log).WithFields(logrus.Fields{
		logging.LockKey:    name,
		logging.HostKey:    held.Host(),
		logging.LeaseIDKey: held.ID(),
	})
}

// forget serves POST /v1/locks/{name}/forget.
func (s *Server) forget(ctx context.Context, name string, held proxy.Lease, _ *struct{}) (any, error) {
	err := held.ForgetJob(ctx)
	logWrite(auth.CallerOf(ctx).AddTo(s.cfg.Log), name+" is due again, because a caller deleted its record", err)
	return struct{}{}, err
}
