package console

import (
	"bytes"
	"io"
	"sync"
	"time"
)

const (
	// QueueSize is the number of writes that can wait for a slow reader. Further writes are dropped.
	QueueSize = 256
	// FlushTimeout is how long [AsyncWriter.Close] waits for the queued writes.
	FlushTimeout = 500 * time.Millisecond
)

// AsyncWriter writes on its own goroutine. A full pipe or a terminal that was paused with Ctrl-S
// therefore cannot block a program that has leases to renew. Its methods are safe for concurrent
// use.
type AsyncWriter struct {
	mu     sync.Mutex
	closed bool
	queue  chan []byte
	done   chan struct{} // closed when the queue is closed and empty
}

// NewAsyncWriter returns an AsyncWriter that writes to w. The caller must call Close.
func NewAsyncWriter(w io.Writer) *AsyncWriter {
	a := &AsyncWriter{queue: make(chan []byte, QueueSize), done: make(chan struct{})}
	go func() {
		defer close(a.done)
		for p := range a.queue {
			_, _ = w.Write(p) // The program keeps running if its reader is gone.
		}
	}()
	return a
}

// TryWrite queues a copy of p without blocking. It reports false if p was dropped.
func (a *AsyncWriter) TryWrite(p []byte) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.closed {
		return false
	}
	select {
	case a.queue <- bytes.Clone(p):
		return true
	default:
		return false
	}
}

// Write implements [io.Writer]. It never blocks, and never fails.
func (a *AsyncWriter) Write(p []byte) (int, error) {
	a.TryWrite(p)
	return len(p), nil
}

// Close waits for the queued writes, for [FlushTimeout] at most. Later writes are dropped.
func (a *AsyncWriter) Close() {
	a.mu.Lock()
	if !a.closed {
		a.closed = true
		close(a.queue)
	}
	a.mu.Unlock()
	select {
	case <-a.done:
	case <-time.After(FlushTimeout):
	}
}
