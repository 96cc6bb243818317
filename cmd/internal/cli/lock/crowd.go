package lock

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/transport/x/async"
)

// Cron starts all commands of a minute at once. If hundreds of them held leases and started their
// guards together, each would wait seconds for a processor, and their renewals would come too late.
// A caller that finds its machine so crowded therefore backs off before it requests a lock.

const (
	// crowdedDelay is the wait for a processor that shows a crowded machine.
	crowdedDelay = 250 * time.Millisecond
	// promptDelay is the wait that shows the end of that state. It is shorter, because schedulers
	// prefer a process that has slept.
	promptDelay = 20 * time.Millisecond
	// maxCrowdPause limits one pause, and maxCrowdWait all pauses before one request.
	maxCrowdPause = 30 * time.Second
	maxCrowdWait  = 2 * time.Minute
)

// crowdBackoff pauses until a process gets a processor promptly.
type crowdBackoff struct {
	sleep func(context.Context, time.Duration) bool // It is [async.Sleep], except in tests.
	limit time.Duration                             // The longest time of all pauses.
}

// crowdBackoff returns a backoff that leaves half of --wait for the lock.
func (r *invocation) crowdBackoff() crowdBackoff {
	b := crowdBackoff{sleep: async.Sleep, limit: maxCrowdWait}
	if r.opts.wait != nil {
		b.limit = min(b.limit, r.waitLeft()/2)
	}
	return b
}

// outlastsSlowness reports whether --try keeps asking an agent that is slow. Such a caller has not
// tried the lock, and all hosts may be equally slow.
func (r *invocation) outlastsSlowness() bool {
	mustRun := r.opts.isJob() || r.isCrowded
	return r.opts.try && mustRun && time.Since(r.firstTry) < maxCrowdWait
}

// outlastsLateMembers reports, after a pause, whether --try should ask again after err. On a crowded
// machine, the agent may take its own delay for a failure of the members.
func (r *invocation) outlastsLateMembers(ctx context.Context, err error) bool {
	mayBeLate := r.isCrowded && errors.Is(err, status.CodeNoQuorum)
	return mayBeLate && r.outlastsSlowness() && async.Sleep(ctx, time.Second+rand.N(time.Second))
}

// withTimeAsked adds to the error of the last call that --try has kept asking until its limit.
func (r *invocation) withTimeAsked(err error) error {
	if err == nil || !r.opts.try || time.Since(r.firstTry) < maxCrowdWait {
		return err
	}
	return fmt.Errorf("gave up after %v: %w", time.Since(r.firstTry).Round(time.Second), err)
}

// wait returns at once if delay, a recent wait for a processor, was short. Otherwise it pauses for
// random and growing times, until one of them ends punctually, the limit is reached, or ctx ends.
func (b crowdBackoff) wait(ctx context.Context, delay time.Duration) {
	if delay < crowdedDelay {
		return
	}
	end := time.Now().Add(b.limit)
	for span := time.Duration(0); delay >= promptDelay && time.Until(end) > 0; {
		span = min(max(2*span, 4*delay), maxCrowdPause)
		pause := min(rand.N(span), time.Until(end))
		began := time.Now()
		if !b.sleep(ctx, pause) {
			return
		}
		delay = time.Since(began) - pause
	}
}
