package chaos

import (
	"context"
	"time"
)

// pacing decides when the workers of a run request and release their locks, and learns what happens
// to them.
type pacing interface {
	// startTime returns when the fault phase starts. It is called after all nodes have been started,
	// and may block.
	startTime(ctx context.Context) (time.Duration, error)
	// awaitFirstTurn blocks until a worker should make its first request.
	awaitFirstTurn(ctx context.Context, w *worker)
	// cancels reports whether a worker should abandon its next call early.
	cancels(w *worker) bool
	// workTime returns how long a worker holds its lease.
	workTime(w *worker) time.Duration
	// restTime returns how long a worker pauses between two leases.
	restTime(w *worker) time.Duration
	// notify reports an event. The caller must not hold run.mu.
	notify(e Event)
	// notifyOfGrants reports that the lease of a lock on a node has its grants and its token.
	notifyOfGrants(ctx context.Context, node, lock string)
}

// stress is the pacing that finds bugs: the workers start at once, and choose all times at random.
type stress struct{ run *run }

func (s stress) startTime(context.Context) (time.Duration, error) {
	return s.run.target.Now() + s.run.TTL*6/5, nil
}

func (stress) awaitFirstTurn(context.Context, *worker) {}

func (s stress) cancels(w *worker) bool { return !s.run.healed() && w.rand.IntN(10) == 0 }

// workTime makes most leases short, but lets some exceed the lease TTL.
func (s stress) workTime(w *worker) time.Duration {
	ttl := s.run.TTL
	switch n := w.rand.IntN(60); {
	case s.run.healed() || n > 8:
		return w.between(ttl/1000, ttl/50)
	case n > 0:
		return w.between(ttl/20, ttl/2)
	default:
		return w.between(ttl/2, 2*ttl)
	}
}

func (s stress) restTime(w *worker) time.Duration { return w.between(0, s.run.TTL/32) }

func (stress) notify(Event) {}

func (stress) notifyOfGrants(context.Context, string, string) {}
