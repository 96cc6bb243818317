package dmutex

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex/lab/testutil"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
)

// threeAndTwo starts the members a, b and c, and the clients x and y.
const threeAndTwo = "found abc abc, client xy abc, wait"

// quiet is long enough for all messages about a lock to arrive.
const quiet = 20 * oneWay

// wantError checks that an error matches a sentinel and contains all texts.
func wantError(t *testing.T, err, sentinel error, texts ...string) {
	t.Helper()
	ok := errors.Is(err, sentinel)
	if ok && !isOwnError(err, sentinel) && !hasOwnCode(err) {
		t.Errorf("%v is no *Error, or does not match its own code", err)
	}
	for _, text := range texts {
		ok = ok && strings.Contains(err.Error(), text)
	}
	if !ok {
		t.Errorf("got %v, want %v with %q", err, sentinel, texts)
	}
}

// hasOwnCode reports whether err has an Error, and matches the code of that Error.
func hasOwnCode(err error) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && errors.Is(err, e.Code) && status.CodeOf(err) == e.Code
}

// isOwnError reports whether err comes from the test's own function or from the configuration.
func isOwnError(err, sentinel error) bool {
	_, isCode := sentinel.(status.Code) //nolint:errorlint // Only a bare code is a sentinel of the API.
	fromAPI := isCode || errors.Is(sentinel, context.Canceled) || errors.Is(sentinel, context.DeadlineExceeded)
	return !fromAPI || errors.As(err, new(*FieldError))
}

func errorOf[T any](_ T, err error) error { return err }

// acquiredLater waits for the lease of a call of lockLater.
func acquiredLater(t *testing.T, c <-chan lockResult) *Lease {
	t.Helper()
	r := testutil.Receive(t, c)
	if r.err != nil {
		t.Fatal(r.err)
	}
	return r.lease
}

// queue calls Lock in a new goroutine, and lets the call reach the members.
func queue(t *testing.T, m *Mutex) <-chan lockResult {
	c := lockLater(t.Context(), m)
	time.Sleep(quiet)
	return c
}

func TestReadersAndWritersTakeTurns(t *testing.T) {
	runCluster(t, options{steps: threeAndTwo}, func(t *testing.T, cl *cluster) {
		var readers Leases
		for _, name := range letters("aax") {
			readers = append(readers, mustLock(t, cl.at(name).Mutex("l", WithShared())))
		}
		time.Sleep(quiet)
		wantError(t, errorOf(cl.at("y").Mutex("l").TryLock(t.Context())), ErrBusy, `lock "l" is busy`)
		writer := queue(t, cl.at("b").Mutex("l"))
		late := queue(t, cl.at("a").Mutex("l", WithShared()))
		wantError(t, errorOf(cl.at("y").Mutex("l", WithShared()).TryLock(t.Context())), ErrBusy, "a writer is next in line")
		for _, reader := range readers {
			expectWaiting(t, writer, "a reader holds the lock")
			mustUnlock(t, reader)
			time.Sleep(quiet)
		}
		written := acquiredLater(t, writer)
		expectWaiting(t, late, "the writer came first")
		mustUnlock(t, written)
		if l := acquiredLater(t, late); l.Name() != "l" || l.Slot() != 0 {
			t.Errorf("the reader holds %q in slot %d, want l without a slot", l.Name(), l.Slot())
		}
	})
}

func TestWriterLearnsThatItWaitsForAReader(t *testing.T) {
	runCluster(t, options{steps: threeAndTwo}, func(t *testing.T, cl *cluster) {
		mustLock(t, cl.at("x").Mutex("l", WithShared(), WithLabel("report")))
		_, err := cl.at("y").Mutex("l", WithMaxWait(testTTL)).Lock(t.Context())
		wantError(t, err, ErrBusy, "a reader on x has held it", "report")
	})
}

func TestOnlyAnExclusiveLeaseHasAValue(t *testing.T) {
	runCluster(t, options{steps: threeAndTwo}, func(t *testing.T, cl *cluster) {
		ctx, a := t.Context(), cl.at("a")
		keep := func(old Value) Value { t.Error("the update ran"); return old }
		reader := mustLock(t, a.Mutex("r", WithShared()))
		for _, l := range []*Lease{reader, mustLock(t, a.Mutex("one", WithLimit(1))), mustLock(t, a.Mutex("many", WithLimit(MaxLimit)))} {
			wantError(t, errorOf(l.Value(ctx)), ErrInvalid, "Mutex.Peek", l.Name())
			wantError(t, l.Update(ctx, keep), ErrInvalid, "Mutex.Peek")
			wantError(t, errorOf(newProxyLease(l).BeginJob(ctx, beginNow("hourly"))), ErrInvalid, "job")
			wantError(t, newProxyLease(l).FinishJob(ctx, wire.FinishRequest{}), ErrInvalid, "job")
		}
		wantError(t, errorOf(reader.Token(ctx)), ErrInvalid, "no fencing token")
		mustUnlock(t, reader)

		// These calls must fail without waiting for the lock.
		mustLock(t, cl.at("b").Mutex("r"))
		opts := []Option{WithShared(), WithMaxWait(time.Second)}
		wantError(t, a.Mutex("r", opts...).Update(ctx, keep), ErrInvalid, "Mutex.Peek")
		wantError(t, errorOf(a.Mutex("r", opts...).DoOnce(ctx, Schedule{Period: "hourly"}, nil)), ErrInvalid, "job")
	})
}

func TestInvalidKindsAreRefused(t *testing.T) {
	runCluster(t, options{steps: "found a a, wait"}, func(t *testing.T, cl *cluster) {
		ctx, a := t.Context(), cl.at("a")
		for _, limit := range []int{-1, 0, MaxLimit + 1} {
			wantError(t, errorOf(a.Mutex("l", WithLimit(limit)).Lock(ctx)), ErrInvalid, "use 1 to 256")
		}
		wantError(t, errorOf(a.Mutex("l", WithLimit(2), WithShared()).TryLock(ctx)), ErrInvalid, "both shared and a semaphore")
		wantError(t, errorOf(a.Mutex("", WithLimit(2)).Lock(ctx)), ErrInvalid)
		wantError(t, errorOf(a.Mutex("l\x1fs1").Lock(ctx)), ErrInvalid)
		wantError(t, errorOf(proxy.Of(a).Lock(ctx, proxy.Request{Lock: "l", Limit: -1})), ErrInvalid)
		wantError(t, errorOf(proxy.Of(a).Lock(ctx, proxy.Request{Lock: "l", Limit: 2, Shared: true})), ErrInvalid)
	})
}

func TestDeadlockIsReportedOnlyIfItIsCertain(t *testing.T) {
	runCluster(t, options{steps: threeAndTwo}, func(t *testing.T, cl *cluster) {
		a := cl.at("a")
		mutex, reader := a.Mutex("l"), a.Mutex("l", WithShared())
		one, two := a.Mutex("l", WithLimit(1)), a.Mutex("l", WithLimit(2))
		for name, c := range map[string]struct {
			outer   []*Mutex
			inner   *Mutex
			certain bool
		}{
			"a reader in a writer":      {[]*Mutex{mutex}, reader, true},
			"a writer in a reader":      {[]*Mutex{reader}, mutex, true},
			"a reader in a reader":      {[]*Mutex{reader}, reader, false},
			"the second of two slots":   {[]*Mutex{two}, two, false},
			"the third of two slots":    {[]*Mutex{two, two}, two, true},
			"the second of one slot":    {[]*Mutex{one}, one, true},
			"a slot in a mutex":         {[]*Mutex{mutex}, two, true},
			"a mutex in a slot":         {[]*Mutex{two}, mutex, true},
			"a reader in the only slot": {[]*Mutex{one}, reader, false},
			"the only slot in a reader": {[]*Mutex{reader}, one, false},
		} {
			ctx, held := t.Context(), Leases{}
			for _, m := range c.outer {
				l := acquiredLater(t, lockLater(ctx, m))
				ctx, held = l.Context(), append(held, l)
			}
			ctx, cancel := context.WithTimeout(ctx, testTTL)
			l, err := c.inner.Lock(ctx)
			if cancel(); errors.Is(err, ErrInvalid) != c.certain || !c.certain && (err != nil || l.Unlock() != nil) {
				t.Errorf("%s: got %v, want ErrInvalid: %v", name, err, c.certain)
			}
			if err := held.Unlock(); err != nil {
				t.Fatal(err)
			}
		}
	})
}
