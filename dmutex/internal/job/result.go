package job

import (
	"cmp"
	"context"
	"time"

	"github.com/treequorum/dmutex/transport/x/async"
)

// ResultPatience limits the time for recording the result of a job. It exceeds the longest startup
// wait of a member, during which the member renews leases but stores nothing.
const ResultPatience = 10 * time.Minute

// CleanupTime limits each call that follows the work once the caller has been interrupted:
// recording the result of a job, and releasing the lock.
const CleanupTime = 1250 * time.Millisecond

const firstResultPause = 50 * time.Millisecond

// RecordResult is the policy by which nodes, remote callers and the command record the result of a
// job. A job without a result may run again, so RecordResult repeats record after every error that
// is not final. An error is final only if the lease has ended or the call is invalid.
//
// RecordResult gives up when the lease's context ends, after [ResultPatience], or [CleanupTime]
// after ctx has ended. If the lease has ended, it returns the cause. Otherwise it prefers the
// latest error that its own time limit has not caused.
func RecordResult(ctx, lease context.Context, record func(context.Context) (final bool, err error)) error {
	ctx, stop := async.Outlasting(ctx, func() time.Duration { return CleanupTime })
	defer stop()
	limited, cancel := context.WithTimeout(lease, ResultPatience)
	defer cancel()
	defer context.AfterFunc(ctx, cancel)()
	var previous error
	for pause := firstResultPause; ; pause = min(2*pause, time.Second) {
		final, err := record(limited)
		if err == nil || final {
			return err
		}
		if limited.Err() == nil {
			previous = err
		}
		if !async.Sleep(limited, pause) {
			return cmp.Or(context.Cause(lease), previous, err)
		}
	}
}
