package server

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/treequorum/dmutex/dmutex/internal/job"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
	"github.com/treequorum/dmutex/dmutex/x/api/server/internal/auth"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
	"github.com/treequorum/dmutex/dmutex/x/logging"
	"github.com/treequorum/dmutex/dmutex/x/problem"
	"github.com/treequorum/dmutex/transport/x/async"
)

// This file serves an acquire call that names a job. The node runs the job's policy. The server adds what
// only it knows: whether the caller is still there, what its clock shows, and how much it may use.

// jobCaller is the state of such a request. The mutex of the lease guards it.
type jobCaller struct {
	latest   wire.AcquireRequest
	from     auth.Caller
	arrived  time.Duration // When that call arrived, as a reading of Config.Clock.
	returned chan struct{} // It receives a value when a call arrives while isAwaited is set.

	isBeginning bool // The node holds the lock, and has not decided yet.
	isAwaited   bool // The decision waits for the caller's next call.
	warning     string
}

// newJob returns the node's form of the job, whose waits end with wait. The caller must hold l.mu.
func (l *lease) newJob(wait context.Context, request wire.JobRequest) *proxy.Job {
	l.wait.job = &jobCaller{returned: make(chan struct{}, 1)}
	request.ID = cmp.Or(request.ID, l.ticket)
	request.RetryDelayMS = cmp.Or(request.RetryDelayMS, new(wire.DefaultRetryDelay.Milliseconds()))
	return &proxy.Job{Request: request, Wait: wait, Begin: l.beginJob, Read: l.readJob}
}

// noteCall records an acquire call. The caller must hold l.mu.
func (l *lease) noteCall(from auth.Caller, request *wire.AcquireRequest) error {
	if l.ended == nil && l.terms.Job != (request.Job != nil) {
		return badRequest("job must be in all calls with this secret, or in none: choose a new secret")
	}
	if j := l.wait.job; j != nil && request.Job != nil {
		j.latest, j.from, j.arrived = *request, from, l.server.cfg.Clock()
		if j.isAwaited {
			j.isAwaited, l.wait.hasNews = false, false
			async.Signal(j.returned)
		}
	}
	return nil
}

// isBeginning reports whether the node is deciding on the job. The caller must hold l.mu.
func (l *lease) isBeginning() bool { return l.wait.job != nil && l.wait.job.isBeginning }

// beginJob implements [proxy.Job.Begin].
func (l *lease) beginJob(ctx context.Context, held proxy.Lease, r wire.BeginRequest) (wire.BeginResponse, error) {
	defer func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.wait.job.isBeginning, l.wait.job.isAwaited = false, false
	}()
	if err := l.awaitCaller(ctx, held); err != nil {
		return wire.BeginResponse{}, err
	}
	ctx, cancel := withStorageTimeout(ctx, l.server.storageTimeout())
	defer cancel()
	var from auth.Caller
	readCall := func() error {
		age := l.server.cfg.Clock() - l.wait.job.arrived
		r.Now = l.wait.job.latest.Job.Now.Add(age) // O7
		r.Patience = milliseconds(l.wait.job.latest.WaitMS) - age
		from = l.wait.job.from
		return from.Validity.Check()
	}
	var response wire.BeginResponse
	_, err := l.store(ctx, readCall, func(ctx context.Context, _ proxy.Lease) (_ any, err error) {
		response, err = l.server.beginAndLog(from.Context(ctx), l.name, held, r)
		return response, err
	})
	l.mu.Lock()
	defer l.mu.Unlock()
	l.wait.job.warning = response.Warning
	if response.Obstacle == job.Drained && !response.IsHeadStart && l.terms.Remote { // It may know another agent.
		return wire.BeginResponse{}, problem.New(problem.Drained, "").Err(status.CodeClosed)
	}
	return response, err
}

// logIfJobGivesUp logs a job that has no verdict. Without the lock, its caller cannot record a miss. The caller
// must hold l.mu.
func (l *lease) logIfJobGivesUp(err error) {
	verdicts := []status.Code{status.CodeSkipped, status.CodeNoAttemptsLeft, status.CodeClosed}
	if l.wait.job != nil && !slices.Contains(verdicts, l.ended.Code) {
		l.server.cfg.Log.WithField(logging.LockKey, l.name).WithError(err).Info("a caller of the job has given up")
	}
}

// awaitCaller blocks until a recent call is open, so that no attempt is spent on a caller that has left or
// is frozen. A caller that does not poll cannot be asked to call again, so its open call must suffice.
func (l *lease) awaitCaller(ctx context.Context, held proxy.Lease) error {
	l.mu.Lock()
	j := l.wait.job
	j.isBeginning = true
	hasWaited := l.wait.status.Holder != "" || l.server.cfg.Clock()-j.arrived > l.pace()/8
	isRecent := j.latest.PollMS == 0 || !hasWaited
	if l.calls > 0 && isRecent {
		l.mu.Unlock()
		return nil
	}
	select {
	case <-j.returned: // A signal from an earlier wait proves nothing about the caller now.
	default:
	}
	j.isAwaited, l.wait.hasNews = true, true
	l.shorten(l.pace()) // No response has promised the lock.
	l.scheduleCheck()
	l.notify()
	l.mu.Unlock()
	select {
	case <-j.returned:
		return nil
	case <-held.Context().Done():
		return context.Cause(held.Context())
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// discardLostAttempt removes the attempt of a job that has lost its lease before its start.
func (s *Server) discardLostAttempt(name, secret string) {
	if held := s.leases.takeLostJob(name, secret); held != nil {
		_ = held.End(proxy.Ending{Unstarted: true, ByHolder: namesLease(secret)}) // It fails for a lost lease.
	}
}

// readJob implements [proxy.Job.Read], with the limits of GET /v1/jobs.
func (l *lease) readJob(ctx context.Context, read func(context.Context) error) error {
	ctx, cancel := withStorageTimeout(ctx, inspectTimeout+scanTimeout)
	defer cancel()
	free, err := l.server.pools.inspections.Await(ctx, l.prefix)
	if err != nil {
		return err
	}
	defer free()
	return read(ctx)
}
