package client

import (
	"context"
	"net/http"
	"net/url"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/wire"
	"github.com/treequorum/dmutex/transport/x/async"
)

// finishPatience limits the time for which FinishJob is repeated. It exceeds the longest startup
// wait of a member.
const finishPatience = 10 * time.Minute

// recordPollTime is the time between two reads of a job's record during a delay.
const recordPollTime = 5 * time.Second

// BeginJob decides whether the caller runs the job that has the name of this lock. If it does,
// BeginJob has recorded the attempt on a majority of the members. After an error, the caller must
// not run the job, but the attempt may count. See [AwaitRetry] for a deferred caller.
//
// BeginJob blocks for 15 seconds at most, and starts over if the agent restarts. Its error is
// a [*wire.Error], an [*UnreachableError], or the cause of ctx. The error matches [wire.ErrLost] if
// the lease has ended, and [wire.ErrNoAttemptsLeft] if the attempts of the period are used up.
func (l *Lease) BeginJob(ctx context.Context, request wire.BeginRequest) (response wire.BeginResponse, err error) {
	if err := l.callJob(ctx, "begin", request, &response); err != nil {
		return wire.BeginResponse{}, err
	}
	return response, nil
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
// may run the job again. FinishJob blocks and fails like BeginJob.
//
// Members that have crashed renew leases during their startup wait, but cannot store a result. If
// too few members store the result, FinishJob therefore retries while the lease lasts, for 10
// minutes at most.
func (l *Lease) FinishJob(ctx context.Context, failure error) error {
	ended := time.Now()
	result := wire.ResultOf(failure, l.client.Wall())
	for {
		err := l.callJob(ctx, "finish", result, &struct{}{})
		mayRetry := wire.CodeOf(err) == wire.CodeNoQuorum && l.Remaining() != 0 && time.Since(ended) < finishPatience
		if !mayRetry || !async.Sleep(ctx, retryPause) {
			return err
		}
	}
}

// callJob makes a storage call for a job, and repeats the call if necessary.
func (l *Lease) callJob(ctx context.Context, call string, body, result any) error {
	send := func() error { return l.callStorage(ctx, http.MethodPost, call, body, result) }
	return l.acrossRestarts(ctx, func() error {
		if err := send(); wire.CodeOf(err) != wire.CodeOutOfOrder {
			return err
		}
		return send() // The request has arrived twice, and the response to the first copy is lost.
	})
}

// Job returns the state and the latest runs of the named job, or the zero Job if the job has no
// record. It acquires no lock, and blocks and fails like [Client.PeekValue].
func (c *Client) Job(ctx context.Context, name string) (status.Job, error) {
	list, err := call[wire.JobList](ctx, c, "/v1/jobs?name="+url.QueryEscape(name), nil)
	if err != nil || len(list.Jobs) == 0 {
		return status.Job{}, err
	}
	return list.Jobs[0], nil
}

// Jobs lists the state and the latest run of the first 10,000 jobs whose names begin with prefix.
// It acquires no lock, and blocks and fails like [Client.PeekValue].
func (c *Client) Jobs(ctx context.Context, prefix string) (wire.JobList, error) {
	return call[wire.JobList](ctx, c, "/v1/jobs?limit=10000&prefix="+url.QueryEscape(prefix), nil)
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
