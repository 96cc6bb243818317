package stories

import (
	"context"
	"errors"
	"iter"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/lab/testutil"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

func TestMain(m *testing.M) {
	testsize.CollectRarely()
	testsize.UseOneProcessor()
	goleak.VerifyTestMain(m)
}

// scaled returns the number of rounds for a long test that has n rounds at full size. The race
// detector needs few rounds to find a race.
func scaled(n int) int {
	if !testsize.Full || testsize.Race {
		return max(1, n/10)
	}
	return n
}

// lockResult is the result of a Lock call, and the time at which the call returned.
type lockResult struct {
	lease *dmutex.Lease
	err   error
	at    time.Time
}

// lockLater calls Lock in a new goroutine.
func lockLater(ctx context.Context, m *dmutex.Mutex) <-chan lockResult {
	c := make(chan lockResult, 1)
	go func() {
		lease, err := m.Lock(ctx)
		c <- lockResult{lease, err, time.Now()}
	}()
	return c
}

func mustLock(t testing.TB, m *dmutex.Mutex) *dmutex.Lease {
	t.Helper()
	return mustLockWithin(t, m, time.Minute)
}

func mustLockWithin(t testing.TB, m *dmutex.Mutex, limit time.Duration) *dmutex.Lease {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	lease, err := m.Lock(ctx)
	if err != nil {
		t.Fatal(err)
	}
	return lease
}

func mustUnlock(t testing.TB, l *dmutex.Lease) {
	t.Helper()
	if err := l.Unlock(); err != nil {
		t.Fatalf("unlock %q: %v, want nil", l.Name(), err)
	}
}

// expectWaiting fails the test if a call of lockLater has returned.
func expectWaiting(t *testing.T, c <-chan lockResult, why string) {
	t.Helper()
	select {
	case g := <-c:
		t.Errorf("Lock returned %v, want it to wait: %s", g.err, why)
		if g.lease != nil {
			_ = g.lease.Unlock()
		}
	default:
	}
}

// lostAt waits until a lease is lost for the given reason, and returns the time of the loss.
func lostAt(t *testing.T, l *dmutex.Lease, reason status.Reason) time.Time {
	t.Helper()
	testutil.Receive(t, l.Context().Done())
	at := time.Now()
	if lost, ok := errors.AsType[*dmutex.Error](context.Cause(l.Context())); !ok || lost.Reason != reason {
		t.Errorf("the lease %s ended with %v, want lost: %s", l.ID(), context.Cause(l.Context()), reason)
	}
	return at
}

// collect returns the elements of a list, and its error.
func collect[T any](list iter.Seq2[T, error]) (all []T, _ error) {
	for element, err := range list {
		if err != nil {
			return all, err
		}
		all = append(all, element)
	}
	return all, nil
}
