package async

import "time"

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
