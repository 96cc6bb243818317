package dmutex_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sirupsen/logrus"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/lab/rig"
	"github.com/treequorum/dmutex/dmutex/lab/testutil"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
)

// wantLock checks the holders and the waiters of a lock in both kinds of inspection, on a member
// and on a client.
func wantLock(cl *rig.Cluster, name, holders, waiters string) {
	cl.T.Helper()
	for _, from := range rig.Letters("cy") {
		cluster, err := proxy.Of(cl.At(from)).Inspect(cl.T.Context(), name, "")
		if err != nil || len(cluster.Locks) != 1 || cluster.Locks[0].Name != name {
			cl.T.Fatalf("%s: got %+v, %v, want only the lock %q", from, cluster.Locks, err, name)
		}
		for _, lock := range []status.Lock{cluster.Locks[0], *cluster.Lock} {
			var waiting []string
			for _, w := range lock.Waiters {
				waiting = append(waiting, rig.Describe(w.Caller))
			}
			if got := rig.DescribeHolders(lock.Holders); got != holders || strings.Join(waiting, " ") != waiters || lock.Waiting != len(waiting) {
				cl.T.Errorf("%s sees the holders %q and the %d waiters %q, want %q and %q", from, got, lock.Waiting, waiting, holders, waiters)
			}
		}
	}
}

func TestInspectionShowsReadersUnderTheirLock(t *testing.T) {
	rig.Run(t, rig.Options{Steps: rig.ThreeAndTwo}, func(t *testing.T, cl *rig.Cluster) {
		var readers dmutex.Leases
		for _, name := range rig.Letters("aax") {
			readers = append(readers, rig.MustLock(t, cl.At(name).Mutex("l", dmutex.WithShared())))
		}
		rig.Queue(t, cl.At("b").Mutex("l"))
		rig.Queue(t, cl.At("a").Mutex("l", dmutex.WithShared()))
		rig.Queue(t, cl.At("x").Mutex("l", dmutex.WithShared()))
		wantLock(cl, "l", "a(shared) a(shared) x(shared)", "b a(shared) x(shared)")
		if h := rig.InspectLock(t, cl.At("y"), "l").Holders[1]; h.LeaseID != readers[1].ID() || !h.Confirmed || h.Token != 0 {
			t.Errorf("got %+v, want the confirmed lease %s", h, readers[1].ID())
		}
	})
}

func TestInspectionShowsEachCallerOfASemaphoreOnce(t *testing.T) {
	for _, waiters := range []string{"b", "x", "abbx", "xab"} {
		rig.Run(t, rig.Options{Steps: rig.ThreeAndTwo}, func(t *testing.T, cl *rig.Cluster) {
			var holders, waiting []string
			for _, l := range rig.Fill(cl, "db", "aax") {
				holders = append(holders, fmt.Sprintf("%s(%d/3)", rig.NodeOf(l), l.Slot()))
			}
			for _, name := range rig.Letters(waiters) {
				rig.Queue(t, cl.At(name).Mutex("db", dmutex.WithLimit(3)))
				waiting = append(waiting, name+"(0/3)")
			}
			wantLock(cl, "db", strings.Join(holders, " "), strings.Join(waiting, " "))
		})
	}
}

func TestInspectionShowsTheWaitersOfASemaphoreOfOne(t *testing.T) {
	rig.Run(t, rig.Options{Steps: rig.ThreeAndTwo}, func(t *testing.T, cl *rig.Cluster) {
		rig.Fill(cl, "db", "a")
		rig.Queue(t, cl.At("b").Mutex("db", dmutex.WithLimit(1)))
		rig.Queue(t, cl.At("x").Mutex("db", dmutex.WithLimit(1)))
		wantLock(cl, "db", "a(1/1)", "b(0/1) x(0/1)")
	})
}

func TestForceUnlockEndsOneOfSeveralHolders(t *testing.T) {
	rig.Run(t, rig.Options{Steps: rig.ThreeAndTwo}, func(t *testing.T, cl *rig.Cluster) {
		var readers dmutex.Leases
		for _, name := range rig.Letters("axx") {
			readers = append(readers, rig.MustLock(t, cl.At(name).Mutex("l", dmutex.WithShared())))
		}
		for _, held := range []dmutex.Leases{readers, rig.Fill(cl, "db", "axx")} {
			name := held[0].Name()
			rig.WantError(t, rig.ErrorOf(proxy.Of(cl.At("b")).ForceUnlock(t.Context(), name, status.UnlockRequest{LeaseID: "", By: "operator"})), dmutex.ErrInvalid, "has 3 holders", "give the ID")
			for left := len(held); left > 0; left-- {
				id := ""
				if left > 1 {
					id = rig.InspectLock(t, cl.At("y"), name).Holders[left-1].LeaseID
				}
				forced, err := proxy.Of(cl.At("b")).ForceUnlock(t.Context(), name, status.UnlockRequest{LeaseID: id, By: "operator"})
				time.Sleep(rig.Quiet)
				held = slices.DeleteFunc(held, func(l *dmutex.Lease) bool { return l.Context().Err() != nil && rig.RequestID(l) == forced.RequestID })
				if err != nil || forced.Lock != name || len(held) != left-1 {
					t.Fatalf("%s: got %+v, %v, and %d of %d leases remain", name, forced, err, len(held), left)
				}
			}
		}
	})
}

func TestEveryKindSurvivesAChangeOfTheMembers(t *testing.T) {
	rig.Run(t, rig.Options{Steps: rig.ThreeAndTwo}, func(t *testing.T, cl *rig.Cluster) {
		x, y := cl.At("x"), cl.At("y")
		slots := rig.Fill(cl, "db", "xy")
		several := testutil.Receive(t, rig.LockAllLater(t, x.Mutex("leader"), x.Mutex("l", dmutex.WithShared())))
		reader := rig.MustLock(t, y.Mutex("l", dmutex.WithShared()))
		writer, worker, f := rig.Queue(t, y.Mutex("l")), rig.Queue(t, y.Mutex("db", dmutex.WithLimit(2))), rig.Follow(t.Context(), y, "leader")
		f.Want(t, "x")
		cl.Do("run def def, set abc def, wait, wait, wait, stop abc, wait")
		cl.WantVoters("xy", "def")
		f.Want(t, "no new element")
		rig.ExpectWaiting(t, writer, "two readers hold the lock")
		rig.ExpectWaiting(t, worker, "both slots are held")
		if err := slices.Concat(slots, several, dmutex.Leases{reader}).Unlock(); err != nil {
			t.Error(err)
		}
		f.Want(t, "")
		rig.MustUnlock(t, rig.AcquiredLater(t, writer))
		rig.MustUnlock(t, rig.AcquiredLater(t, worker))
	})
}

// transcript collects everything that a user can see, as text.
type transcript struct {
	mu   sync.Mutex
	text strings.Builder
}

func (tr *transcript) add(values ...any) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	for _, v := range values {
		encoded, _ := json.Marshal(v)
		fmt.Fprintf(&tr.text, "%+v %s\n", v, encoded)
	}
}

// useEveryKind acquires, waits for, inspects, watches, forces and loses every kind of lock.
func useEveryKind(t *testing.T, cl *rig.Cluster, name string, tr *transcript) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	opts := []dmutex.Option{dmutex.WithMaxWait(rig.TestTTL), dmutex.WithProgress(func(w status.Waiting) { tr.add(w, w.Blocker()) })}
	go func() {
		for holders, err := range cl.At("y").Mutex(name).Watch(ctx) {
			tr.add(holders, err)
		}
	}()
	held := append(rig.Fill(cl, name, "axx"), nil)
	rig.MustUnlock(t, held[0])
	held[0], held[3] = rig.MustLock(t, cl.At("x").Mutex(name, dmutex.WithShared())), rig.MustLock(t, cl.At("a").Mutex(name, dmutex.WithShared()))
	contend := func(on string) {
		var wg sync.WaitGroup
		mutex := func(kind ...dmutex.Option) *dmutex.Mutex { return cl.At(on).Mutex(name, append(kind, opts...)...) }
		for _, m := range []*dmutex.Mutex{mutex(), mutex(dmutex.WithLimit(3)), mutex(dmutex.WithLimit(2))} {
			wg.Go(func() { tr.add(rig.ErrorOf(m.TryLock(ctx)), rig.ErrorOf(m.Lock(ctx))) })
		}
		time.Sleep(rig.Quiet)
		wg.Go(func() { tr.add(rig.ErrorOf(mutex(dmutex.WithShared()).Lock(ctx))) })
		time.Sleep(rig.Quiet)
		cluster, err := proxy.Of(cl.At(on)).Inspect(ctx, name, "")
		tr.add(cluster, err)
		wg.Wait()
	}
	contend("b")
	for _, l := range held[:2] {
		forced, err := proxy.Of(cl.At("b")).ForceUnlock(ctx, name, status.UnlockRequest{LeaseID: l.ID(), By: "operator"})
		if tr.add(forced); err != nil {
			t.Error(err)
		}
	}
	cl.Do("cut abc")
	contend("y")
	cl.Do("wait")
	for _, l := range held {
		tr.add(l.Name(), rig.ErrorOf(l.Token(ctx)), rig.ErrorOf(l.Value(ctx)), context.Cause(l.Context()), l.Unlock())
	}
}

// The name has the maximum length, so that the test also fails if an internal name is too long for
// the wire.
func TestInternalNamesNeverReachAUser(t *testing.T) {
	name := strings.Repeat("n", dmutex.MaxNameBytes)
	rig.Run(t, rig.Options{}, func(t *testing.T, cl *rig.Cluster) {
		tr := new(transcript)
		for _, n := range rig.Letters("abcxy") {
			cl.Start(n, func(c *dmutex.Config) {
				cl.Settings(map[bool]string{true: "found", false: "client"}[n < "x"], n, "abc")(c)
				c.Logger.(*logrus.Logger).SetLevel(logrus.TraceLevel)
				c.OnEvent = func(e status.Event) { tr.add(e) }
			})
		}
		rig.MustInit(t, cl.At("a"))
		cl.Do("wait")
		useEveryKind(t, cl, name, tr)
		tr.add(cl.Log.String())
		cl.Close()
		text := tr.text.String()
		for line := range strings.Lines(text) {
			if strings.Contains(line, "\x1f") || strings.Contains(line, `\x1f`) || strings.Contains(line, `\u001f`) {
				t.Fatalf("an internal name has reached a user: %q", strings.ReplaceAll(line, name, "NAME"))
			}
		}
		for _, want := range []string{
			"granted the request", "queued the request", "the request ended",
			"Kind:failed", "Kind:lost", "Kind:losing", "Shared:true", "Slot:3", "shared=true", "slot=3",
			"is busy", "no quorum for lock", "disagree on the limit", "was lost: forced",
		} {
			if !strings.Contains(text, want) {
				t.Errorf("the transcript lacks %q, so the test misses a case", want)
			}
		}
	})
}

func TestReadersAndWritersTakeTurns(t *testing.T) {
	rig.Run(t, rig.Options{Steps: rig.ThreeAndTwo}, func(t *testing.T, cl *rig.Cluster) {
		var readers dmutex.Leases
		for _, name := range rig.Letters("aax") {
			readers = append(readers, rig.MustLock(t, cl.At(name).Mutex("l", dmutex.WithShared())))
		}
		time.Sleep(rig.Quiet)
		rig.WantError(t, rig.ErrorOf(cl.At("y").Mutex("l").TryLock(t.Context())), dmutex.ErrBusy, `lock "l" is busy`)
		writer := rig.Queue(t, cl.At("b").Mutex("l"))
		late := rig.Queue(t, cl.At("a").Mutex("l", dmutex.WithShared()))
		rig.WantError(t, rig.ErrorOf(cl.At("y").Mutex("l", dmutex.WithShared()).TryLock(t.Context())), dmutex.ErrBusy, "a writer is next in line")
		for _, reader := range readers {
			rig.ExpectWaiting(t, writer, "a reader holds the lock")
			rig.MustUnlock(t, reader)
			time.Sleep(rig.Quiet)
		}
		written := rig.AcquiredLater(t, writer)
		rig.ExpectWaiting(t, late, "the writer came first")
		rig.MustUnlock(t, written)
		if l := rig.AcquiredLater(t, late); l.Name() != "l" || l.Slot() != 0 {
			t.Errorf("the reader holds %q in slot %d, want l without a slot", l.Name(), l.Slot())
		}
	})
}

func TestWriterLearnsThatItWaitsForAReader(t *testing.T) {
	rig.Run(t, rig.Options{Steps: rig.ThreeAndTwo}, func(t *testing.T, cl *rig.Cluster) {
		rig.MustLock(t, cl.At("x").Mutex("l", dmutex.WithShared(), dmutex.WithLabel("report")))
		_, err := cl.At("y").Mutex("l", dmutex.WithMaxWait(rig.TestTTL)).Lock(t.Context())
		rig.WantError(t, err, dmutex.ErrBusy, "a reader on x has held it", "report")
	})
}

func TestOnlyAnExclusiveLeaseHasAValue(t *testing.T) {
	rig.Run(t, rig.Options{Steps: rig.ThreeAndTwo}, func(t *testing.T, cl *rig.Cluster) {
		ctx, a := t.Context(), cl.At("a")
		keep := func(old dmutex.Value) dmutex.Value { t.Error("the update ran"); return old }
		reader := rig.MustLock(t, a.Mutex("r", dmutex.WithShared()))
		for _, l := range []*dmutex.Lease{reader, rig.MustLock(t, a.Mutex("one", dmutex.WithLimit(1))), rig.MustLock(t, a.Mutex("many", dmutex.WithLimit(dmutex.MaxLimit)))} {
			rig.WantError(t, rig.ErrorOf(l.Value(ctx)), dmutex.ErrInvalid, "Mutex.Peek", l.Name())
			rig.WantError(t, l.Update(ctx, keep), dmutex.ErrInvalid, "Mutex.Peek")
			rig.WantError(t, rig.ErrorOf(dmutex.BackendOf(l).BeginJob(ctx, rig.BeginNow("hourly"))), dmutex.ErrInvalid, "job")
			rig.WantError(t, dmutex.BackendOf(l).FinishJob(ctx, wire.FinishRequest{}), dmutex.ErrInvalid, "job")
		}
		rig.WantError(t, rig.ErrorOf(reader.Token(ctx)), dmutex.ErrInvalid, "no fencing token")
		rig.MustUnlock(t, reader)

		// These calls must fail without waiting for the lock.
		rig.MustLock(t, cl.At("b").Mutex("r"))
		opts := []dmutex.Option{dmutex.WithShared(), dmutex.WithMaxWait(time.Second)}
		rig.WantError(t, a.Mutex("r", opts...).Update(ctx, keep), dmutex.ErrInvalid, "Mutex.Peek")
		rig.WantError(t, rig.ErrorOf(a.Mutex("r", opts...).DoOnce(ctx, dmutex.Schedule{Period: "hourly"}, nil)), dmutex.ErrInvalid, "job")
	})
}

func TestInvalidKindsAreRefused(t *testing.T) {
	rig.Run(t, rig.Options{Steps: "found a a, wait"}, func(t *testing.T, cl *rig.Cluster) {
		ctx, a := t.Context(), cl.At("a")
		for _, limit := range []int{-1, 0, dmutex.MaxLimit + 1} {
			rig.WantError(t, rig.ErrorOf(a.Mutex("l", dmutex.WithLimit(limit)).Lock(ctx)), dmutex.ErrInvalid, "use 1 to 256")
		}
		rig.WantError(t, rig.ErrorOf(a.Mutex("l", dmutex.WithLimit(2), dmutex.WithShared()).TryLock(ctx)), dmutex.ErrInvalid, "both shared and a semaphore")
		rig.WantError(t, rig.ErrorOf(a.Mutex("", dmutex.WithLimit(2)).Lock(ctx)), dmutex.ErrInvalid)
		rig.WantError(t, rig.ErrorOf(a.Mutex("l\x1fs1").Lock(ctx)), dmutex.ErrInvalid)
		rig.WantError(t, rig.ErrorOf(proxy.Of(a).Lock(ctx, proxy.Request{Lock: "l", Limit: -1})), dmutex.ErrInvalid)
		rig.WantError(t, rig.ErrorOf(proxy.Of(a).Lock(ctx, proxy.Request{Lock: "l", Limit: 2, Shared: true})), dmutex.ErrInvalid)
	})
}

func TestDeadlockIsReportedOnlyIfItIsCertain(t *testing.T) {
	rig.Run(t, rig.Options{Steps: rig.ThreeAndTwo}, func(t *testing.T, cl *rig.Cluster) {
		a := cl.At("a")
		mutex, reader := a.Mutex("l"), a.Mutex("l", dmutex.WithShared())
		one, two := a.Mutex("l", dmutex.WithLimit(1)), a.Mutex("l", dmutex.WithLimit(2))
		for name, c := range map[string]struct {
			outer   []*dmutex.Mutex
			inner   *dmutex.Mutex
			certain bool
		}{
			"a reader in a writer":      {[]*dmutex.Mutex{mutex}, reader, true},
			"a writer in a reader":      {[]*dmutex.Mutex{reader}, mutex, true},
			"a reader in a reader":      {[]*dmutex.Mutex{reader}, reader, false},
			"the second of two slots":   {[]*dmutex.Mutex{two}, two, false},
			"the third of two slots":    {[]*dmutex.Mutex{two, two}, two, true},
			"the second of one slot":    {[]*dmutex.Mutex{one}, one, true},
			"a slot in a mutex":         {[]*dmutex.Mutex{mutex}, two, true},
			"a mutex in a slot":         {[]*dmutex.Mutex{two}, mutex, true},
			"a reader in the only slot": {[]*dmutex.Mutex{one}, reader, false},
			"the only slot in a reader": {[]*dmutex.Mutex{reader}, one, false},
		} {
			ctx, held := t.Context(), dmutex.Leases{}
			for _, m := range c.outer {
				l := rig.AcquiredLater(t, rig.LockLater(ctx, m))
				ctx, held = l.Context(), append(held, l)
			}
			ctx, cancel := context.WithTimeout(ctx, rig.TestTTL)
			l, err := c.inner.Lock(ctx)
			if cancel(); errors.Is(err, dmutex.ErrInvalid) != c.certain || !c.certain && (err != nil || l.Unlock() != nil) {
				t.Errorf("%s: got %v, want ErrInvalid: %v", name, err, c.certain)
			}
			if err := held.Unlock(); err != nil {
				t.Fatal(err)
			}
		}
	})
}

func TestFullSemaphoreIsBusyUnderItsOwnName(t *testing.T) {
	rig.Run(t, rig.Options{Steps: rig.ThreeAndTwo}, func(t *testing.T, cl *rig.Cluster) {
		held := rig.Fill(cl, "db", "abx")
		sem := cl.At("y").Mutex("db", dmutex.WithLimit(3), dmutex.WithMaxWait(rig.TestTTL))
		rig.WantError(t, rig.ErrorOf(sem.TryLock(t.Context())), dmutex.ErrBusy, `lock "db" is busy`)
		began := time.Now()
		rig.WantError(t, rig.ErrorOf(sem.Lock(t.Context())), dmutex.ErrBusy, `lock "db" is busy`, "one of its 3 slots")
		if waited := time.Since(began); waited != rig.TestTTL {
			t.Errorf("Lock waited for %v, want %v", waited, rig.TestTTL)
		}
		rig.MustUnlock(t, held[1])
		time.Sleep(rig.Quiet)
		if l, err := sem.TryLock(t.Context()); err != nil || l.Slot() != 2 {
			t.Errorf("got %v, want slot 2", err)
		}
	})
}

func TestDifferentLimitsCauseOneWarning(t *testing.T) {
	rig.Run(t, rig.Options{Steps: rig.ThreeAndTwo}, func(t *testing.T, cl *rig.Cluster) {
		const text = "callers disagree on the limit"
		rig.Fill(cl, "db", "aaa")
		_, _ = cl.At("x").Mutex("db", dmutex.WithLimit(3), dmutex.WithMaxWait(rig.TestTTL)).Lock(t.Context())
		cl.WantLogged("x", 0, "warning", text)
		for range 2 {
			var warned atomic.Bool
			notice := dmutex.WithProgress(func(w status.Waiting) { warned.Store(strings.Contains(w.Warning, text)) })
			_, err := cl.At("y").Mutex("db", dmutex.WithLimit(2), dmutex.WithMaxWait(rig.TestTTL), notice).Lock(t.Context())
			busy, ok := errors.AsType[*dmutex.Error](err)
			if !ok || !strings.Contains(busy.Warning, "this caller uses 2, and a caller on a uses 3, so up to 3 ") || !warned.Load() {
				t.Errorf("got %#v, and OnWaiting was warned: %v; want both with the warning", err, warned.Load())
			}
		}
		cl.WantLogged("y", 1, "warning", text)
		_, _ = cl.At("b").Mutex("db", dmutex.WithMaxWait(rig.TestTTL)).Lock(t.Context())
		cl.WantLogged("b", 0, "warning", text) // An exclusive caller has no limit to disagree on.
	})
}

func TestDifferentLimitsOfManyLocksCauseFewWarnings(t *testing.T) {
	rig.Run(t, rig.Options{Steps: rig.ThreeAndTwo}, func(t *testing.T, cl *rig.Cluster) {
		const text = "callers disagree on the limit"
		for i := range 3 * 16 {
			name := "db" + strconv.Itoa(i)
			rig.Fill(cl, name, "aaa")
			_, err := cl.At("y").Mutex(name, dmutex.WithLimit(2), dmutex.WithMaxWait(rig.TestTTL)).Lock(t.Context())
			if busy, ok := errors.AsType[*dmutex.Error](err); !ok || !strings.Contains(busy.Warning, text) {
				t.Fatalf("got %#v, want a Error with the warning", err)
			}
		}
		cl.WantLogged("y", 16, "warning", text)
		cl.WantLogged("y", 1, "warning", "the log omits further locks")
	})
}
