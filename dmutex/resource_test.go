package dmutex

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"
)

// resource is the object that a lock protects. It fails the test if two nodes use it at once.
type resource struct {
	t *testing.T

	mu      sync.Mutex
	inside  string
	since   time.Time // when it was last entered
	longest time.Duration
	entries map[string]int // the number of visits by node
}

func newResource(t *testing.T) *resource {
	return &resource{t: t, since: time.Now(), entries: make(map[string]int)}
}

func (r *resource) enter(who string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.inside != "" {
		r.t.Errorf("%s is in while %s is", who, r.inside)
	}
	r.inside = who
	r.entries[who]++
	r.longest = max(r.longest, time.Since(r.since))
	r.since = time.Now()
}

func (r *resource) leave(who string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.inside == who {
		r.inside = ""
	}
}

func (r *resource) count() (total int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, n := range r.entries {
		total += n
	}
	return total
}

// gap returns the longest time without an entry since the last call.
func (r *resource) gap() time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	longest := max(r.longest, time.Since(r.since))
	r.longest, r.since = 0, time.Now()
	return longest
}

// visit uses the resource under the lock until hold has passed or the lock is lost.
func (r *resource) visit(ctx context.Context, m *Mutex, hold time.Duration) error {
	lease, err := m.Lock(ctx)
	if err != nil {
		return err
	}
	r.enter(m.node.Name())
	select {
	case <-time.After(hold):
	case <-lease.Context().Done():
	}
	r.leave(m.node.Name())
	return lease.Unlock()
}

// visitors makes each node visit the resource repeatedly. It tolerates timeouts and lost leases.
// The stop function waits for the visits in progress.
func (r *resource) visitors(lock string, hold, patience time.Duration, nodes ...*Node) (stop func()) {
	quit := make(chan struct{})
	var wg sync.WaitGroup
	for _, n := range nodes {
		wg.Go(func() {
			for {
				select {
				case <-quit:
					return
				case <-time.After(hold):
				}
				ctx, cancel := context.WithTimeout(context.Background(), patience)
				err := r.visit(ctx, n.Mutex(lock), hold)
				cancel()
				if err != nil && !errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, ErrLost) {
					r.t.Errorf("%s: %v", n.Name(), err)
				}
			}
		})
	}
	return func() {
		close(quit)
		wg.Wait()
	}
}
