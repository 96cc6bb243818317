package local_test

import (
	"cmp"
	"context"
	"errors"
	"math"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/internal/local"
	"github.com/treequorum/dmutex/dmutex/lab/rig"
	"github.com/treequorum/dmutex/dmutex/lab/testutil"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
	"github.com/treequorum/dmutex/node"
)

func anyHolders([]status.Holder) bool { return true }

// unlocked releases the result of a successful call.
func unlocked[L interface{ Unlock() error }](held L, err error) error {
	if err != nil {
		return err
	}
	return held.Unlock()
}

// callsOf returns the calls of a node that take the name of a lock and wait for the network.
func callsOf(ctx context.Context, n *dmutex.Node, lock string) map[string]func() error {
	return map[string]func() error{
		"Lock":              func() error { return unlocked(n.Mutex(lock, dmutex.WithLabel("l"), rig.WithTicket("t")).Lock(ctx)) },
		"TryLock":           func() error { return unlocked(n.Mutex(lock).TryLock(ctx)) },
		"Semaphore.Lock":    func() error { return unlocked(n.Mutex(lock, dmutex.WithLimit(dmutex.MaxLimit)).Lock(ctx)) },
		"Semaphore.TryLock": func() error { return unlocked(n.Mutex(lock, dmutex.WithLimit(1)).TryLock(ctx)) },
		"LockAll":           func() error { return unlocked(dmutex.LockAll(ctx, n.Mutex(lock))) },
		"TryLockAll":        func() error { return unlocked(dmutex.TryLockAll(ctx, n.Mutex(lock))) },
		"proxy.Lock":        func() error { return unlocked(proxy.Of(n).Lock(ctx, proxy.Request{Lock: lock})) },
		"Do":                func() error { return n.Mutex(lock).Do(ctx, rig.Succeed) },
		"TryDo":             func() error { return n.Mutex(lock).TryDo(ctx, rig.Succeed) },
		"DoOnce": func() error {
			return rig.ErrorOf(n.Mutex(lock).DoOnce(ctx, dmutex.Schedule{Period: "daily"}, rig.Succeed))
		},
		"Update":       func() error { return n.Mutex(lock).Update(ctx, rig.Increment) },
		"ForgetJob":    func() error { return n.Mutex(lock).ForgetJob(ctx) },
		"PeekValue":    func() error { return rig.ErrorOf(n.Mutex(lock).Peek(ctx)) },
		"Job":          func() error { return rig.ErrorOf(n.Mutex(lock).Job(ctx)) },
		"AwaitHolders": func() error { return rig.ErrorOf(proxy.Of(n).AwaitHolders(ctx, lock, 0, anyHolders)) },
	}
}

// callsOn returns the calls of a lease that wait for the network.
func callsOn(ctx context.Context, l *dmutex.Lease, inner proxy.Lease) map[string]func() error {
	return map[string]func() error{
		"Token":     func() error { return rig.ErrorOf(l.Token(ctx)) },
		"Value":     func() error { return rig.ErrorOf(l.Value(ctx)) },
		"Update":    func() error { return l.Update(ctx, rig.Increment) },
		"BeginJob":  func() error { return rig.ErrorOf(inner.BeginJob(ctx, rig.BeginNow("daily"))) },
		"FinishJob": func() error { return inner.FinishJob(ctx, wire.FinishRequest{}) },
		"ForgetJob": func() error { return inner.ForgetJob(ctx) },
	}
}

func TestEveryCallChecksItsNameAndLeavesNothing(t *testing.T) {
	rig.Run(t, rig.Options{Steps: "found abc abc, wait"}, func(t *testing.T, cl *rig.Cluster) {
		a := cl.At("a")
		for lock, want := range map[string]error{"l": nil, "": dmutex.ErrInvalid} {
			for name, call := range callsOf(t.Context(), a, lock) {
				if err := call(); !errors.Is(err, want) {
					t.Errorf("%s of %q returned %v, want %v", name, lock, err, want)
				}
			}
		}
		rig.WantError(t, a.Mutex("l", dmutex.WithLabel("\n")).Do(t.Context(), rig.Succeed), dmutex.ErrInvalid, "label")
		rig.WantError(t, rig.ErrorOf(a.Mutex("", dmutex.WithLimit(0)).Lock(t.Context())), dmutex.ErrInvalid)
		rig.WantError(t, rig.ErrorOf(proxy.Of(a).Claim(t.Context(), "l", "\n")), dmutex.ErrInvalid, "ticket")
		cl.Do("wait")
		expectNoState(cl)
		cl.Stop("a")
		rig.WantError(t, rig.ErrorOf(proxy.Of(a).Claim(t.Context(), "l", "t")), dmutex.ErrClosed)
	})
}

func TestEveryCallEndsWithItsContextOrItsNode(t *testing.T) {
	cause := errors.New("the caller gave up")
	for _, want := range []error{cause, dmutex.ErrClosed} {
		rig.Run(t, rig.Options{Steps: "found abc abc, wait"}, func(t *testing.T, cl *rig.Cluster) {
			a, remote := cl.At("a"), rig.MustLock(t, cl.At("b").Mutex("remote"))
			ctx, cancel := context.WithCancelCause(t.Context())
			defer cancel(nil)
			calls := callsOf(ctx, a, "l")
			calls["nested Do"] = func() error {
				return a.Mutex("l", dmutex.WithMaxWait(rig.Day)).Do(withValuesOf(ctx, remote.Context()), rig.Succeed)
			}
			calls["Jobs"] = func() error { return rig.ErrorOf(rig.Collect(a.Jobs(ctx, ""))) }
			calls["ForceUnlock"] = func() error {
				return rig.ErrorOf(proxy.Of(a).ForceUnlock(ctx, "l", status.UnlockRequest{LeaseID: remote.ID(), By: "me"}))
			}
			interrupt := map[error]func(){cause: func() { cancel(cause) }, dmutex.ErrClosed: func() { cl.Stop("a") }}
			rig.WantInterrupted(t, calls, interrupt[want], want)
			rig.MustUnlock(t, remote)
			cl.Do("wait")
			expectNoState(cl)
		})
	}
}

func TestEveryCallOfALeaseEndsWithItsContextOrItsLease(t *testing.T) {
	cause := errors.New("the caller gave up")
	for ending, want := range map[string]error{"cancel": cause, "unlock": dmutex.ErrNotHeld, "give up": dmutex.ErrLost, "crash": dmutex.ErrLost, "replace": dmutex.ErrLost} {
		rig.Run(t, rig.Options{Steps: "found abc abc, wait"}, func(t *testing.T, cl *rig.Cluster) {
			lease := rig.MustLock(t, cl.At("a").Mutex("l"))
			ctx, cancel := context.WithCancelCause(t.Context())
			defer cancel(nil)
			interrupt := map[string]func(){
				"cancel":  func() { cancel(cause) },
				"unlock":  func() { rig.MustUnlock(t, lease) },
				"give up": func() { _ = inLease(cl, lease).End(proxy.Ending{GaveUp: true}) },
				"crash":   func() { cl.Hosts.Crash("a") },
				"replace": func() {
					inNode(cl.At("a")).Step(func(l *local.Loop) { l.Handle(&node.Event{Type: node.EventReplaced}) })
				},
			}
			rig.WantInterrupted(t, callsOn(ctx, lease, inLease(cl, lease)), interrupt[ending], want)
			if held := lease.Remaining() > 0; held != (ending == "cancel") || held != (lease.Unlock() == nil) {
				t.Errorf("%s: held is %v, want that only the end of a context keeps the lease", ending, held)
			}
			rig.WantError(t, lease.Unlock(), dmutex.ErrNotHeld)
			cl.Do("wait")
			expectNoState(cl)
		})
	}
}

// Each method is called first after the pause, so it must detect the loss of the lease by itself.
func TestEveryMethodOfALeaseNoticesAPause(t *testing.T) {
	methods := func(held dmutex.Leases, inner proxy.Lease) map[string]func() error {
		l := held[0]
		all := callsOn(context.Background(), l, inner)
		all["Unlock"], all["Leases.Unlock"] = l.Unlock, held.Unlock
		all["Context"] = func() error { return context.Cause(l.Context()) }
		all["Leases.Context"] = func() error { return context.Cause(held.Context()) }
		all["Remaining"] = func() error { return map[time.Duration]error{0: dmutex.ErrLost}[l.Remaining()] }
		return all
	}
	for name := range methods(dmutex.Leases{nil}, nil) {
		rig.Run(t, rig.Options{Steps: "found abc abc, wait"}, func(t *testing.T, cl *rig.Cluster) {
			held := testutil.Receive(t, rig.LockAllLater(t, cl.At("a").Mutex("l")))
			_, _ = held[0].Value(t.Context()) // From now on, Value needs no messages.
			synctest.Wait()
			inner := inLease(cl, held[0])
			cl.Hosts.AdvanceClocks(cl.TTL)
			began := time.Now()
			if err := methods(held, inner)[name](); !errors.Is(err, dmutex.ErrLost) || time.Since(began) > 0 {
				t.Errorf("%s: got %v after %v, want ErrLost at once", name, err, time.Since(began))
			}
		})
	}
}

func TestEachLeaseEndsAtItsOwnLimit(t *testing.T) {
	rig.Run(t, rig.Options{Steps: "found a a, wait"}, func(t *testing.T, cl *rig.Cluster) {
		began, held := time.Now(), map[time.Duration]*dmutex.Lease{}
		for _, limit := range []time.Duration{701 * rig.OneWay, 11 * rig.OneWay, math.MaxInt64, -1, 53 * rig.OneWay} {
			held[limit] = rig.MustLock(t, cl.At("a").Mutex(limit.String(), dmutex.WithMaxHold(limit)))
		}
		for _, limit := range []time.Duration{11 * rig.OneWay, 53 * rig.OneWay, 701 * rig.OneWay} {
			if got := rig.LostAt(t, held[limit], status.ReasonOverdue).Sub(began); got != limit {
				t.Errorf("a lease ended after %v, want %v", got, limit)
			}
		}
		rig.WantError(t, dmutex.Leases{held[-1], held[math.MaxInt64]}.Unlock(), nil)
		cl.Do("wait")
		expectNoState(cl)
	})
}

// valuesOf is a context with the values of another one.
type valuesOf struct {
	context.Context

	value func(key any) any
}

func (c valuesOf) Value(key any) any { return cmp.Or(c.Context.Value(key), c.value(key)) }

func withValuesOf(ctx, other context.Context) context.Context { return valuesOf{ctx, other.Value} }

// In docker/libkv#186, one of the ways in which a lock could end did not wake the waiters.
// https://github.com/docker/libkv/issues/186
func TestWaiterWakesHoweverALeaseEnds(t *testing.T) {
	session := rig.TestTTL*11/10 + 2*time.Second
	for _, c := range []struct {
		how   string
		limit time.Duration
		end   func(cl *rig.Cluster, a *dmutex.Node, l *dmutex.Lease)
	}{
		{"unlock", 2 * rig.OneWay, func(_ *rig.Cluster, _ *dmutex.Node, l *dmutex.Lease) { _ = l.Unlock() }},
		{"unlock, Release lost", rig.TestTTL/4 + 4*rig.OneWay, func(cl *rig.Cluster, a *dmutex.Node, l *dmutex.Lease) {
			cl.Tap.Set(func(m *node.Message) bool { return m.Type == node.MsgRelease }, nil)
			_ = l.Unlock()
			time.Sleep(rig.OneWay)
			cl.Tap.Set(nil, nil)
		}},
		{"close", 2 * rig.OneWay, func(_ *rig.Cluster, a *dmutex.Node, l *dmutex.Lease) {
			unlockOnStepDown(l)
			_ = a.Close(context.Background())
		}},
		{"close, holder does not unlock", session, func(_ *rig.Cluster, a *dmutex.Node, _ *dmutex.Lease) { rig.CloseWithin(a, 0) }},
		{"crash", session, func(cl *rig.Cluster, _ *dmutex.Node, _ *dmutex.Lease) { cl.Hosts.Crash("a") }},
		{"crash and restart", session, func(cl *rig.Cluster, _ *dmutex.Node, _ *dmutex.Lease) { cl.Restart("a") }},
		{"partitioned", session, func(cl *rig.Cluster, _ *dmutex.Node, _ *dmutex.Lease) { cl.Net.SetOffline("a", true) }},
		{"paused", session, func(_ *rig.Cluster, a *dmutex.Node, _ *dmutex.Lease) { pause(a, 4*rig.TestTTL) }},
	} {
		t.Run(c.how, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cl := rig.New(t, rig.Options{Members: 3}).StartAll()
				defer cl.Close()
				a, b := cl.Client("a"), cl.Client("b")
				held := rig.MustLock(t, a.Mutex("x"))
				next := rig.LockLater(t.Context(), b.Mutex("x"))
				time.Sleep(time.Second)
				rig.ExpectWaiting(t, next, "a holds")
				ended := time.Now()
				c.end(cl, a, held)
				g := testutil.Receive(t, next)
				t.Logf("b woke after %v", g.At.Sub(ended))
				if took := g.At.Sub(ended); g.Err != nil || took > c.limit {
					t.Errorf("b: %v after %v, want the lock within %v", g.Err, took, c.limit)
				}
				if g.Lease != nil {
					rig.MustUnlock(t, g.Lease)
				}
			})
		})
	}
}

// In redisson/redisson#7272, a renewal overtook an unlock and then renewed the lock forever.
// https://github.com/redisson/redisson/issues/7272
func TestNothingIsRenewedAfterUnlock(t *testing.T) {
	cycles := scaled(5000)
	synctest.Test(t, func(t *testing.T) {
		cl := rig.New(t, rig.Options{Members: 3}).StartAll()
		defer cl.Close()
		a, b := cl.Client("a"), cl.Client("b")
		rnd := rand.New(rand.NewPCG(14, 0))
		var held atomic.Bool
		late := 0
		sending := func(m *node.Message) bool {
			if m.From == "a" && !held.Load() && (m.Type == node.MsgRequest || m.Type == node.MsgCommit) {
				late++
			}
			return false
		}
		cl.Tap.Set(sending, nil)
		var slowest time.Duration
		for range cycles {
			held.Store(true)
			lease := rig.MustLock(t, a.Mutex("x"))
			time.Sleep(time.Duration(rnd.Int64N(int64(2 * rig.OneWay))))
			rig.MustUnlock(t, lease)
			held.Store(false)
			begin := time.Now()
			rig.MustUnlock(t, rig.MustLock(t, b.Mutex("x")))
			slowest = max(slowest, time.Since(begin))
		}
		time.Sleep(3 * rig.TestTTL)
		cl.Tap.Set(nil, nil)
		t.Logf("%d times: the lock was free %v after an Unlock at the latest; %d late messages", cycles, slowest, late)
		if slowest > 10*rig.OneWay {
			t.Errorf("a lock was acquired only %v after an Unlock, want at most ten one-way delays", slowest)
		}
		if late != 0 {
			t.Errorf("%d Requests or Commits after an Unlock, want none", late)
		}
		expectNoState(cl)
	})
}

func TestSemaphoreAdmitsItsLimit(t *testing.T) {
	rig.Run(t, rig.Options{Steps: rig.ThreeAndTwo}, func(t *testing.T, cl *rig.Cluster) {
		var mu sync.Mutex
		var wg sync.WaitGroup
		holding, most, tokens := map[int]bool{}, 0, map[int]uint64{}
		for _, name := range rig.Letters("aabbccxxyy") {
			wg.Go(func() {
				l := rig.MustLockWithin(t, cl.At(name).Mutex("db", dmutex.WithLimit(3)), time.Minute)
				token, err := l.Token(t.Context())
				mu.Lock()
				if l.Name() != "db" || l.Slot() < 1 || l.Slot() > 3 || holding[l.Slot()] || token <= tokens[l.Slot()] {
					t.Errorf("got slot %d of %q with token %d, %v; held: %v, tokens: %v", l.Slot(), l.Name(), token, err, holding, tokens)
				}
				holding[l.Slot()], tokens[l.Slot()] = true, token
				most = max(most, len(holding))
				mu.Unlock()
				time.Sleep(time.Second)
				mu.Lock()
				delete(holding, l.Slot())
				mu.Unlock()
				_ = l.Unlock()
			})
		}
		if wg.Wait(); most != 3 {
			t.Errorf("at most %d workers ran at a time, want 3", most)
		}
		time.Sleep(rig.TestTTL)
		expectNoState(cl)
	})
}
