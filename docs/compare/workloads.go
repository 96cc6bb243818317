package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
)

const (
	goroutines = 64
	fighters   = 8
)

// The labels of the rows that occur in more than one place.
const (
	labelAcquire = "acquire a free lock"
	labelPair    = "lock and unlock"
	labelHandoff = "handoff to a waiter"
	labelCommand = "run a command under a lock"
	labelKill    = "handoff after kill -9 of the holder"
	labelUpdate  = "update a new durable value"

	labelKillCommand = "handoff after kill -9 of the command"
	labelShortTTL    = "failover of a client with a short TTL"
)

var errOverlap = errors.New("two clients held one lock at once")

// A workload runs one benchmark with the given clients for about d.
type workload func(ctx context.Context, clients []client, d time.Duration) ([]figure, error)

// freeLock measures locking and unlocking an uncontended lock. It also times Lock alone, because
// the combined time favors an Unlock that does not wait for an answer.
func freeLock(ctx context.Context, clients []client, d time.Duration) ([]figure, error) {
	var waits []float64
	pairs, seconds, err := repeat(ctx, 1, d, func(ctx context.Context, _ int) error {
		start := time.Now()
		return pair(ctx, clients[0], newName(), func() { waits = append(waits, time.Since(start).Seconds()) })
	})
	return []figure{
		{labelAcquire, median(waits), showTime},
		{labelPair, pairs / seconds, showRate},
	}, err
}

func sameLock(ctx context.Context, clients []client, d time.Duration) ([]figure, error) {
	name := newName()
	pairs, seconds, err := repeat(ctx, 1, d, func(ctx context.Context, _ int) error {
		return pair(ctx, clients[0], name, nil)
	})
	return []figure{{"the same lock again and again", pairs / seconds, showRate}}, err
}

// manyLocks measures the throughput of uncontended locks. Each lock has a new name, because dmutex
// would otherwise cache the locks and send nothing.
func manyLocks(ctx context.Context, clients []client, d time.Duration) ([]figure, error) {
	pairs, seconds, err := repeat(ctx, goroutines, d, func(ctx context.Context, _ int) error {
		return pair(ctx, clients[0], newName(), nil)
	})
	return []figure{{fmt.Sprintf("%d goroutines take free locks", goroutines), pairs / seconds, showRate}}, err
}

// contend measures handoffs among competing clients. It avoids two effects that would penalize
// polling clients: clients that start together poll in step, and the last few clients leave the
// lock idle for longer.
func contend(ctx context.Context, clients []client, d time.Duration) ([]figure, error) {
	name := newName()
	start := time.Now()
	if err := pair(ctx, clients[0], name, nil); err != nil {
		return nil, err
	}
	gap := time.Since(start) / time.Duration(len(clients))
	r := turnRecorder{end: time.Now().Add(d)}
	err := together(ctx, len(clients), func(ctx context.Context, i int) error {
		time.Sleep(time.Duration(i) * gap)
		_, _, err := repeat(ctx, 1, d, func(ctx context.Context, _ int) error {
			var overlap error
			err := pair(ctx, clients[i], name, func() { overlap = r.turn(i) })
			return errors.Join(overlap, err)
		})
		return err
	})
	if err != nil {
		return nil, err
	}
	n := len(r.changes) - 1
	rate := float64(n) / r.changes[n].Sub(r.changes[0]).Seconds()
	return []figure{{fmt.Sprintf("%d clients, one lock: handoffs", len(clients)), rate, showRate}}, nil
}

// A turnRecorder observes each lease of a contended lock.
type turnRecorder struct {
	inside  sync.Mutex
	holder  int
	changes []time.Time // When the holder changed, up to the first change after end.
	end     time.Time
}

func (r *turnRecorder) turn(holder int) error {
	if !r.inside.TryLock() {
		return errOverlap
	}
	defer r.inside.Unlock()
	n := len(r.changes)
	changed := n == 0 || holder != r.holder
	recording := n <= 1 || r.changes[n-1].Before(r.end)
	if changed && recording {
		r.holder = holder
		r.changes = append(r.changes, time.Now())
	}
	runtime.Gosched() // Give a second holder the chance to appear.
	return nil
}

func handoff(ctx context.Context, clients []client, d time.Duration) ([]figure, error) {
	var waits []float64
	_, _, err := repeat(ctx, 1, d, func(ctx context.Context, _ int) error {
		wait, err := timeHandoff(ctx, clients[0], clients[1], newName(), 0)
		waits = append(waits, wait.Seconds())
		return err
	})
	return []figure{{labelHandoff, median(waits), showTime}}, err
}

// timeHandoff returns the time from the holder's call of unlock until the waiter has the lock. The
// holder keeps the lock for at least the given time.
func timeHandoff(ctx context.Context, holder, waiter client, name string, hold time.Duration) (time.Duration, error) {
	start := time.Now()
	h, err := holder(ctx, name)
	if err != nil {
		return 0, err
	}
	// The waiter needs time to join the queue. With etcd it makes three calls, and its watch may
	// then take 100 ms to catch up. The random part avoids running in step with polling clients.
	hold = max(hold, 4*time.Since(start)+110*time.Millisecond)
	return timeWaiter(ctx, waiter, name, hold+rand.N(40*time.Millisecond), h.unlock)
}

// timeWaiter makes c wait for a held lock, and calls free after a delay. It returns how long c
// waits from then on.
func timeWaiter(
	ctx context.Context,
	c client,
	name string,
	after time.Duration,
	free func() error,
) (time.Duration, error) {
	var got time.Time
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return pair(ctx, c, name, func() { got = time.Now() }) })
	_ = sleep(ctx, after) // the waiter reports the same error
	freed := time.Now()
	if err := errors.Join(free(), g.Wait()); err != nil {
		return 0, err
	}
	if got.Before(freed) {
		return 0, errOverlap
	}
	return got.Sub(freed), nil
}

// pair acquires a lock, calls inside if it is not nil, and releases the lock.
func pair(ctx context.Context, c client, name string, inside func()) error {
	h, err := c(ctx, name)
	if err != nil {
		return err
	}
	if inside != nil {
		inside()
	}
	return h.unlock()
}

// repeat calls f on n goroutines until d has passed. The last calls may finish, and their time is
// counted.
func repeat(
	ctx context.Context,
	n int,
	d time.Duration,
	f func(context.Context, int) error,
) (calls, seconds float64, err error) {
	var count atomic.Int64
	start := time.Now()
	err = together(ctx, n, func(ctx context.Context, i int) error {
		for {
			count.Add(1)
			if err := f(ctx, i); err != nil || time.Since(start) >= d {
				return err
			}
		}
	})
	return float64(count.Load()), time.Since(start).Seconds(), err
}

func together(ctx context.Context, n int, f func(context.Context, int) error) error {
	g, ctx := errgroup.WithContext(ctx)
	for i := range n {
		g.Go(func() error { return f(ctx, i) })
	}
	return g.Wait()
}

func newName() string { return strconv.FormatUint(rand.Uint64(), 36) }

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
	return ctx.Err()
}
