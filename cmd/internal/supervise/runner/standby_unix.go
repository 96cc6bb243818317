//go:build unix

package runner

import (
	"sync"
	"time"
)

// standbyTime is how long a prepared guard waits for the lock. A caller that waits for longer does
// not notice the time that a new guard takes to start, and should not occupy two processes.
const standbyTime = 2 * time.Second

// standby holds a guard process that was started before the lock was acquired.
type standby struct {
	mu    sync.Mutex
	guard *guardHandle // It is nil if there is none.
}

// Prepare starts the guard process in advance, so that its startup overlaps with the wait for the
// lock. It uses only the Path, the Args and the streams of cfg, which must not change afterwards.
// Call cancel after the release of the lock, whether or not cfg was passed to [Run].
func Prepare(cfg *Config) (cancel func()) {
	s := &cfg.standby
	// Before Linux 4.11, a subreaper adopts only the orphans of the children that it starts later.
	if becomeSubreaper() == nil {
		s.guard, _ = spawnGuard(cfg) // After either error, Run tries again and reports the error.
	}
	expiry := time.AfterFunc(standbyTime, s.discard)
	return func() {
		expiry.Stop()
		s.discard()
		cfg.nesting.release()
	}
}

// take passes the guard to the caller. It returns nil if there is no guard.
func (s *standby) take() *guardHandle {
	s.mu.Lock()
	defer s.mu.Unlock()
	g := s.guard
	s.guard = nil
	return g
}

// discard ends the guard, unless it has been taken. It holds the mutex until the guard is reaped,
// because Run requires that this process has no other children.
func (s *standby) discard() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.guard != nil {
		s.guard.discard()
		s.guard = nil
	}
}
