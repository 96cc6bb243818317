package async

import (
	"context"
	"time"
)

// Outlasting returns a context that has the values of ctx, and ends some time after ctx. That time
// is the result of delay. The caller must call stop.
func Outlasting(ctx context.Context, delay func() time.Duration) (_ context.Context, stop func()) {
	longer, cancel := context.WithCancel(context.WithoutCancel(ctx))
	detach := context.AfterFunc(ctx, func() {
		Sleep(longer, delay())
		cancel()
	})
	return longer, func() {
		detach()
		cancel()
	}
}
