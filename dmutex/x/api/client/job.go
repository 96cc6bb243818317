package client

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"net/url"
	"time"

	"github.com/treequorum/dmutex/dmutex/internal/admission"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
	"github.com/treequorum/dmutex/transport/x/async"
)

// ResultPatience limits the time for recording the result of a job. It exceeds the longest startup
// wait of a member, during which the member renews leases but stores nothing.
const ResultPatience = 10 * time.Minute

// CleanupTime limits each call that follows the work once the caller has been interrupted:
// recording the result of a job, and releasing the lock.
const CleanupTime = 1250 * time.Millisecond

// recordPollTime is the time between two reads of a job's record during a delay.
const recordPollTime = 5 * time.Second

// BeginJob decides whether the caller runs the job that has the name of this lock. If it does,
// BeginJob has recorded the attempt on a majority of the members. After an error, the caller must
// not run the job, but the attempt may count. See [AwaitRetry] for a deferred caller.
//
// BeginJob blocks for 15 seconds at most, and starts over if the agent restarts. Its error is
// a [*status.Error], an [*UnreachableError], or the cause of ctx. The error matches
// [status.CodeLost] if the lease has ended, and [status.CodeNoAttemptsLeft] if the attempts of the
// period are used up.
func (l *Lease) BeginJob(ctx context.Context, request wire.BeginRequest) (response wire.BeginResponse, err error) {
	if l.supervised { // A command needs further connections, so it could not start after all.
		if err := l.checkNewConnection(ctx); err != nil {
			return wire.BeginResponse{}, err
		}
	}
	if err := l.callJob(ctx, "begin", request, &response); err != nil {
		return wire.BeginResponse{}, err
	}
	return response, nil
}

// MayBeginAgain reports whether a caller that has not started its job should acquire the lock again
// after err, because only slowness has stopped it. The caller first waits for [OverloadDelay],
// and passes its lease in [wire.BeginRequest.Unused].
func MayBeginAgain(err error) bool {
	if errors.Is(err, ErrLoadBalancer) {
		return false
	}
	if unreachable, ok := errors.AsType[*UnreachableError](err); ok {
		return unreachable.Timeout > 0
	}
	switch reasonOf(err) {
	case status.ReasonForced, status.ReasonOverdue, status.ReasonClosed, status.ReasonReplaced:
		return false
	default:
		return errors.Is(err, status.CodeLost) || errors.Is(err, status.CodeOverloaded)
	}
}

// AwaitRetry blocks for the delay of a deferred caller, and reports whether ctx is still active. It
// calls read every five seconds, and ends the delay early if the job has run again or has been
// forgotten. It ignores the errors of read.
func AwaitRetry(
	ctx context.Context,
	deferred *wire.BeginResponse,
	read func(context.Context) (status.Job, error),
) bool {
	delay, cancel := context.WithTimeout(ctx, time.Duration(deferred.Delay))
	defer cancel()
	for async.Sleep(delay, recordPollTime) {
		if job, err := read(delay); err == nil && !job.Latest().Began.Equal(deferred.Last.Began) {
			break
		}
	}
	return ctx.Err() == nil
}

// FinishJob records the result of the attempt that [Lease.BeginJob] has begun. A nil failure means
// that the job has succeeded. Call FinishJob before [Lease.Unlock]. After an error, another caller
// may run the job again. FinishJob blocks like [RecordResult], and has the errors of BeginJob.
func (l *Lease) FinishJob(ctx context.Context, failure error) error {
	result := wire.ResultOf(failure, l.client.Wall())
	return RecordResult(ctx, l.ctx, func(ctx context.Context) (bool, error) {
		err := l.callStorage(ctx, http.MethodPost, "finish", result, &struct{}{})
		code := status.CodeOf(err)
		return code == status.CodeBadRequest || code == status.CodeLost || l.Remaining() == 0, err
	})
}

// RecordResult is the policy by which nodes, remote callers and the command record the result of a
// job. A job without a result may run again, so RecordResult repeats record after every error that
// is not final. An error is final only if the lease has ended or the call is invalid.
//
// RecordResult gives up when the lease's context ends, after [ResultPatience], or [CleanupTime]
// after ctx has ended. If the lease has ended, it returns the cause. Otherwise it prefers the
// latest error that its own time limit has not caused.
func RecordResult(ctx, lease context.Context, record func(context.Context) (final bool, err error)) error {
	ctx, stop := async.Outlasting(ctx, func() time.Duration { return CleanupTime })
	defer stop()
	limited, cancel := context.WithTimeout(lease, ResultPatience)
	defer cancel()
	defer context.AfterFunc(ctx, cancel)()
	var previous error
	for pause := retryPause; ; pause = min(2*pause, time.Second) {
		final, err := record(limited)
		if err == nil || final {
			return err
		}
		if limited.Err() == nil {
			previous = err
		}
		if !async.Sleep(limited, pause) {
			return cmp.Or(context.Cause(lease), previous, err)
		}
	}
}

// callJob begins or forgets a job, and repeats the call if necessary.
func (l *Lease) callJob(ctx context.Context, call string, body, result any) error {
	send := func() error { return l.callStorage(ctx, http.MethodPost, call, body, result) }
	return l.acrossRestarts(ctx, func() error {
		if err := send(); status.CodeOf(err) != status.CodeOutOfOrder {
			return err
		}
		return send() // The request has arrived twice, and the response to the first copy is lost.
	})
}

// Job returns the state and the latest runs of the named job, or the zero Job if the job has no
// record. It acquires no lock, and blocks and fails like [Client.PeekValue].
func (c *Client) Job(ctx context.Context, name string) (status.Job, error) {
	list, err := read[wire.JobList](ctx, c, c.admitter, admission.Single, "/v1/jobs?name="+url.QueryEscape(name))
	if err != nil || len(list.Jobs) == 0 {
		return status.Job{}, err
	}
	return list.Jobs[0], nil
}

// Jobs lists the state and the latest run of the first 10,000 jobs whose names begin with prefix.
// It acquires no lock, and blocks and fails like [Client.PeekValue].
func (c *Client) Jobs(ctx context.Context, prefix string) (wire.JobList, error) {
	return read[wire.JobList](ctx, c, c.queries, admission.List, "/v1/jobs?limit=10000&prefix="+url.QueryEscape(prefix))
}

// ForgetJob deletes the record of a job with all of its runs, so that the job is due again. It
// needs the job's lock, and waits and fails like [Client.Value]. It is not an error if there is no
// record.
func (c *Client) ForgetJob(ctx context.Context, name string, wait time.Duration) error {
	return c.underLock(ctx, name, wait, func(l *Lease) error { return l.ForgetJob(ctx) })
}

// ForgetJob is like [Client.ForgetJob], but uses this lease. It blocks and fails like
// [Lease.BeginJob].
func (l *Lease) ForgetJob(ctx context.Context) error {
	return l.callJob(ctx, "forget", struct{}{}, &struct{}{})
}
