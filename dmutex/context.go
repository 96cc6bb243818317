package dmutex

import (
	"context"
	"errors"
	"time"

	"github.com/treequorum/dmutex/transport/x/async"
)

// contextError returns the error of a context that has ended, joined with its cause if the cause
// adds information.
func contextError(ctx context.Context) error {
	err := ctx.Err()
	cause := context.Cause(ctx)
	if cause != nil && !errors.Is(cause, err) {
		return errors.Join(err, cause)
	}
	return err
}

// withEndOf returns a copy of ctx that also ends with another context, and then has its cause. The
// caller must call stop.
func withEndOf(ctx, other context.Context) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	follow := func() { cancel(context.Cause(other)) }
	if other.Err() != nil {
		follow()
	}
	detach := context.AfterFunc(other, follow)
	return ctx, func() {
		detach()
		cancel(nil)
	}
}

// outlasting returns a context that has the values of ctx, and ends some time after ctx. That time
// is the result of delay. The caller must call stop.
func outlasting(ctx context.Context, delay func() time.Duration) (_ context.Context, stop func()) {
	longer, cancel := context.WithCancel(context.WithoutCancel(ctx))
	detach := context.AfterFunc(ctx, func() {
		async.Sleep(longer, delay())
		cancel()
	})
	return longer, func() {
		detach()
		cancel()
	}
}
