package dmutex_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/lab/rig"
	"github.com/treequorum/dmutex/dmutex/lab/testutil"
)

func TestContextOfALeaseHasOnlyTheValuesOfItsCall(t *testing.T) {
	rig.Run(t, rig.Options{Steps: "found a a, wait"}, func(t *testing.T, cl *rig.Cluster) {
		type key struct{}
		ctx, cancel := context.WithTimeout(context.WithValue(t.Context(), key{}, "v"), time.Minute)
		held, err := dmutex.LockAll(ctx, cl.At("a").Mutex("q"), cl.At("a").Mutex("p"))
		if cancel(); err != nil {
			t.Fatal(err)
		}
		contexts := []context.Context{held.Context(), held[0].Context()}
		for i, ctx := range contexts {
			nested := rig.ErrorOf(cl.At("a").Mutex("q").Lock(ctx))
			if _, limited := ctx.Deadline(); limited || ctx.Err() != nil || ctx.Value(key{}) != "v" || !errors.Is(nested, dmutex.ErrInvalid) {
				t.Errorf("context %d is %v, want only the values and the first lease", i, ctx)
			}
		}
		token, _ := held[0].Token(t.Context())
		rig.WantError(t, held.Unlock(), nil)
		for _, ctx := range append(contexts, held[1].Context()) {
			rig.WantError(t, context.Cause(ctx), dmutex.ErrNotHeld)
		}
		if again, err := held[0].Token(ctx); again != token || err != nil {
			t.Errorf("after Unlock: got the token %d and %v, want %d", again, err, token)
		}
	})
}

func TestLockIsHeldUntilTheFunctionReturnsOrPanics(t *testing.T) {
	rig.Run(t, rig.Options{Steps: "found a a, wait"}, func(t *testing.T, cl *rig.Cluster) {
		a := cl.At("a")
		type work = func(context.Context, *dmutex.Lease) error
		for _, run := range []func(*dmutex.Mutex, context.Context, work) error{
			(*dmutex.Mutex).Do, (*dmutex.Mutex).TryDo, (*dmutex.Mutex).Lead,
			func(m *dmutex.Mutex, ctx context.Context, f work) error {
				return rig.ErrorOf(m.DoOnce(ctx, dmutex.Schedule{Period: "daily"}, f))
			},
			func(m *dmutex.Mutex, ctx context.Context, f work) error {
				return m.Update(ctx, func(v dmutex.Value) dmutex.Value { _ = f(ctx, nil); return v })
			},
		} {
			ctx, cancel := context.WithCancel(t.Context())
			func() {
				defer func() { _ = recover() }()
				t.Errorf("got %v, want the function's panic", run(a.Mutex("l", dmutex.WithLabel("my label")), ctx, func(ctx context.Context, _ *dmutex.Lease) error {
					cancel()
					if ctx.Err() == nil {
						t.Error("the function's context has not ended")
					}
					rig.WantError(t, a.Mutex("l", dmutex.WithMaxWait(rig.Quiet)).Do(t.Context(), rig.Succeed), dmutex.ErrBusy, "my label")
					panic("in the function")
				}))
			}()
			rig.WantError(t, a.Mutex("l").TryDo(t.Context(), rig.Succeed), nil)
		}
		ctx, cancel := context.WithCancel(t.Context())
		rig.WantError(t, a.Mutex("l").Update(ctx, func(v dmutex.Value) dmutex.Value { cancel(); return rig.Increment(v) }), context.Canceled)
		rig.WantValue(cl, "a", "l", "")
	})
}

func TestCloseOfAClientIgnoresTickets(t *testing.T) {
	rig.Run(t, rig.Options{Steps: "found abc abc, client x abc, wait"}, func(t *testing.T, cl *rig.Cluster) {
		x := cl.At("x") // A client saves nothing.
		lease := rig.MustLock(t, x.Mutex("l", rig.WithTicket("holder")))
		lock := func(opts ...dmutex.Option) func() error {
			return func() error { return x.Mutex("l", opts...).Do(t.Context(), rig.Succeed) }
		}
		closeNode := func() { go func() { rig.WantError(t, x.Close(t.Context()), nil) }() }
		rig.WantInterrupted(t, map[string]func() error{"plain": lock(), "ticket": lock(rig.WithTicket("t"))}, closeNode, dmutex.ErrClosed)
		testutil.Receive(t, lease.StepDownRequested())
		rig.MustUnlock(t, lease)
		testutil.Receive(t, x.Done())
	})
}
