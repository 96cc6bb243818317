package dmutex

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/treequorum/dmutex/dmutex/x/period"
	"github.com/treequorum/dmutex/dmutex/x/wire"
	"github.com/treequorum/dmutex/node/value"
	"github.com/treequorum/dmutex/transport/advice"
)

// The record of a job is a value of the job's lock, in a space that Update cannot reach. This file
// reads and writes the record. jobdecision.go has the rules that decide whether a job runs.

// DoOnce runs a scheduled job once in each period, on one of the nodes that ask for it. An example
// is a nightly report that every host's timer starts. DoOnce is like [Node.Do], but skips f if the
// job has already succeeded. The result ran reports whether f was called.
//
// The period is "hourly", "daily", "weekly", "monthly", "ever", or a duration that divides a day,
// such as "15m". It follows this machine's wall clock and time zone, and all callers of a job need
// the same time zone. Package [period] has the details. The job is skipped if it has succeeded in
// the period in which DoOnce was called, if a success began after that call, or if a later period
// already has a run.
//
// DoOnce records an attempt on a majority of the members before it calls f, and the result before
// it releases the lock. If f fails, or its host dies, the next caller makes another attempt. A
// period has three attempts at most; see [WithAttempts]. After that, DoOnce returns
// [ErrNoAttemptsLeft]. The first 80 bytes of f's error appear in [Node.Job]. The record survives
// any crash or reboot, and expires 7 days after the end of the following period. A call with a
// shorter period never makes it expire sooner.
//
// A call that has waited for the lock for a whole period, or for a day, logs one warning. The job
// that holds the lock may hang; see [WithMaxHold]. The call fails after it has waited for 7 days.
//
// If ran is false, the other errors are those of [Mutex.Lock] and [Lease.Update]. In particular,
// the error is [ErrNoStateDir] unless the members have a [Config].StateDir. It is
// [ErrClocksDisagree] if this machine's clock is wrong by more than a period or a day, and
// [ErrInvalidUse] for an invalid period or the option [Shared]. If ran is true, the error is that
// of Do, or [ErrNotRecorded] if f returned nil but its success was not recorded. A run whose ctx
// has ended counts as failed, because f may have stopped early.
func (n *Node) DoOnce(
	ctx context.Context, name, period string, f func(ctx context.Context) error, opts ...Option,
) (ran bool, err error) {
	m := n.Mutex(name, opts...)
	wall := n.cfg.hooks.Wall
	request := wire.BeginRequest{Period: period, Attempts: m.opts.attempts, Asked: wall()} // O1
	lease, err := m.lockForJob(ctx, &request)
	if err != nil {
		return false, err
	}
	err = lease.do(ctx, func(ctx context.Context) error {
		request.Now = wall()
		if response, err := lease.beginJob(ctx, request); !response.Run {
			return err
		}
		if !lease.isHeld() { // The process was paused, and another run may have succeeded since.
			return lease.endError()
		}
		ran = true
		return lease.runJob(ctx, f)
	})
	return ran, err
}

// lockForJob validates a request, and then acquires the lock. It warns of a long wait, and limits
// the wait (O8).
func (m *Mutex) lockForJob(ctx context.Context, request *wire.BeginRequest) (*Lease, error) {
	var err error
	if request.Period, err = period.Qualify(request.Period); err != nil {
		return nil, fmt.Errorf("%w: job %q: %w", ErrInvalidUse, m.name, err)
	}
	job, err := newJobDecision(m.name, *request)
	if err := cmp.Or(err, m.opts.checkValue(m.name, value.SpaceJob)); err != nil {
		return nil, err
	}
	if m.opts.maxWait <= 0 || m.opts.maxWait > wire.MaxJobWait {
		m.opts.maxWait = wire.MaxJobWait
	}
	defer time.AfterFunc(job.period.Span(), func() {
		m.node.step(func(*loop) {
			m.node.events.emit(Event{
				Kind: EventWarning,
				Lock: m.name,
				Message: fmt.Sprintf("a job has waited for its lock for %v: "+
					"check whether the holder hangs, and limit how long the job may hold the lock", job.period.Span()),
			})
		})
	}).Stop()
	return m.Lock(ctx)
}

// runJob calls f, and records its result even if f panics or ctx has ended.
func (l *leaseState) runJob(ctx context.Context, f func(context.Context) error) (err error) {
	failure := errors.New("the function did not return")
	defer func() {
		result := wire.ResultOf(failure, l.node.cfg.hooks.Wall())
		if unrecorded := cmp.Or(l.finishJob(context.WithoutCancel(ctx), result), failure); err == nil && unrecorded != nil {
			err = fmt.Errorf("%w: %w", ErrNotRecorded, unrecorded)
		}
	}()
	err = f(ctx)
	failure = cmp.Or(err, context.Cause(ctx))
	return err
}

// beginJob implements proxy.Lease.BeginJob.
func (l *leaseState) beginJob(ctx context.Context, request wire.BeginRequest) (wire.BeginResponse, error) {
	job, err := newJobDecision(l.name, request)
	if err != nil {
		return wire.BeginResponse{}, err
	}
	job.lease = leaseKeyOf(l.id)
	job.host = l.host
	var response wire.BeginResponse
	// A skipped run usually writes nothing. It may rely on a write that never finishes, which is
	// harmless.
	err = l.modify(ctx, value.SpaceJob, func(old Value) (next *Value, err error) {
		var failure value.Failure
		job.members, failure = l.node.membersTime()
		if failure != 0 { // O8
			return nil, l.node.valueError(l.name, &value.Result{Failure: failure})
		}
		response, next, err = job.decide(old)
		return next, err
	})
	if err != nil {
		l.setJobResult("the job was not run: " + advice.TrimPrefixes(err.Error()))
		return wire.BeginResponse{}, err
	}
	l.setJobResult("the job began, and reported no result")
	if !response.Run {
		l.setJobResult(fmt.Sprint("the job was skipped, because an earlier run ", response.Last))
	}
	if response.Warning != "" {
		l.node.events.emit(l.event(EventWarning, response.Warning))
	}
	return response, nil
}

// finishJob implements proxy.Lease.FinishJob.
func (l *leaseState) finishJob(ctx context.Context, result wire.FinishRequest) error {
	l.setJobResult(result.String())
	return l.modify(ctx, value.SpaceJob, func(old Value) (*Value, error) {
		record, _ := decodeJobRecord(old.Data)
		if record.Lease != leaseKeyOf(l.id) {
			return nil, fmt.Errorf("%w: the record of job %q has no run under this lease: begin a run first",
				ErrInvalidUse, l.name)
		}
		if run := &record.Runs[0]; run.State == "" { // A repeated call only confirms the first result.
			run.State = result.State
			run.Detail = printable(result.Detail, maxDetailBytes)
			run.Took = result.Now.Sub(run.began()).Milliseconds()
		}
		return &Value{Data: record.encode(), Expires: old.Expires}, nil
	})
}

// ForgetJob deletes the record of a job with all of its runs, so that the next [Node.DoOnce] runs
// the job. It acquires the job's lock, and therefore waits for a run that is in progress. It
// returns nil if the job has no record. Its errors are those of [Node.Update].
func (n *Node) ForgetJob(ctx context.Context, name string, opts ...Option) error {
	return n.Mutex(name, opts...).update(ctx, value.SpaceJob, deleteValue)
}

func deleteValue(Value) Value { return Value{} }
