package client

import (
	"context"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/treequorum/dmutex/dmutex/internal/admission"
	"github.com/treequorum/dmutex/dmutex/internal/job"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
	"github.com/treequorum/dmutex/dmutex/x/problem"
)

// maxListed is the highest limit of a list.
const maxListed = 10_000

// CleanupTime limits each call that follows the work once the caller has been interrupted.
const CleanupTime = job.CleanupTime

// JobWarning returns [wire.LeaseResponse.Warning].
func (l *Lease) JobWarning() string { return l.jobWarning }

// DiscardAttempt declares that the job of [Options.Job] will not start under this lease, so that the
// release also removes its attempt. It does not block.
func (l *Lease) DiscardAttempt() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.isUnstarted = true
}

// FinishJob records the result of the job of [Options.Job]. A nil failure means that the job has
// succeeded. Call FinishJob before [Lease.Unlock]. After an error, another caller may run the job again.
//
// FinishJob retries while the lease lasts, but for 10 minutes at most, and for [CleanupTime] after the end
// of ctx. Its error is a [*status.Error], an [*UnreachableError], or the cause of ctx.
func (l *Lease) FinishJob(ctx context.Context, failure error) error {
	result := wire.ResultOf(failure, l.client.Wall())
	return job.RecordResult(ctx, l.ctx, func(ctx context.Context) (bool, error) {
		err := l.callStorage(ctx, http.MethodPost, "finish", result, &struct{}{})
		code := status.CodeOf(err)
		return code == status.CodeBadRequest || code == status.CodeLost || l.Remaining() == 0, err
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

// Jobs lists the state and the latest run of all jobs whose names begin with prefix. It calls
// [Client.JobPage] for each part. After an error, it returns the earlier parts.
func (c *Client) Jobs(ctx context.Context, prefix string) (wire.JobList, error) {
	all := wire.JobList{Jobs: []status.Job{}}
	for q := (wire.JobQuery{Prefix: prefix, Limit: maxListed}); ; {
		part, err := c.JobPage(ctx, q)
		all.Jobs = append(all.Jobs, part.Jobs...)
		q.After = part.Next
		if err != nil || part.Next == "" {
			all.Attention = problem.OfJobs(all.Jobs)
			return all, err
		}
	}
}

// JobPage returns one part of the list of jobs. It acquires no lock, and blocks and fails like
// [Client.PeekValue].
func (c *Client) JobPage(ctx context.Context, q wire.JobQuery) (wire.JobList, error) {
	query := url.Values{"prefix": {q.Prefix}, "match": {q.Match}, "after": {q.After}, "limit": {strconv.Itoa(q.Limit)}}
	if q.Cached {
		query.Set("cached", "")
	}
	return read[wire.JobList](ctx, c, c.queries, admission.List, "/v1/jobs?"+query.Encode())
}

// ForgetJob deletes the record of a job with all of its runs, so that the job is due again. It
// needs the job's lock, and waits and fails like [Client.Value]. It is not an error if there is no
// record.
func (c *Client) ForgetJob(ctx context.Context, name string, wait time.Duration) error {
	return c.underLock(ctx, name, wait, func(l *Lease) error { return l.ForgetJob(ctx) })
}

// ForgetJob is like [Client.ForgetJob], but uses this lease. It blocks for 15 seconds at most, and starts
// over if the agent restarts. Its errors are those of [Lease.FinishJob].
func (l *Lease) ForgetJob(ctx context.Context) error {
	send := func() error { return l.callStorage(ctx, http.MethodPost, "forget", struct{}{}, &struct{}{}) }
	return l.acrossRestarts(ctx, func() error {
		if err := send(); status.CodeOf(err) != status.CodeOutOfOrder {
			return err
		}
		return send() // The request has arrived twice, and the response to the first copy is lost.
	})
}

// PauseJob makes all callers skip a job, for a time or, if that is zero, until [Client.ResumeJob]. It returns the
// job, which has no runs if its name is unknown. It blocks and fails like [Client.Status].
func (c *Client) PauseJob(ctx context.Context, name string, lasts time.Duration) (status.Job, error) {
	return call[status.Job](ctx, c, lockPath(name)+"/pause", wire.PauseRequest{ForMS: ceilMS(lasts)})
}

// ResumeJob ends the pause of a job, if it has one. Otherwise it is like [Client.PauseJob].
func (c *Client) ResumeJob(ctx context.Context, name string) (status.Job, error) {
	return call[status.Job](ctx, c, lockPath(name)+"/resume", struct{}{})
}

// Drain makes one call of POST /v1/drain. It blocks and fails like [Client.Status].
func (c *Client) Drain(ctx context.Context, lasts time.Duration) (wire.DrainResponse, error) {
	return call[wire.DrainResponse](ctx, c, "/v1/drain", wire.DrainRequest{ForMS: new(ceilMS(lasts))})
}
