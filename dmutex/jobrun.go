package dmutex

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
	"github.com/treequorum/dmutex/transport/x/async"
)

// runJob calls f with a context that ends with held, at a request to step down, and after maxHold. It
// records the result even if f panics or ctx has ended.
func (l *Lease) runJob(
	ctx, held context.Context,
	maxHold time.Duration,
	f func(context.Context, *Lease) error,
) (err error) {
	held, endsInTime := l.limitJob(ctx, held, maxHold)
	run, stop := async.WithEndOf(held, l.state.StepDownContext())
	defer stop()
	failure := errors.New("the function did not return")
	defer func() {
		if !endsInTime() {
			return
		}
		unrecorded := cmp.Or(l.recordResult(ctx, failure), failure)
		if err == nil && unrecorded != nil {
			err = status.CodeNotRecorded.Errorf("the job's success was not recorded, so the job may run again").
				WithCause(unrecorded)
		}
	}()
	err = f(notingContext{run, &l.state.IsListening}, l)
	failure = cmp.Or(err, context.Cause(held))
	if l.state.IsListening.Load() { // Otherwise f has done all of its work, despite a request to stop.
		failure = cmp.Or(failure, context.Cause(l.state.StepDownContext()))
	}
	return err
}

// notingContext records whether anything has asked for its end.
type notingContext struct {
	context.Context //nolint:containedctx // It is a context itself.

	asked *atomic.Bool
}

func (c notingContext) Done() <-chan struct{} {
	c.asked.Store(true)
	return c.Context.Done()
}

func (c notingContext) Err() error {
	c.asked.Store(true)
	return c.Context.Err() //nolint:wrapcheck // The interface fixes its values.
}

// limitJob ends the context of a run after d, if d is positive. It then records the failure, without
// waiting for a function that may hang, and ends the lease. The caller must call endsInTime at the end
// of the run. If the run is overdue, that call waits for the end of the lease.
func (l *Lease) limitJob(ctx, run context.Context, d time.Duration) (_ context.Context, endsInTime func() bool) {
	if d <= 0 {
		return run, func() bool { return true }
	}
	l.state.MaxHold = d
	run, stop := context.WithCancelCause(run)
	timer := time.AfterFunc(d, func() {
		stop(l.state.Loss(l.ID(), Error{Reason: status.ReasonOverdue}))
		ctx, cancel := context.WithTimeout(ctx, l.backend.TTL())
		defer cancel()
		_ = l.recordResult(ctx, wire.FinalError("stopped after WithMaxHold")) // Without it, the run has failed too.
		l.backend.EndAfter(0)
	})
	return run, func() bool {
		if timer.Stop() {
			stop(nil)
			return true
		}
		<-l.state.Ended
		return false
	}
}

// recordResult records the result of a job. After a request to step down, it retries for one more
// lease TTL, as "dmutex lock" does.
func (l *Lease) recordResult(ctx context.Context, failure error) error {
	patience, stop := async.Outlasting(l.state.StepDownContext(), l.backend.TTL)
	defer stop()
	ctx, stop = async.WithEndOf(ctx, patience)
	defer stop()
	return l.backend.RecordResult(ctx, failure)
}
