package dmutex

import (
	"context"
	"errors"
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
