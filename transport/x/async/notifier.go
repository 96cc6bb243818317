package async

import "sync"

// Notifier passes values to a function on a separate goroutine. Calls of the function never
// overlap. Of the values that arrive during a call, only the latest is passed on. The methods of a
// nil Notifier do nothing.
type Notifier[T any] struct {
	f          func(T)
	goroutines *sync.WaitGroup

	mu      sync.Mutex
	next    *T   // the value for the next call, or nil
	running bool // whether the goroutine is running
	stopped bool
}

// NewNotifier returns a Notifier for f, or nil if f is nil. Its goroutines are added to goroutines.
func NewNotifier[T any](f func(T), goroutines *sync.WaitGroup) *Notifier[T] {
	if f == nil {
		return nil
	}
	return &Notifier[T]{f: f, goroutines: goroutines}
}

// Notify schedules a call with v and does not block. It may add a goroutine to the WaitGroup, so it
// must not be called once somebody waits for the WaitGroup.
func (n *Notifier[T]) Notify(v T) {
	if n == nil {
		return
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.stopped {
		return
	}
	n.next = &v
	if !n.running {
		n.running = true
		n.goroutines.Go(n.run)
	}
}

func (n *Notifier[T]) run() {
	for next := n.take(); next != nil; next = n.take() {
		n.f(*next)
	}
}

func (n *Notifier[T]) take() *T {
	n.mu.Lock()
	defer n.mu.Unlock()
	next := n.next
	n.next = nil
	n.running = next != nil
	return next
}

// Stop discards the pending value and prevents further calls. It does not wait for a call that has
// already started.
func (n *Notifier[T]) Stop() {
	if n == nil {
		return
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.next = nil
	n.stopped = true
}
