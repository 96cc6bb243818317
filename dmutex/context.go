package dmutex

import (
	"context"
	"errors"
	"fmt"

	"github.com/treequorum/dmutex/dmutex/status"
)

// contextError returns an error that matches both the error and the cause of a context. It returns
// nil if the context has not ended.
func contextError(ctx context.Context) error {
	err := ctx.Err()
	cause := context.Cause(ctx)
	switch {
	case err == nil:
		return nil
	case errors.Is(cause, err):
		return cause
	}
	return fmt.Errorf("%w: %w", err, cause)
}

// canceledError returns the error of a call whose context has ended before any obstacle was known.
// The message says how far the call has come. If the context's cause has a code, as after the loss
// of a lease, the error keeps that code.
func canceledError(ctx context.Context, format string, args ...any) error {
	cause := contextError(ctx)
	if status.CodeOf(cause) != "" {
		return fmt.Errorf("dmutex: %s: %w", fmt.Sprintf(format, args...), cause)
	}
	return status.CodeCanceled.Errorf(format, args...).WithCause(cause)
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
