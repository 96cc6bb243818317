package console

import (
	"bytes"
	"io"
	"time"

	"github.com/treequorum/dmutex/transport/x/async"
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
	w     io.Writer
	queue *async.Queue
}

// NewAsyncWriter returns an AsyncWriter that writes to w. The caller must call Close.
func NewAsyncWriter(w io.Writer) *AsyncWriter {
	return &AsyncWriter{w: w, queue: async.NewQueue(QueueSize, FlushTimeout)}
}

// TryWrite queues a copy of p without blocking. It reports false if the queue is full.
func (a *AsyncWriter) TryWrite(p []byte) bool {
	p = bytes.Clone(p)
	return a.queue.Put(func() {
		_, _ = a.w.Write(p) // The program keeps running if its reader is gone.
	})
}

// Write implements [io.Writer]. It never blocks, and never fails.
func (a *AsyncWriter) Write(p []byte) (int, error) {
	a.TryWrite(p)
	return len(p), nil
}

// Close waits for the queued writes, for [FlushTimeout] at most. Later writes are dropped.
// Close must be called only once.
func (a *AsyncWriter) Close() { a.queue.Close() }
