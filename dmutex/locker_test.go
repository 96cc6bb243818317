package dmutex

import (
	"context"
	"errors"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex/lab/testutil"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
	"github.com/treequorum/dmutex/node"
)

// The tests in this file check the promises that many methods share, for each of those methods.

func succeed(context.Context, *Lease) error { return nil }

func anyHolders([]status.Holder) bool { return true }

// unlocked releases the result of a successful call.
func unlocked[L interface{ Unlock() error }](held L, err error) error {
	if err != nil {
		return err
	}
	return held.Unlock()
}

// callsOf returns the calls of a node that take the name of a lock and wait for the network.
func callsOf(ctx context.Context, n *Node, lock string) map[string]func() error {
	return map[string]func() error{
		"Lock":              func() error { return unlocked(n.Mutex(lock, WithLabel("l"), withTicket("t")).Lock(ctx)) },
		"TryLock":           func() error { return unlocked(n.Mutex(lock).TryLock(ctx)) },
		"Semaphore.Lock":    func() error { return unlocked(n.Mutex(lock, WithLimit(MaxLimit)).Lock(ctx)) },
		"Semaphore.TryLock": func() error { return unlocked(n.Mutex(lock, WithLimit(1)).TryLock(ctx)) },
		"LockAll":           func() error { return unlocked(LockAll(ctx, n.Mutex(lock))) },
		"TryLockAll":        func() error { return unlocked(TryLockAll(ctx, n.Mutex(lock))) },
		"proxy.Lock":        func() error { return unlocked(proxy.Of(n).Lock(ctx, proxy.Request{Lock: lock})) },
		"Do":                func() error { return n.Mutex(lock).Do(ctx, succeed) },
		"TryDo":             func() error { return n.Mutex(lock).TryDo(ctx, succeed) },
		"DoOnce":            func() error { return errorOf(n.Mutex(lock).DoOnce(ctx, Schedule{Period: "daily"}, succeed)) },
		"Update":            func() error { return n.Mutex(lock).Update(ctx, increment) },
		"ForgetJob":         func() error { return n.Mutex(lock).ForgetJob(ctx) },
		"PeekValue":         func() error { return errorOf(n.Mutex(lock).Peek(ctx)) },
		"Job":               func() error { return errorOf(n.Mutex(lock).Job(ctx)) },
		"AwaitHolders":      func() error { return errorOf(proxy.Of(n).AwaitHolders(ctx, lock, 0, anyHolders)) },
	}
}

// callsOn returns the calls of a lease that wait for the network.
func callsOn(ctx context.Context, l *Lease) map[string]func() error {
	return map[string]func() error{
		"Token":     func() error { return errorOf(l.Token(ctx)) },
		"Value":     func() error { return errorOf(l.Value(ctx)) },
		"Update":    func() error { return l.Update(ctx, increment) },
		"BeginJob":  func() error { return errorOf(newProxyLease(l).local.BeginJob(ctx, beginNow("daily"))) },
		"FinishJob": func() error { return newProxyLease(l).local.FinishJob(ctx, wire.FinishRequest{}) },
		"ForgetJob": func() error { return newProxyLease(l).local.ForgetJob(ctx) },
	}
}

// wantInterrupted checks that interrupt makes blocked calls, and later ones, fail at once.
func wantInterrupted(t *testing.T, calls map[string]func() error, interrupt func(), want error) {
	t.Helper()
	returned := make(chan struct{}, 2*len(calls))
	for _, then := range []func(){interrupt, func() {}} {
		for name, call := range calls {
			go func() {
				if err := call(); !errors.Is(err, want) || !hasOwnCode(err) {
					t.Errorf("%s returned %v, want an *Error that matches its code and %v", name, err, want)
				}
				returned <- struct{}{}
			}()
		}
		synctest.Wait()
		then()
		synctest.Wait()
	}
	if len(returned) != cap(returned) {
		t.Fatalf("%d calls still block, want %v at once", cap(returned)-len(returned), want)
	}
}

func TestEveryCallChecksItsNameAndLeavesNothing(t *testing.T) {
	runCluster(t, options{steps: "found abc abc, wait"}, func(t *testing.T, cl *cluster) {
		a := cl.at("a")
		for lock, want := range map[string]error{"l": nil, "": ErrInvalid} {
			for name, call := range callsOf(t.Context(), a, lock) {
				if err := call(); !errors.Is(err, want) {
					t.Errorf("%s of %q returned %v, want %v", name, lock, err, want)
				}
			}
		}
		wantError(t, a.Mutex("l", WithLabel("\n")).Do(t.Context(), succeed), ErrInvalid, "label")
		wantError(t, errorOf(a.Mutex("", WithLimit(0)).Lock(t.Context())), ErrInvalid)
		wantError(t, errorOf(proxy.Of(a).Claim(t.Context(), "l", "\n")), ErrInvalid, "ticket")
		cl.do("wait")
		cl.expectNoState()
		cl.stop("a")
		wantError(t, errorOf(proxy.Of(a).Claim(t.Context(), "l", "t")), ErrClosed)
	})
}

func TestEveryCallEndsWithItsContextOrItsNode(t *testing.T) {
	cause := errors.New("the caller gave up")
	for _, want := range []error{cause, ErrClosed} {
		runCluster(t, options{steps: "found abc abc, wait"}, func(t *testing.T, cl *cluster) {
			a, remote := cl.at("a"), mustLock(t, cl.at("b").Mutex("remote"))
			ctx, cancel := context.WithCancelCause(t.Context())
			defer cancel(nil)
			calls := callsOf(ctx, a, "l")
			calls["nested Do"] = func() error {
				return a.Mutex("l", WithMaxWait(day)).Do(context.WithValue(ctx, leaseKey{}, remote), succeed)
			}
			calls["Jobs"] = func() error { return errorOf(collect(a.Jobs(ctx, ""))) }
			calls["ForceUnlock"] = func() error {
				return errorOf(proxy.Of(a).ForceUnlock(ctx, "l", status.UnlockRequest{LeaseID: remote.ID(), By: "me"}))
			}
			interrupt := map[error]func(){cause: func() { cancel(cause) }, ErrClosed: func() { cl.stop("a") }}
			wantInterrupted(t, calls, interrupt[want], want)
			mustUnlock(t, remote)
			cl.do("wait")
			cl.expectNoState()
		})
	}
}

func TestEveryCallOfALeaseEndsWithItsContextOrItsLease(t *testing.T) {
	cause := errors.New("the caller gave up")
	for ending, want := range map[string]error{"cancel": cause, "unlock": ErrNotHeld, "give up": ErrLost, "crash": ErrLost, "replace": ErrLost} {
		runCluster(t, options{steps: "found abc abc, wait"}, func(t *testing.T, cl *cluster) {
			lease := mustLock(t, cl.at("a").Mutex("l"))
			ctx, cancel := context.WithCancelCause(t.Context())
			defer cancel(nil)
			interrupt := map[string]func(){
				"cancel":  func() { cancel(cause) },
				"unlock":  func() { mustUnlock(t, lease) },
				"give up": func() { _ = newProxyLease(lease).End(proxy.Ending{GaveUp: true}) },
				"crash":   func() { cl.hosts.Crash("a") },
				"replace": func() { cl.at("a").step(func(l *loop) { l.handle(&node.Event{Type: node.EventReplaced}) }) },
			}
			wantInterrupted(t, callsOn(ctx, lease), interrupt[ending], want)
			if held := lease.Remaining() > 0; held != (ending == "cancel") || held != (lease.Unlock() == nil) {
				t.Errorf("%s: held is %v, want that only the end of a context keeps the lease", ending, held)
			}
			wantError(t, lease.Unlock(), ErrNotHeld)
			cl.do("wait")
			cl.expectNoState()
		})
	}
}

// Each method is called first after the pause, so it must detect the loss of the lease by itself.
func TestEveryMethodOfALeaseNoticesAPause(t *testing.T) {
	methods := func(held Leases) map[string]func() error {
		l := held[0]
		all := callsOn(context.Background(), l)
		all["Unlock"], all["Leases.Unlock"] = l.Unlock, held.Unlock
		all["Context"] = func() error { return context.Cause(l.Context()) }
		all["Leases.Context"] = func() error { return context.Cause(held.Context()) }
		all["Remaining"] = func() error { return map[time.Duration]error{0: ErrLost}[l.Remaining()] }
		return all
	}
	for name := range methods(Leases{nil}) {
		runCluster(t, options{steps: "found abc abc, wait"}, func(t *testing.T, cl *cluster) {
			held := testutil.Receive(t, lockAllLater(t, cl.at("a").Mutex("l")))
			_, _ = held[0].Value(t.Context()) // From now on, Value needs no messages.
			synctest.Wait()
			cl.hosts.AdvanceClocks(cl.ttl)
			began := time.Now()
			if err := methods(held)[name](); !errors.Is(err, ErrLost) || time.Since(began) > 0 {
				t.Errorf("%s: got %v after %v, want ErrLost at once", name, err, time.Since(began))
			}
		})
	}
}

func TestContextOfALeaseHasOnlyTheValuesOfItsCall(t *testing.T) {
	runCluster(t, options{steps: "found a a, wait"}, func(t *testing.T, cl *cluster) {
		type key struct{}
		ctx, cancel := context.WithTimeout(context.WithValue(t.Context(), key{}, "v"), time.Minute)
		held, err := LockAll(ctx, cl.at("a").Mutex("q"), cl.at("a").Mutex("p"))
		if cancel(); err != nil {
			t.Fatal(err)
		}
		contexts := []context.Context{held.Context(), held[0].Context()}
		for i, ctx := range contexts {
			lease := ctx.Value(leaseKey{})
			if _, limited := ctx.Deadline(); limited || ctx.Err() != nil || ctx.Value(key{}) != "v" || lease != held[0] {
				t.Errorf("context %d is %v, want only the values and the first lease", i, ctx)
			}
		}
		token, _ := held[0].Token(t.Context())
		wantError(t, held.Unlock(), nil)
		for _, ctx := range append(contexts, held[1].Context()) {
			wantError(t, context.Cause(ctx), ErrNotHeld)
		}
		if again, err := held[0].Token(ctx); again != token || err != nil {
			t.Errorf("after Unlock: got the token %d and %v, want %d", again, err, token)
		}
	})
}

func TestLockIsHeldUntilTheFunctionReturnsOrPanics(t *testing.T) {
	runCluster(t, options{steps: "found a a, wait"}, func(t *testing.T, cl *cluster) {
		a := cl.at("a")
		type work = func(context.Context, *Lease) error
		for _, run := range []func(*Mutex, context.Context, work) error{
			(*Mutex).Do, (*Mutex).TryDo, (*Mutex).Lead,
			func(m *Mutex, ctx context.Context, f work) error {
				return errorOf(m.DoOnce(ctx, Schedule{Period: "daily"}, f))
			},
			func(m *Mutex, ctx context.Context, f work) error {
				return m.Update(ctx, func(v Value) Value { _ = f(ctx, nil); return v })
			},
		} {
			ctx, cancel := context.WithCancel(t.Context())
			func() {
				defer func() { _ = recover() }()
				t.Errorf("got %v, want the function's panic", run(a.Mutex("l", WithLabel("my label")), ctx, func(ctx context.Context, _ *Lease) error {
					cancel()
					if ctx.Err() == nil {
						t.Error("the function's context has not ended")
					}
					wantError(t, a.Mutex("l", WithMaxWait(quiet)).Do(t.Context(), succeed), ErrBusy, "my label")
					panic("in the function")
				}))
			}()
			wantError(t, a.Mutex("l").TryDo(t.Context(), succeed), nil)
		}
		ctx, cancel := context.WithCancel(t.Context())
		wantError(t, a.Mutex("l").Update(ctx, func(v Value) Value { cancel(); return increment(v) }), context.Canceled)
		cl.wantValue("a", "l", "")
	})
}

func TestEachLeaseEndsAtItsOwnLimit(t *testing.T) {
	runCluster(t, options{steps: "found a a, wait"}, func(t *testing.T, cl *cluster) {
		began, held := time.Now(), map[time.Duration]*Lease{}
		for _, limit := range []time.Duration{701 * oneWay, 11 * oneWay, math.MaxInt64, -1, 53 * oneWay} {
			held[limit] = mustLock(t, cl.at("a").Mutex(limit.String(), WithMaxHold(limit)))
		}
		for _, limit := range []time.Duration{11 * oneWay, 53 * oneWay, 701 * oneWay} {
			if got := lostAt(t, held[limit], status.ReasonOverdue).Sub(began); got != limit {
				t.Errorf("a lease ended after %v, want %v", got, limit)
			}
		}
		wantError(t, Leases{held[-1], held[math.MaxInt64]}.Unlock(), nil)
		cl.do("wait")
		cl.expectNoState()
	})
}

func TestCloseOfAClientIgnoresTickets(t *testing.T) {
	runCluster(t, options{steps: "found abc abc, client x abc, wait"}, func(t *testing.T, cl *cluster) {
		x := cl.at("x") // A client saves nothing.
		lease := mustLock(t, x.Mutex("l", withTicket("holder")))
		lock := func(opts ...Option) func() error {
			return func() error { return x.Mutex("l", opts...).Do(t.Context(), succeed) }
		}
		closeNode := func() { go func() { wantError(t, x.Close(t.Context()), nil) }() }
		wantInterrupted(t, map[string]func() error{"plain": lock(), "ticket": lock(withTicket("t"))}, closeNode, ErrClosed)
		testutil.Receive(t, lease.StepDownRequested())
		mustUnlock(t, lease)
		testutil.Receive(t, x.Done())
	})
}
