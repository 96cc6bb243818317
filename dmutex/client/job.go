package client

import (
	"context"
	"net/http"
	"net/url"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
)

// CheckJob decides whether the caller should run the job that has the name of this lock. The times
// are readings of the caller's wall clock: asked is from before it waited for the lock, and now is
// the current time. The job is not due if its last success was requested less than window before
// asked, or began after asked. After an error, the caller must not run the job.
//
// CheckJob blocks for five lease TTLs at most, and starts over if the agent restarts. Its error is
// an [*Error], an [*UnreachableError], or the cause of ctx. The error matches [ErrLost] if the
// lease has ended.
func (l *Lease) CheckJob(ctx context.Context, window time.Duration, asked, now time.Time) (check status.JobCheck, err error) {
	request := status.DueRequest{WindowMS: ceilMS(window), Asked: asked, Now: now}
	err = l.callJob(ctx, "due", request, &check)
	return check, err
}

// RecordJob stores on a majority of the members that the job of this lock has succeeded. It
// uses only the three times of run. Call it before [Lease.Unlock]. After an error, another caller
// may run the job again. RecordJob blocks and fails like [Lease.CheckJob].
func (l *Lease) RecordJob(ctx context.Context, window time.Duration, run status.Job) error {
	request := status.DoneRequest{WindowMS: ceilMS(window), Asked: run.Asked, Began: run.Began, Ended: run.Ended}
	return l.callJob(ctx, "done", request, &struct{}{})
}

// callJob makes a storage call for a job, and repeats the call if necessary.
func (l *Lease) callJob(ctx context.Context, call string, body, result any) error {
	send := func() error { return l.callStorage(ctx, http.MethodPost, call, body, result) }
	return l.acrossRestarts(ctx, func() error {
		if err := send(); CodeOf(err) != CodeOutOfOrder {
			return err
		}
		return send() // The request has arrived twice, and the response to the first copy is lost.
	})
}

// Job returns the last success of the named job, or the zero Job if the job has no record. It
// acquires no lock, and blocks and fails like [Client.PeekValue].
func (c *Client) Job(ctx context.Context, name string) (status.Job, error) {
	list, err := call[status.JobList](ctx, c, "/v1/jobs?name="+url.QueryEscape(name), nil)
	if err != nil || len(list.Jobs) == 0 {
		return status.Job{}, err
	}
	return list.Jobs[0], nil
}

// Jobs lists the last success of the first 10,000 jobs whose names begin with prefix. It acquires
// no lock, and blocks and fails like [Client.PeekValue].
func (c *Client) Jobs(ctx context.Context, prefix string) (status.JobList, error) {
	return call[status.JobList](ctx, c, "/v1/jobs?limit=10000&prefix="+url.QueryEscape(prefix), nil)
}

// ForgetJob deletes the record of a job's last success, so that the job is due again. It needs the
// job's lock, and waits and fails like [Client.Value]. It is not an error if there is no record.
func (c *Client) ForgetJob(ctx context.Context, name string, wait time.Duration) error {
	return c.underLock(ctx, name, wait, func(l *Lease) error { return l.callJob(ctx, "forget", struct{}{}, &struct{}{}) })
}
