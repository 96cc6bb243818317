package client

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/treequorum/dmutex/dmutex/internal/ordered"
	"github.com/treequorum/dmutex/dmutex/status"
)

// Leases are the leases of [Client.LockAll], sorted by the names of their locks.
type Leases []*Lease

// LockAll acquires several locks, each with its own options:
//
//	leases, err := agent.LockAll(ctx, map[string]client.Options{from: {}, to: {}})
//
// It acquires the locks one by one, sorted by name, so that callers cannot deadlock each other. If
// a lock is lost or asked to step down while LockAll waits for a later one, LockAll releases all
// locks and begins again. All leases come from one agent, so LockAll also begins again if it has to
// turn to another agent. Each MaxWait counts from the call of LockAll. If it has passed, and
// LockAll has already begun again, a further loss ends the call with an error that matches
// [status.CodeLost].
//
// LockAll blocks and fails like [Client.Lock]. After an error, no lock is held. Otherwise the
// caller must call [Leases.Unlock].
func (c *Client) LockAll(ctx context.Context, locks map[string]Options) (Leases, error) {
	return c.lockAll(ctx, locks, false)
}

// TryLockAll is like [Client.LockAll], but acquires each lock like [Client.TryLock].
func (c *Client) TryLockAll(ctx context.Context, locks map[string]Options) (Leases, error) {
	return c.lockAll(ctx, locks, true)
}

func (c *Client) lockAll(ctx context.Context, locks map[string]Options, try bool) (Leases, error) {
	if len(locks) == 0 {
		return nil, status.CodeBadRequest.Errorf("LockAll needs at least one lock")
	}
	names := slices.Sorted(maps.Keys(locks))
	start := time.Now()
	latest := new(acquisition) // A round through the agents continues when LockAll begins again.
	failedOver := false        // The latest acquisition has turned to another agent.
	return ordered.Locks[*Lease]{
		Count: len(names),
		Lock: func(ctx context.Context, held []*Lease) (*Lease, error) {
			name := names[len(held)]
			failed := latest.failed
			latest = &acquisition{
				client:     c,
				name:       name,
				opts:       locks[name],
				try:        try,
				start:      start,
				failed:     failed,
				beganAgain: latest.beganAgain,
			}
			if len(held) > 0 {
				latest.moveTo(held[0].agent)
				latest.pinned = true
			}
			lease, err := latest.run(ctx)
			failedOver = len(latest.failed) > len(failed)
			return lease, err
		},
		StepDown: func(l *Lease) context.Context { return l.stepDownCtx },
		Unlock: func(held []*Lease) {
			_ = ordered.ReleaseAll(held, func(l *Lease) error { return l.discard(ctx, failedOver) })
		},
		Restart: func([]*Lease) error {
			if failedOver { // Each agent is tried, even after MaxWait.
				return nil
			}
			return latest.beginAgain()
		},
	}.Acquire(ctx)
}

// beginAgain records that LockAll begins again after a loss, or returns an error if it may not.
func (a *acquisition) beginAgain() error {
	if !a.mayBeginAgain() {
		return &status.Error{
			Code:   status.CodeLost,
			Reason: status.ReasonExpired,
			Message: fmt.Sprintf(
				"a lease ended while the lock %q was being acquired, and no time is left to begin again; "+
					"repeat the call", a.name),
		}
	}
	a.beganAgain = true
	return nil
}

// Context returns a context that is canceled when the first of the leases ends, with the cause of
// that lease's context. Each call allocates a context that lives until a lease ends, so call
// Context once and keep the result. If there are no leases, the context has already ended.
func (ls Leases) Context() context.Context {
	switch len(ls) {
	case 0:
		ctx, cancel := context.WithCancel(context.Background())
		cancel()
		return ctx
	case 1:
		return ls[0].Context()
	}
	ctx, cancel := context.WithCancelCause(context.WithoutCancel(ls[0].ctx))
	ls.propagateEnd(cancel)
	return ctx
}

// propagateEnd calls cancel when a lease ends. If a lease has already ended, propagateEnd calls
// cancel before it returns.
func (ls Leases) propagateEnd(cancel context.CancelCauseFunc) {
	for _, l := range ls {
		end := func() { cancel(context.Cause(l.ctx)) }
		context.AfterFunc(l.Context(), end)
		if l.ctx.Err() != nil {
			end()
		}
	}
}

// Unlock calls [Lease.Unlock] for all leases at the same time, and joins the errors.
func (ls Leases) Unlock(ctx context.Context) error { return ls.UnlockAfter(ctx, nil) }

// UnlockAfter calls [Lease.UnlockAfter] for all leases at the same time, and joins the errors.
func (ls Leases) UnlockAfter(ctx context.Context, result error) error {
	return ordered.ReleaseAll(ls, func(l *Lease) error { return l.UnlockAfter(ctx, result) })
}

// GiveUp calls [Lease.GiveUp] for all leases at the same time, and joins the errors.
func (ls Leases) GiveUp(ctx context.Context, failure error) error {
	return ordered.ReleaseAll(ls, func(l *Lease) error { return l.GiveUp(ctx, failure) })
}
