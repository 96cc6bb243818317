package dmutex

import "context"

// limiter bounds the concurrent operations in this process. It holds one element for each of them.
type limiter chan struct{}

// acquire waits until there is room for an operation. It reports false if ctx ends or stop is
// closed first.
func (s limiter) acquire(ctx context.Context, stop <-chan struct{}) bool {
	// Check first, because select might find room although ctx has ended.
	if ctx.Err() != nil {
		return false
	}
	select {
	case s <- struct{}{}:
		return true
	case <-ctx.Done():
	case <-stop:
	}
	return false
}

// tryAcquire is like acquire, but does not wait.
func (s limiter) tryAcquire() bool {
	select {
	case s <- struct{}{}:
		return true
	default:
		return false
	}
}

func (s limiter) release() { <-s }
