package api

import (
	"context"
	"errors"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/client"
	"github.com/treequorum/dmutex/dmutex/proxy"
)

// This file serves the undocumented fields once_ms and done, which "dmutex lock --once" uses.

// maxOnceMS keeps once_ms from overflowing a Duration.
const maxOnceMS = 365 * maxWaitMS

// checkNotDone returns an error unless the work under a new lease remains to be done. After an error
// the lease must not be used.
func (s *Server) checkNotDone(ctx context.Context, held proxy.Lease, try bool) error {
	if try {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, min(2*s.cfg.TTL, 10*time.Second))
		defer cancel()
	}
	done, err := held.WasDone(ctx)
	switch {
	case s.cfg.Locks.Suspends() && errors.Is(err, dmutex.ErrClosed):
		return errClosing() // The caller keeps its turn, and the next agent checks again.
	case errors.Is(context.Cause(held.Context()), dmutex.ErrLost):
		return lossOf(context.Cause(held.Context()))
	case done:
		err = &client.Error{Code: client.CodeDone, Message: "the work has already been done"}
	}
	if err != nil {
		_ = held.Unlock() // Ignore the error: a lost lease is released too.
	}
	return err
}

// markDone records the work as done. It returns a warning if that failed, and an error if the caller
// must repeat the call with the next agent.
func (l *lease) markDone() (warning string, err error) {
	l.mu.Lock()
	held, reported, t := l.held, l.reported, l.terms
	l.mu.Unlock()
	if !reported {
		return "", badRequest("the lock has not been acquired yet")
	}
	switch err := held.MarkDone(t.Once, l.server.cfg.Clock()-t.Began); {
	case err == nil:
		return "", nil
	case l.server.cfg.Locks.Suspends() && errors.Is(err, dmutex.ErrClosed):
		return "", errClosing()
	default:
		return err.Error(), nil
	}
}
