package stories

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/dmutextest"
)

// withTwo runs a test in virtual time, and passes it two members of a cluster of three.
func withTwo(t *testing.T, test func(t *testing.T, c *dmutextest.Cluster, a, b *dmutex.Node)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c := dmutextest.NewMemory(t, dmutextest.Options{Nodes: 3})
		defer time.AfterFunc(time.Hour, func() { panic(t.Name() + " hangs") }).Stop()
		test(t, c, c.Node(c.Names()[0]), c.Node(c.Names()[1]))
	})
}

func workForAMinute(ctx context.Context, _ *dmutex.Lease) error {
	time.Sleep(time.Minute)
	return ctx.Err()
}

func TestMaxWaitLimitsOnlyTheWait(t *testing.T) {
	withTwo(t, func(t *testing.T, _ *dmutextest.Cluster, a, b *dmutex.Node) {
		began, limit := time.Now(), dmutex.WithMaxWait(2*time.Second)
		first := make(chan error)
		go func() { first <- a.Mutex("x", limit).Do(t.Context(), workForAMinute) }()
		time.Sleep(time.Second)
		err := b.Mutex("x", limit).Do(t.Context(), workForAMinute)
		if !errors.Is(err, dmutex.ErrBusy) || !errors.Is(err, context.DeadlineExceeded) || time.Since(began) != 3*time.Second {
			t.Errorf("at %v: %v, want busy at 3s", time.Since(began), err)
		}
		if err := <-first; err != nil {
			t.Errorf("work that takes longer than the limit: %v", err)
		}
	})
}

func TestTryDoDoesNotWait(t *testing.T) {
	withTwo(t, func(t *testing.T, _ *dmutextest.Cluster, a, b *dmutex.Node) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		began := time.Now()
		err := a.Mutex("x").TryDo(ctx, func(context.Context, *dmutex.Lease) error { return b.Mutex("x").TryDo(ctx, workForAMinute) })
		if busy, ok := errors.AsType[*dmutex.Error](err); !ok || busy.Holder != a.Name() || time.Since(began) > time.Second {
			t.Errorf("after %v: %v, want an immediate Error that names %s", time.Since(began), err, a.Name())
		}
		time.Sleep(time.Second) // Wait for the Release to arrive.
		if err := b.Mutex("x").TryDo(t.Context(), workForAMinute); err != nil {
			t.Errorf("of a free lock: %v", err)
		}
	})
}

func TestDoReportsALossOnce(t *testing.T) {
	for name, result := range map[string]func(context.Context, *dmutex.Lease) error{
		"nothing":   func(context.Context, *dmutex.Lease) error { return nil },
		"its error": func(ctx context.Context, _ *dmutex.Lease) error { return ctx.Err() },
		"its cause": func(ctx context.Context, _ *dmutex.Lease) error { return context.Cause(ctx) },
		"no token": func(ctx context.Context, lease *dmutex.Lease) error {
			_, err := lease.Token(ctx)
			return fmt.Errorf("write: %w", err)
		},
	} {
		withTwo(t, func(t *testing.T, c *dmutextest.Cluster, a, _ *dmutex.Node) {
			var own error
			err := a.Mutex("x").Do(t.Context(), func(ctx context.Context, lease *dmutex.Lease) error {
				c.Isolate(a.Name())
				<-ctx.Done()
				if !errors.Is(context.Cause(ctx), dmutex.ErrLost) {
					t.Errorf("the context ended with %v, want the loss", context.Cause(ctx))
				}
				own = result(ctx, lease)
				return own
			})
			if !errors.Is(err, dmutex.ErrLost) || own != nil && !errors.Is(err, own) ||
				strings.Count(err.Error(), "was lost") != 1 || strings.Contains(err.Error(), "\n") {
				t.Errorf("%s: %q, want one line with the loss and %v", name, err, own)
			}
		})
	}
}

func TestNestedDoOfTheSameLockReturnsErrDeadlock(t *testing.T) {
	for _, test := range []struct {
		locks []string
		want  error
	}{
		{[]string{"a", "a"}, dmutex.ErrInvalid},
		{[]string{"a", "b", "a"}, dmutex.ErrInvalid},
		{[]string{"a", "b", "c"}, nil},
	} {
		withTwo(t, func(t *testing.T, _ *dmutextest.Cluster, a, _ *dmutex.Node) {
			var nest func(ctx context.Context, locks []string) error
			nest = func(ctx context.Context, locks []string) error {
				if len(locks) == 0 {
					return nil
				}
				inner := func(ctx context.Context, _ *dmutex.Lease) error { return nest(ctx, locks[1:]) }
				return a.Mutex(locks[0], dmutex.WithMaxWait(time.Minute)).Do(ctx, inner)
			}
			if err := nest(t.Context(), test.locks); !errors.Is(err, test.want) {
				t.Errorf("nested locks %v: %v, want %v", test.locks, err, test.want)
			}
		})
	}
}

func TestContextOfAReleasedLeaseMayLockAgain(t *testing.T) {
	withTwo(t, func(t *testing.T, _ *dmutextest.Cluster, a, _ *dmutex.Node) {
		lease, err := a.Mutex("x").Lock(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		ctx := context.WithoutCancel(lease.Context())
		if err := errors.Join(lease.Unlock(), a.Mutex("x").Do(ctx, workForAMinute)); err != nil {
			t.Errorf("locking again after Unlock: %v, want nil", err)
		}
	})
}

func TestDoOnceDoesNotCountInterruptedWorkAsDone(t *testing.T) {
	withTwo(t, func(t *testing.T, _ *dmutextest.Cluster, a, b *dmutex.Node) {
		ctx, cancel := context.WithCancel(t.Context())
		_, err := a.Mutex("x").DoOnce(ctx, dmutex.Schedule{Period: "hourly"}, func(context.Context, *dmutex.Lease) error {
			cancel()
			return nil
		})
		if !errors.Is(err, dmutex.ErrNotRecorded) || !errors.Is(err, context.Canceled) {
			t.Errorf("the interrupted run returned %v, want ErrNotRecorded and context.Canceled", err)
		}
		if ran, err := b.Mutex("x").DoOnce(t.Context(), dmutex.Schedule{Period: "hourly"}, workForAMinute); !ran || err != nil {
			t.Errorf("the next node: ran = %v, err = %v, want true and nil", ran, err)
		}
	})
}
