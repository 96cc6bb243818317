package dmutex

import "context"

// slots is a semaphore. It holds one element for each operation in progress.
type slots chan struct{}

// acquire waits for a free slot. It reports false if ctx ends or stop is closed first.
func (s slots) acquire(ctx context.Context, stop <-chan struct{}) bool {
	// Check first, because select might pick a free slot although ctx has ended.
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

func (s slots) release() { <-s }
