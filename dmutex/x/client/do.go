package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/treequorum/dmutex/dmutex/x/period"
	"github.com/treequorum/dmutex/dmutex/x/wire"
)

// cleanupTime limits the time for releasing a lock, and for recording a job's result, after the
// caller's context has ended.
const cleanupTime = 1250 * time.Millisecond

// Do acquires the named lock, calls f, and releases the lock when f returns or panics. It accepts
// one Options at most.
//
// The context that f receives is derived from ctx, and also ends when the lock is lost. The
// function must stop its work then. The lock stays held until f returns, even after ctx has ended.
// Use [LeaseFrom] in f to obtain the lease and its fencing token. If ctx has ended, the release
// takes 1.25 seconds at most.
//
// If the lock cannot be acquired, Do returns the error of [Client.Lock] without calling f.
// Otherwise it returns the error of f. If the lock was lost before f returned, the error also
// matches [ErrLost].
func (c *Client) Do(ctx context.Context, name string, f func(ctx context.Context) error, opts ...Options) error {
	options, err := onlyOptions(opts)
	if err != nil {
		return err
	}
	lease, err := c.Lock(ctx, name, options)
	if err != nil {
		return err
	}
	return lease.do(ctx, f)
}

// DoOnce runs a scheduled job once in each period, in one of the programs that ask for it. It is
// like [Client.Do], but skips f if the job has already succeeded. The result ran reports whether f
// was called. DoOnce follows the rules of dmutex.Node.DoOnce, and shares its jobs with that method
// and with "dmutex lock --once".
//
// The period is "hourly", "daily", "weekly", "monthly", "ever", or a duration that divides a day,
// such as "15m". It follows this machine's wall clock and time zone; see package [period].
//
// If f fails, or its host dies, the next caller makes another attempt. After [Options.Attempts]
// attempts in one period, the error matches [ErrNoAttemptsLeft]. If ran is false, the other errors
// are those of [Client.Lock] and [Lease.BeginJob]. The wait for the lock ends after 7 days. If ran
// is true, the error is that of Do, or matches [ErrNotRecorded] if f returned nil but its success
// was not recorded. A run whose ctx has ended counts as failed, because f may have stopped early.
// Recording that failure takes 1.25 seconds at most.
func (c *Client) DoOnce(
	ctx context.Context, name, period string, f func(ctx context.Context) error, opts ...Options,
) (ran bool, err error) {
	options, err := onlyOptions(opts)
	if err != nil {
		return false, err
	}
	request, err := newBeginRequest(period, options)
	if err != nil {
		return false, err
	}
	if options.MaxWait <= 0 || options.MaxWait > wire.MaxJobWait {
		options.MaxWait = wire.MaxJobWait
	}
	err = c.Do(ctx, name, func(ctx context.Context) error {
		lease, _ := LeaseFrom(ctx)
		request.Now = time.Now()
		if response, err := lease.BeginJob(ctx, request); !response.Run {
			return err
		}
		if err := context.Cause(lease.Context()); err != nil { // Another run may have succeeded since.
			return err
		}
		ran = true
		return lease.runJob(ctx, f)
	}, options)
	return ran, err
}

// newBeginRequest notes the time of a job's request, and validates it before any wait.
func newBeginRequest(text string, opts Options) (wire.BeginRequest, error) {
	text, err := period.Qualify(text)
	if opts.Shared || opts.Limit != 0 {
		err = errors.New("a job needs an exclusive lock: remove Shared and Limit")
	}
	request := wire.BeginRequest{Period: text, Attempts: opts.Attempts, Asked: time.Now()}
	if err := cmp.Or(err, request.Validate()); err != nil {
		return request, &Error{Code: CodeBadRequest, Message: err.Error()}
	}
	return request, nil
}

func onlyOptions(opts []Options) (Options, error) {
	switch len(opts) {
	case 0:
		return Options{}, nil
	case 1:
		return opts[0], nil
	}
	return Options{}, &Error{Code: CodeBadRequest, Message: "the call has several Options: combine them into one"}
}

// leaseKey is the context key of the lease of a function that Do or DoOnce calls.
type leaseKey struct{}

// LeaseFrom returns the lease under which [Client.Do] or [Client.DoOnce] has called the function
// that received ctx. That function must not unlock the lease.
func LeaseFrom(ctx context.Context) (*Lease, bool) {
	lease, ok := ctx.Value(leaseKey{}).(*Lease)
	return lease, ok
}

// do calls f under the lease, and unlocks the lease even if f panics.
func (l *Lease) do(ctx context.Context, f func(context.Context) error) (err error) {
	held, stop := context.WithCancelCause(context.WithValue(ctx, leaseKey{}, l))
	defer stop(nil)
	defer context.AfterFunc(l.Context(), func() { stop(context.Cause(l.Context())) })()
	defer func() {
		cleanup, cancel := cleanupContext(ctx)
		defer cancel()
		// After any other error, the lock was held until now, and the lease expires.
		if loss := l.Unlock(cleanup); errors.Is(loss, ErrLost) && !errors.Is(err, ErrLost) {
			err = errors.Join(loss, err)
		}
	}()
	return f(held)
}

// runJob calls f, and records its result even if f panics or ctx has ended.
func (l *Lease) runJob(ctx context.Context, f func(context.Context) error) (err error) {
	failure := errors.New("the function did not return")
	defer func() {
		cleanup, cancel := cleanupContext(ctx)
		defer cancel()
		if unrecorded := cmp.Or(l.FinishJob(cleanup, failure), failure); err == nil && unrecorded != nil {
			err = fmt.Errorf("%w: %w", ErrNotRecorded, unrecorded)
		}
	}()
	err = f(ctx)
	failure = cmp.Or(err, context.Cause(ctx))
	return err
}

// cleanupContext returns a context that outlasts ctx by cleanupTime.
func cleanupContext(ctx context.Context) (context.Context, context.CancelFunc) {
	cleanup, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() {
		sleep(cleanup, cleanupTime)
		cancel(context.Cause(ctx))
	})
	return cleanup, func() {
		stop()
		cancel(nil)
	}
}
