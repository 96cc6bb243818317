// Package ordered acquires several locks in a fixed order, so that its callers cannot deadlock each
// other. It implements dmutex.LockAll, and the same for "dmutex lock".
package ordered

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"
)

// ErrInterrupted ends the wait for a lock, because an earlier lease has ended or was asked to step
// down. [Locks].Lock may also return it, to make the acquisition begin again.
var ErrInterrupted = errors.New("dmutex: an earlier lock was lost")

// Lease is a held lock.
type Lease interface {
	// Context returns a context that ends with the lease.
	Context() context.Context
	// Remaining returns zero if the lease has ended.
	Remaining() time.Duration
}

// Locks describes an acquisition. Its functions are called on the goroutine of Acquire.
type Locks[L Lease] struct {
	// Count is the number of locks.
	Count int
	// Lock acquires the lock that follows those that are held.
	Lock func(ctx context.Context, held []L) (L, error)
	// StepDown returns a context that ends when the holder of a lease is asked to step down.
	StepDown func(L) context.Context
	// Unlock releases the leases of an attempt that has failed.
	Unlock func([]L)
	// Restart returns nil if the acquisition may begin again after an interrupted attempt, and
	// otherwise the error of Acquire. It is called after Unlock.
	Restart func(released []L) error
}

// Acquire returns the leases of all locks. If an earlier lease ends or is asked to step down while
// Acquire waits for a later lock, it releases all and begins again. Acquiring only that one lock
// again would break the order. After an error, no lock is held.
func (l Locks[L]) Acquire(ctx context.Context) ([]L, error) {
	for {
		held, interrupted, err := l.attempt(ctx)
		if err == nil && !interrupted {
			return held, nil
		}
		l.Unlock(held)
		mayRestart := interrupted && ctx.Err() == nil
		if err != nil && !mayRestart {
			return nil, err
		}
		if err := l.Restart(held); err != nil {
			return nil, err
		}
	}
}

// attempt acquires the locks in turn. It returns the leases that it has acquired, even with an
// error.
func (l Locks[L]) attempt(ctx context.Context) (held []L, interrupted bool, err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	interrupt := func() { cancel(ErrInterrupted) }
	for len(held) < l.Count && !slices.ContainsFunc(held, hasEnded) {
		lease, err := l.Lock(ctx, held)
		if err != nil {
			interrupted = errors.Is(errors.Join(err, context.Cause(ctx)), ErrInterrupted)
			return held, interrupted || slices.ContainsFunc(held, hasEnded), err
		}
		held = append(held, lease)
		defer context.AfterFunc(lease.Context(), interrupt)()
		defer context.AfterFunc(l.StepDown(lease), interrupt)()
	}
	return held, slices.ContainsFunc(held, hasEnded), nil
}

// hasEnded does not rely on the lease's context, which may not end at its deadline.
func hasEnded[L Lease](lease L) bool { return lease.Remaining() == 0 }

// ReleaseAll calls release for all leases at the same time, so that an agent that does not respond
// costs one timeout. It joins the errors in the order of the leases.
func ReleaseAll[L any](leases []L, release func(L) error) error {
	errs := make([]error, len(leases))
	var wg sync.WaitGroup
	for i, lease := range leases {
		wg.Go(func() { errs[i] = release(lease) })
	}
	wg.Wait()
	return errors.Join(errs...)
}
