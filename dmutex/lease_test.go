package dmutex

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
)

// warnings collects the events EventLosing and EventRenewed of n01.
type warnings struct{ told []Event }

func (w *warnings) listen(c *Config) {
	c.OnEvent = func(e Event) {
		if c.Name == "n01" && (e.Kind == EventLosing || e.Kind == EventRenewed) {
			w.told = append(w.told, e)
		}
	}
}

func isLosing(l *Lease) bool {
	since, _ := proxyLease{l}.Renewal()
	return since > 0
}

// A holder that is cut off is warned before it loses the lock, in time for what ends
// at deadline - T/6 as dmutex lock's command does, and told since when and who does
// not answer. The loss says the same.
func TestLosingIsToldBeforeTheLoss(t *testing.T) {
	for _, tt := range []struct {
		name string
		opts []Option
		held time.Duration // for how long it is held before the cut
		lead time.Duration // how long before the loss the warning comes at least
	}{
		{"by grants of a majority", []Option{WithLongHold()}, 2 * time.Second, 3 * time.Second / 6},
		{"by votes", nil, 100 * time.Millisecond, 90 * time.Millisecond},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var seen warnings
				w := newWorld(t, 3).startEach(seen.listen)
				defer w.close()
				lease := mustLock(t, w.node(1).Mutex("x", tt.opts...))
				ended := lease.Context()
				time.Sleep(tt.held)
				w.net.Isolate("n01", true)
				receive(t, ended.Done())
				lostAt := time.Now()
				synctest.Wait() // for the callback
				if len(seen.told) != 1 {
					t.Fatalf("%d warnings: %+v, want 1", len(seen.told), seen.told)
				}
				warning, lead := seen.told[0], lostAt.Sub(seen.told[0].Time)
				if lead != warning.Remaining {
					t.Errorf("warned %v before the loss, and told %v", lead, warning.Remaining)
				}
				if lead < tt.lead {
					t.Errorf("warned %v before the loss, want %v at least", lead, tt.lead)
				}
				others := []string{"n02", "n03"}
				if !slices.Equal(warning.Missing, others) {
					t.Errorf("missing %v, want %v", warning.Missing, others)
				}
				var lost *LostError
				if !errors.As(context.Cause(ended), &lost) || lost.Reason != LossPartitioned {
					t.Fatalf("cause %v, want a LostError: cut off", context.Cause(ended))
				}
				if got, want := lost.Unrenewed, warning.Unrenewed+lead; got != want {
					t.Errorf("not renewed for %v, want %v", got, want)
				}
				if !slices.Equal(lost.Missing, others) {
					t.Errorf("the loss says that %v are missing, want %v", lost.Missing, others)
				}
			})
		})
	}
}

// A lease that is given up counts as lost, once, and its lock is free at once.
func TestGiveUpIsALoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 3).startAll()
		defer w.close()
		lease := mustLock(t, w.node(1).Mutex("x", WithLongHold()))
		w.net.Isolate("n01", true)
		time.Sleep(2 * time.Second)
		w.net.Isolate("n01", false)
		(proxyLease{lease}).GiveUp()
		(proxyLease{lease}).GiveUp()
		lost, ok := errors.AsType[*LostError](context.Cause(lease.Context()))
		if !ok || lost.Reason != LossGivenUp || !slices.Equal(lost.Missing, []string{"n02", "n03"}) {
			t.Errorf("the loss is %v, want it given up, with no answer from the others", lost)
		}
		if got := w.node(1).Status().Counters.Lost; got != 1 {
			t.Errorf("%d losses are counted, want 1", got)
		}
		began := time.Now()
		mustUnlock(t, mustLock(t, w.node(2).Mutex("x")))
		if took := time.Since(began); took > 500*time.Millisecond {
			t.Errorf("the next holder came after %v", took)
		}
	})
}

// A cut that heals in time is told as over, and the lease goes on.
func TestLosingIsTakenBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var seen warnings
		w := newWorld(t, 3).startEach(seen.listen)
		defer w.close()
		lease := mustLock(t, w.node(1).Mutex("x", WithLongHold()))
		time.Sleep(2 * time.Second)
		for i := range 3 {
			w.net.Isolate("n01", true)
			time.Sleep(1800 * time.Millisecond) // of T(1-d) = 2.7 s
			if !isLosing(lease) {
				t.Errorf("cut %d: Losing says that it is renewed", i)
			}
			w.net.Isolate("n01", false)
			time.Sleep(3 * time.Second)
			if isLosing(lease) {
				t.Errorf("healed %d: the lease is still about to be lost", i)
			}
		}
		synctest.Wait() // for the callback
		if len(seen.told) != 6 {
			t.Fatalf("told %d times: %+v, want 6: three warnings, each taken back", len(seen.told), seen.told)
		}
		for i, told := range seen.told {
			if (told.Kind == EventRenewed) != (i%2 == 1) {
				t.Errorf("number %d: %v: warnings and their ends must alternate", i, told.Kind)
			}
		}
		mustUnlock(t, lease)
	})
}

// While answers come, and always after the same time, there is no warning and no
// loss: up to a round trip of T/6 votes, which last T/3, outlast the KeepAlives.
func TestNoWarningWithoutReason(t *testing.T) {
	for _, oneWay := range []time.Duration{10 * time.Millisecond, 150 * time.Millisecond, 250 * time.Millisecond} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, 5)
			for _, from := range w.peers {
				for _, to := range w.peers {
					w.net.SetDelay(from.Name, to.Name, oneWay, oneWay)
				}
			}
			var seen warnings
			w.startEach(seen.listen)
			defer w.close()
			for range 20 {
				lease := mustLock(t, w.node(1).Mutex("x"))
				time.Sleep(2 * time.Second)
				mustUnlock(t, lease)
			}
			synctest.Wait()                                           // for the callback
			if len(seen.told) != 0 && oneWay < 200*time.Millisecond { // above, votes last hardly longer than their renewal takes
				t.Errorf("one way %v: %d warnings, want none: %+v", oneWay, len(seen.told), seen.told[0])
			}
		})
	}
}

// A callback that blocks holds nobody up: leases of its node end in time, calls return,
// and Close is over in 5 s.
func TestBlockedCallbacksHoldNothingUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		release := make(chan struct{})
		block := func() { <-release }
		w := newWorld(t, 3).startEach(func(c *Config) { c.OnEvent = func(Event) { block() } })
		one, two := w.node(1), w.node(2)
		other := mustLock(t, two.Mutex("waited for"))
		waiting := lockLater(t.Context(), one.Mutex("waited for", OnWaiting(func(status.Waiting) { block() })))
		held := mustLock(t, one.Mutex("held"))
		ended := held.Context()
		time.Sleep(time.Second)
		next := lockLater(t.Context(), two.Mutex("held"))
		w.net.Isolate("n01", true)
		g := receive(t, next)
		if g.err != nil || ended.Err() == nil {
			t.Errorf("the next one: %v; the context of the one before: %v; want it over", g.err, ended.Err())
		}
		if !isLosing(held) {
			t.Error("the blocked callback was never called: nothing is shown")
		}
		if _, err := one.Mutex("held").TryLock(t.Context()); !errors.Is(err, ErrNoQuorum) {
			t.Errorf("another call of the node: %v, want ErrNoQuorum", err)
		}
		mustUnlock(t, g.lease)
		mustUnlock(t, other)
		pending(t, waiting, "its node is cut off")
		began := time.Now()
		w.close()
		if took := time.Since(began); took > 5*time.Second {
			t.Errorf("Close of all took %v, want 5 s at most", took)
		}
		if g := receive(t, waiting); !errors.Is(g.err, ErrClosed) {
			t.Errorf("the call whose callback blocks: %v, want ErrClosed", g.err)
		}
		close(release)
	})
}

// A caller whose callback blocks is given the lock, and up, as any other: nobody behind it
// waits for the callback, and its time-out holds.
func TestBlockedOnWaitingDelaysNoLock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 3).startAll()
		defer w.close()
		release := make(chan struct{})
		defer close(release)
		called := make(chan struct{}, 1)
		blocks := OnWaiting(func(status.Waiting) { called <- struct{}{}; <-release })
		first := mustLock(t, w.node(1).Mutex("x"))
		second := lockLater(t.Context(), w.node(2).Mutex("x", blocks))
		receive(t, called)

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		began := time.Now()
		g := receive(t, lockLater(ctx, w.node(3).Mutex("x", blocks)))
		if !errors.Is(g.err, context.DeadlineExceeded) || time.Since(began) > time.Second {
			t.Errorf("a call with a second's time: %v after %v", g.err, time.Since(began))
		}
		mustUnlock(t, first)
		mustUnlock(t, receive(t, second).lease)
	})
}

// What changes while a callback runs is told when it returns: the latest of it.
func TestCallbacksAreToldTheLatest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 3).startAll()
		defer w.close()
		var ahead []int
		waits := OnWaiting(func(f status.Waiting) {
			ahead = append(ahead, f.Ahead)
			time.Sleep(time.Minute)
		})
		first := mustLock(t, w.node(2).Mutex("x"))
		second := lockLater(t.Context(), w.node(3).Mutex("x"))
		time.Sleep(time.Second)
		third := lockLater(t.Context(), w.node(1).Mutex("x", WithLongHold(), waits))
		time.Sleep(time.Second)
		mustUnlock(t, first)
		mustUnlock(t, receive(t, second).lease)
		lease := receive(t, third).lease
		time.Sleep(3 * time.Minute)
		mustUnlock(t, lease)
		synctest.Wait()
		if len(ahead) == 0 || len(ahead) > 2 {
			t.Errorf("OnWaiting was told %v ahead, want once or twice", ahead)
		}
	})
}

// After a start of the whole cluster a token needs an answer of every member. Until then the
// error says that the lock is held, and who does not answer.
func TestTokenSaysWhoIsMissing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 3)
		defer w.close()
		w.start("n01", nil)
		w.start("n02", nil)
		time.Sleep(2 * lanTTL)
		lease := mustLock(t, w.node(1).Mutex("x"))
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := lease.Token(ctx)
		const want = `dmutex: lock "x" is held, but has no fencing token yet: no answer from n03 (1 of 3 members); ` +
			`restarted members must first learn the highest token from the others; start the members that are down: `
		if !errors.Is(err, ErrNoQuorum) || !errors.Is(err, context.DeadlineExceeded) || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("token: %v, want %s", err, want)
		}
		mustUnlock(t, lease)
	})
}

// Who gave Token no limit reads in the log for whom it waits.
func TestLogOfALeaseWithoutToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 5)
		defer w.close()
		out := startLogged(w, "n01")
		for _, name := range []string{"n02", "n03", "n04"} {
			w.start(name, nil)
		}
		time.Sleep(time.Minute)
		out.wantLine(t, "with a member down", "member does not answer", "n05")
		lease := mustLock(t, w.node(1).Mutex("x"))
		token := make(chan error, 1)
		go func() {
			_, err := lease.Token(context.Background())
			token <- err
		}()
		time.Sleep(time.Minute)
		out.wantLine(t, "with a lease that waits for its token", "warning", "no fencing tokens: restarted members must first learn", "missing=\"[n05]\"", "addr=\"n05:1\"")
		w.start("n05", nil)
		if err := receive(t, token); err != nil {
			t.Errorf("token: %v", err)
		}
		time.Sleep(time.Minute)
		if got := strings.Join(out.take(), "\n"); !strings.Contains(got, "no lease waits for its fencing token any more") {
			t.Errorf("once all are up the log has\n%s", got)
		}
		mustUnlock(t, lease)
	})
}

// The lease is in the contexts that belong to it, the innermost of several.
func TestLeaseFrom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1).startAll()
		defer w.close()
		if l, ok := LeaseFrom(t.Context()); ok || l != nil {
			t.Errorf("without a lease: %v, %v", l, ok)
		}
		err := w.node(1).Do(t.Context(), "outer", func(ctx context.Context) error {
			inner, err := w.node(1).Mutex("inner").Lock(ctx)
			if err != nil {
				return err
			}
			if l, _ := LeaseFrom(ctx); l == nil || l.Name() != "outer" {
				t.Errorf("in Do: %v", l)
			}
			if l, _ := LeaseFrom(inner.Context()); l != inner {
				t.Errorf("from Context: %v, want %v", l, inner)
			}
			return inner.Unlock()
		})
		if err != nil {
			t.Error(err)
		}
	})
}

// A LongHold has the grants of a majority two round trips after it has the lock,
// also while everybody else waits: its deadline is then T(1-d) away and not only as
// far as votes last.
func TestLongHoldOutlastsVotesAlsoUnderContention(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 7).startAll()
		defer w.close()
		var wg sync.WaitGroup
		for i := range 14 {
			wg.Go(func() {
				lease := mustLock(t, w.node(i%7+1).Mutex("x", WithLongHold()))
				for range 20 {
					time.Sleep(50 * time.Millisecond)
					if left := lease.Remaining(); left < 2*time.Second {
						t.Errorf("caller %d: remaining %v, want at least 2 s of T(1-d) = 2.7 s", i, left)
					}
				}
				if err := lease.Unlock(); err != nil {
					t.Errorf("caller %d: %v", i, err)
				}
			})
		}
		wg.Wait()
	})
}

// A LongHold is told of its lock once a majority has granted it. A caller that gives
// up before leaves nothing behind.
func TestLongHoldIsToldWhenAMajorityHasGranted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 7).startAll()
		defer w.close()
		m := w.node(1).Mutex("x", WithLongHold())
		ctx, cancel := context.WithTimeout(t.Context(), 2*oneWay+oneWay/2) // has the tree quorum, not yet the majority
		defer cancel()
		if _, err := m.Lock(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("lock that ends between quorum and majority: %v, want the deadline's error", err)
		}
		time.Sleep(time.Second)
		w.nothingLeft()
		begin := time.Now()
		lease := mustLock(t, m)
		if took := time.Since(begin); took != 4*oneWay {
			t.Errorf("long hold told after %v, want two round trips of %v", took, 2*oneWay)
		}
		mustUnlock(t, lease)
	})
}
