package async

import (
	"sync/atomic"
	"time"
)

// Queue runs functions in order on its own goroutine. When it is full, it drops new functions and
// counts them. Its methods are safe for concurrent use.
type Queue struct {
	calls     chan func() // never closed, so that Put is safe after Close
	closing   chan struct{}
	done      chan struct{}
	timeout   time.Duration // how long Close waits
	abandoned atomic.Bool   // set when Close has given up waiting
	dropped   atomic.Uint64
}

// NewQueue starts a queue with room for size functions. The caller must call Close, which blocks
// for closeTimeout at most.
func NewQueue(size int, closeTimeout time.Duration) *Queue {
	q := &Queue{
		calls:   make(chan func(), size),
		closing: make(chan struct{}),
		done:    make(chan struct{}),
		timeout: closeTimeout,
	}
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

// Close waits until the queued functions have run or the queue's timeout expires. No function
// starts after Close has returned. Close must be called only once.
func (q *Queue) Close() {
	close(q.closing)
	if !Wait(q.timeout, q.done) {
		q.abandoned.Store(true)
	}
}
