package addrcache

import (
	"context"
	"sync"
	"time"
)

// LookupTimeout limits one lookup. It is long because the system's resolver waits up to 10 s for each name
// server before it tries the next.
const LookupTimeout = 30 * time.Second

// Lookups runs the lookups of one host name in the background, one at a time. A mutex of its owner guards it.
type Lookups struct {
	Running      chan struct{} // It is closed when the running lookup ends, and is nil if none is running.
	Began, Ended time.Time     // The times of the latest lookup.
	Err          error         // The error of the latest lookup.
	FailingSince time.Time     // When the first lookup of the current series of failures began.
}

// Begin reports whether a lookup is due, because none is running and the latest one has reached an age. The
// owner must then call [Lookups.Run] in a goroutine.
func (l *Lookups) Begin(age time.Duration) bool {
	if l.Running != nil || time.Since(l.Ended) < age {
		return false
	}
	l.Began = time.Now()
	l.Running = make(chan struct{})
	return true
}

// Run calls lookup without the owner's mutex. After a success, it passes the addresses to adopt with that
// mutex held. After a failure, the owner keeps its previous addresses.
func (l *Lookups) Run[A any](
	ctx context.Context,
	mu sync.Locker,
	lookup func(context.Context) ([]A, error),
	adopt func([]A),
) {
	ctx, cancel := context.WithTimeout(ctx, LookupTimeout)
	defer cancel()
	found, err := lookup(ctx)
	mu.Lock()
	defer mu.Unlock()
	if err != nil && l.Err == nil {
		l.FailingSince = l.Began
	}
	close(l.Running)
	l.Running = nil
	l.Ended = time.Now()
	l.Err = err
	if err == nil && len(found) > 0 {
		adopt(found)
	}
}
