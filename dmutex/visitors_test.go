package dmutex

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex/lab/testutil"
)

// visit uses a resource under the lock until hold has passed or the lock is lost.
func visit(ctx context.Context, r *testutil.Resource, m *Mutex, hold time.Duration) error {
	lease, err := m.Lock(ctx)
	if err != nil {
		return err
	}
	leave := r.Enter(nodeOf(m.locker).Name())
	select {
	case <-time.After(hold):
	case <-lease.Context().Done():
	}
	leave()
	return lease.Unlock()
}

// visitors makes each node visit the resource repeatedly. It tolerates timeouts and lost leases.
// The stop function waits for the visits in progress.
func visitors(t *testing.T, r *testutil.Resource, lock string, hold, patience time.Duration, nodes ...*Node) (stop func()) {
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
				err := visit(ctx, r, n.Mutex(lock), hold)
				cancel()
				if err != nil && !errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, ErrLost) {
					t.Errorf("%s: %v", n.Name(), err)
				}
			}
		})
	}
	return func() {
		close(quit)
		wg.Wait()
	}
}
