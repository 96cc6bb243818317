package async

import (
	"context"
	"time"
)

// IsClosed reports whether c is closed. Nothing may ever be sent on c.
func IsClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// Signal wakes the receiver of c, which must have a buffer of one. It never blocks: if a signal is
// already pending, the receiver handles both at once.
func Signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Wait blocks until done is closed or the timeout expires. It reports whether done was closed.
func Wait(timeout time.Duration, done <-chan struct{}) bool {
	select {
	case <-done:
		return true
	case <-time.After(timeout):
		return false
	}
}

// Sleep blocks for d, or until ctx ends. It reports whether ctx is still active.
func Sleep(ctx context.Context, d time.Duration) bool {
	Wait(d, ctx.Done())
	return ctx.Err() == nil
}

// Mutex is a mutex for a holder that may wait for a disk or a network. Unlike with a [sync.Mutex],
// the virtual time of [testing/synctest] advances while goroutines wait for it. Use [NewMutex].
type Mutex chan struct{}

// NewMutex returns an unlocked Mutex.
func NewMutex() Mutex { return make(Mutex, 1) }

// Lock blocks until it has locked m.
func (m Mutex) Lock() { m <- struct{}{} }

// Unlock unlocks m.
func (m Mutex) Unlock() { <-m }
