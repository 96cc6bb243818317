// Package async calls user-supplied functions without letting them block a node. A slow logger or
// callback must never delay the renewal of leases.
package async

import (
	"sync/atomic"
	"time"
)

// closeTimeout bounds how long [Queue.Close] waits for a function that blocks.
const closeTimeout = time.Second

// Queue runs functions in order on its own goroutine. When it is full, it drops new functions and
// counts them. Its methods are safe for concurrent use.
type Queue struct {
	calls     chan func() // never closed, so that Put is safe after Close
	closing   chan struct{}
	done      chan struct{}
	abandoned atomic.Bool // set when Close has given up waiting
	dropped   atomic.Uint64
}

// NewQueue starts a queue with room for size functions. The caller must call Close.
func NewQueue(size int) *Queue {
	q := &Queue{calls: make(chan func(), size), closing: make(chan struct{}), done: make(chan struct{})}
	go q.run()
	return q
}

func (q *Queue) run() {
	defer close(q.done)
	for !q.abandoned.Load() {
		select {
		case call := <-q.calls:
			call()
		case <-q.closing:
			if len(q.calls) == 0 {
				return
			}
			(<-q.calls)()
		}
	}
}

// Put appends a function without blocking. It reports false if the function was dropped.
func (q *Queue) Put(call func()) bool {
	select {
	case q.calls <- call:
		return true
	default:
		q.dropped.Add(1)
		return false
	}
}

// Dropped returns the number of functions that were dropped.
func (q *Queue) Dropped() uint64 { return q.dropped.Load() }

// Close waits for the queued functions, for one second at most. No function starts after Close has
// returned.
func (q *Queue) Close() {
	close(q.closing)
	if !Wait(closeTimeout, q.done) {
		q.abandoned.Store(true)
	}
}

// Wait blocks until done is closed or the timeout expires. It reports whether done was closed.
func Wait(timeout time.Duration, done <-chan struct{}) bool {
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	select {
	case <-done:
		return true
	case <-timer.C:
		return false
	}
}
