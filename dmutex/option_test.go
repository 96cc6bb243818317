package dmutex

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

	"github.com/treequorum/dmutex/dmutex/lab/testutil"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
)

// wantLock checks the holders and the waiters of a lock in both kinds of inspection, on a member
// and on a client.
func (cl *cluster) wantLock(name, holders, waiters string) {
	cl.t.Helper()
	for _, from := range letters("cy") {
		cluster, err := proxy.Of(cl.at(from)).Inspect(cl.t.Context(), name)
		if err != nil || len(cluster.Locks) != 1 || cluster.Locks[0].Name != name {
			cl.t.Fatalf("%s: got %+v, %v, want only the lock %q", from, cluster.Locks, err, name)
		}
		for _, lock := range []status.Lock{cluster.Locks[0], *cluster.Lock} {
			var waiting []string
			for _, w := range lock.Waiters {
				waiting = append(waiting, describe(w.Caller))
			}
			if got := describeHolders(lock.Holders); got != holders || strings.Join(waiting, " ") != waiters || lock.Waiting != len(waiting) {
				cl.t.Errorf("%s sees the holders %q and the %d waiters %q, want %q and %q", from, got, lock.Waiting, waiting, holders, waiters)
			}
		}
	}
}

func TestInspectionShowsReadersUnderTheirLock(t *testing.T) {
	runCluster(t, options{steps: threeAndTwo}, func(t *testing.T, cl *cluster) {
		var readers Leases
		for _, name := range letters("aax") {
			readers = append(readers, mustLock(t, cl.at(name).Mutex("l", WithShared())))
		}
		queue(t, cl.at("b").Mutex("l"))
		queue(t, cl.at("a").Mutex("l", WithShared()))
		queue(t, cl.at("x").Mutex("l", WithShared()))
		cl.wantLock("l", "a(shared) a(shared) x(shared)", "b a(shared) x(shared)")
		if h := inspectLock(t, cl.at("y"), "l").Holders[1]; h.LeaseID != readers[1].ID() || !h.Confirmed || h.Token != 0 {
			t.Errorf("got %+v, want the confirmed lease %s", h, readers[1].ID())
		}
	})
}

func TestInspectionShowsEachCallerOfASemaphoreOnce(t *testing.T) {
	for _, waiters := range []string{"b", "x", "abbx", "xab"} {
		runCluster(t, options{steps: threeAndTwo}, func(t *testing.T, cl *cluster) {
			var holders, waiting []string
			for _, l := range cl.fill("db", "aax") {
				holders = append(holders, fmt.Sprintf("%s(%d/3)", nodeOf(l.state.locker).Name(), l.Slot()))
			}
			for _, name := range letters(waiters) {
				queue(t, cl.at(name).Mutex("db", WithLimit(3)))
				waiting = append(waiting, name+"(0/3)")
			}
			cl.wantLock("db", strings.Join(holders, " "), strings.Join(waiting, " "))
		})
	}
}

func TestInspectionShowsTheWaitersOfASemaphoreOfOne(t *testing.T) {
	runCluster(t, options{steps: threeAndTwo}, func(t *testing.T, cl *cluster) {
		cl.fill("db", "a")
		queue(t, cl.at("b").Mutex("db", WithLimit(1)))
		queue(t, cl.at("x").Mutex("db", WithLimit(1)))
		cl.wantLock("db", "a(1/1)", "b(0/1) x(0/1)")
	})
}

func TestForceUnlockEndsOneOfSeveralHolders(t *testing.T) {
	runCluster(t, options{steps: threeAndTwo}, func(t *testing.T, cl *cluster) {
		var readers Leases
		for _, name := range letters("axx") {
			readers = append(readers, mustLock(t, cl.at(name).Mutex("l", WithShared())))
		}
		for _, held := range []Leases{readers, cl.fill("db", "axx")} {
			name := held[0].Name()
			wantError(t, errorOf(proxy.Of(cl.at("b")).ForceUnlock(t.Context(), name, status.UnlockRequest{LeaseID: "", By: "operator"})), ErrInvalid, "has 3 holders", "give the ID")
			for left := len(held); left > 0; left-- {
				id := ""
				if left > 1 {
					id = inspectLock(t, cl.at("y"), name).Holders[left-1].LeaseID
				}
				forced, err := proxy.Of(cl.at("b")).ForceUnlock(t.Context(), name, status.UnlockRequest{LeaseID: id, By: "operator"})
				time.Sleep(quiet)
				held = slices.DeleteFunc(held, func(l *Lease) bool { return l.state.hasEnded() && requestID(l) == forced.RequestID })
				if err != nil || forced.Lock != name || len(held) != left-1 {
					t.Fatalf("%s: got %+v, %v, and %d of %d leases remain", name, forced, err, len(held), left)
				}
			}
		}
	})
}

func TestEveryKindSurvivesAChangeOfTheMembers(t *testing.T) {
	runCluster(t, options{steps: threeAndTwo}, func(t *testing.T, cl *cluster) {
		x, y := cl.at("x"), cl.at("y")
		slots := cl.fill("db", "xy")
		several := testutil.Receive(t, lockAllLater(t, x.Mutex("leader"), x.Mutex("l", WithShared())))
		reader := mustLock(t, y.Mutex("l", WithShared()))
		writer, worker, f := queue(t, y.Mutex("l")), queue(t, y.Mutex("db", WithLimit(2))), follow(t.Context(), y, "leader")
		f.want(t, "x")
		cl.do("run def def, set abc def, wait, wait, wait, stop abc, wait")
		cl.wantVoters("xy", "def")
		f.want(t, "no new element")
		expectWaiting(t, writer, "two readers hold the lock")
		expectWaiting(t, worker, "both slots are held")
		if err := slices.Concat(slots, several, Leases{reader}).Unlock(); err != nil {
			t.Error(err)
		}
		f.want(t, "")
		mustUnlock(t, acquiredLater(t, writer))
		mustUnlock(t, acquiredLater(t, worker))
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
func useEveryKind(t *testing.T, cl *cluster, name string, tr *transcript) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	opts := []Option{WithMaxWait(testTTL), WithProgress(func(w status.Waiting) { tr.add(w, w.Blocker()) })}
	go func() {
		for holders, err := range cl.at("y").Mutex(name).Watch(ctx) {
			tr.add(holders, err)
		}
	}()
	held := append(cl.fill(name, "axx"), nil)
	mustUnlock(t, held[0])
	held[0], held[3] = mustLock(t, cl.at("x").Mutex(name, WithShared())), mustLock(t, cl.at("a").Mutex(name, WithShared()))
	contend := func(on string) {
		var wg sync.WaitGroup
		mutex := func(kind ...Option) *Mutex { return cl.at(on).Mutex(name, append(kind, opts...)...) }
		for _, m := range []*Mutex{mutex(), mutex(WithLimit(3)), mutex(WithLimit(2))} {
			wg.Go(func() { tr.add(errorOf(m.TryLock(ctx)), errorOf(m.Lock(ctx))) })
		}
		time.Sleep(quiet)
		wg.Go(func() { tr.add(errorOf(mutex(WithShared()).Lock(ctx))) })
		time.Sleep(quiet)
		cluster, err := proxy.Of(cl.at(on)).Inspect(ctx, name)
		tr.add(cluster, err)
		wg.Wait()
	}
	contend("b")
	for _, l := range held[:2] {
		forced, err := proxy.Of(cl.at("b")).ForceUnlock(ctx, name, status.UnlockRequest{LeaseID: l.ID(), By: "operator"})
		if tr.add(forced); err != nil {
			t.Error(err)
		}
	}
	cl.do("cut abc")
	contend("y")
	cl.do("wait")
	for _, l := range held {
		tr.add(l.Name(), errorOf(l.Token(ctx)), errorOf(l.Value(ctx)), context.Cause(l.Context()), l.Unlock())
	}
}

// The name has the maximum length, so that the test also fails if an internal name is too long for
// the wire.
func TestInternalNamesNeverReachAUser(t *testing.T) {
	name := strings.Repeat("n", MaxNameBytes)
	runCluster(t, options{}, func(t *testing.T, cl *cluster) {
		tr := new(transcript)
		for _, n := range letters("abcxy") {
			cl.start(n, func(c *Config) {
				cl.settings(map[bool]string{true: "found", false: "client"}[n < "x"], n, "abc")(c)
				c.Logger.(*logrus.Logger).SetLevel(logrus.TraceLevel)
				c.OnEvent = func(e status.Event) { tr.add(e) }
			})
		}
		mustInit(t, cl.at("a"))
		cl.do("wait")
		useEveryKind(t, cl, name, tr)
		tr.add(cl.log.String())
		cl.close()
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
			wantError(t, errorOf(newProxyLease(l).local.BeginJob(ctx, beginNow("hourly"))), ErrInvalid, "job")
			wantError(t, newProxyLease(l).local.FinishJob(ctx, wire.FinishRequest{}), ErrInvalid, "job")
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

func TestSemaphoreAdmitsItsLimit(t *testing.T) {
	runCluster(t, options{steps: threeAndTwo}, func(t *testing.T, cl *cluster) {
		var mu sync.Mutex
		var wg sync.WaitGroup
		holding, most, tokens := map[int]bool{}, 0, map[int]uint64{}
		for _, name := range letters("aabbccxxyy") {
			wg.Go(func() {
				l := mustLockWithin(t, cl.at(name).Mutex("db", WithLimit(3)), time.Minute)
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
		time.Sleep(testTTL)
		cl.expectNoState()
	})
}

// fill acquires one slot of a semaphore on each of the named nodes, and returns the leases in the
// order of their slots.
func (cl *cluster) fill(lock, names string, opts ...Option) (held Leases) {
	cl.t.Helper()
	for _, name := range letters(names) {
		held = append(held, mustLock(cl.t, cl.at(name).Mutex(lock, append(opts, WithLimit(len(names)))...)))
	}
	slices.SortFunc(held, func(a, b *Lease) int { return a.Slot() - b.Slot() })
	time.Sleep(quiet)
	return held
}

func TestFullSemaphoreIsBusyUnderItsOwnName(t *testing.T) {
	runCluster(t, options{steps: threeAndTwo}, func(t *testing.T, cl *cluster) {
		held := cl.fill("db", "abx")
		sem := cl.at("y").Mutex("db", WithLimit(3), WithMaxWait(testTTL))
		wantError(t, errorOf(sem.TryLock(t.Context())), ErrBusy, `lock "db" is busy`)
		began := time.Now()
		wantError(t, errorOf(sem.Lock(t.Context())), ErrBusy, `lock "db" is busy`, "one of its 3 slots")
		if waited := time.Since(began); waited != testTTL {
			t.Errorf("Lock waited for %v, want %v", waited, testTTL)
		}
		mustUnlock(t, held[1])
		time.Sleep(quiet)
		if l, err := sem.TryLock(t.Context()); err != nil || l.Slot() != 2 {
			t.Errorf("got %v, want slot 2", err)
		}
	})
}

func TestDifferentLimitsCauseOneWarning(t *testing.T) {
	runCluster(t, options{steps: threeAndTwo}, func(t *testing.T, cl *cluster) {
		const text = "callers disagree on the limit"
		cl.fill("db", "aaa")
		_, _ = cl.at("x").Mutex("db", WithLimit(3), WithMaxWait(testTTL)).Lock(t.Context())
		cl.wantLogged("x", 0, "warning", text)
		for range 2 {
			var warned atomic.Bool
			notice := WithProgress(func(w status.Waiting) { warned.Store(strings.Contains(w.Warning, text)) })
			_, err := cl.at("y").Mutex("db", WithLimit(2), WithMaxWait(testTTL), notice).Lock(t.Context())
			busy, ok := errors.AsType[*Error](err)
			if !ok || !strings.Contains(busy.Warning, "this caller uses 2, and a caller on a uses 3, so up to 3 ") || !warned.Load() {
				t.Errorf("got %#v, and OnWaiting was warned: %v; want both with the warning", err, warned.Load())
			}
		}
		cl.wantLogged("y", 1, "warning", text)
		_, _ = cl.at("b").Mutex("db", WithMaxWait(testTTL)).Lock(t.Context())
		cl.wantLogged("b", 0, "warning", text) // An exclusive caller has no limit to disagree on.
	})
}

func TestDifferentLimitsOfManyLocksCauseFewWarnings(t *testing.T) {
	runCluster(t, options{steps: threeAndTwo}, func(t *testing.T, cl *cluster) {
		const text = "callers disagree on the limit"
		for i := range 3 * 16 {
			name := "db" + strconv.Itoa(i)
			cl.fill(name, "aaa")
			_, err := cl.at("y").Mutex(name, WithLimit(2), WithMaxWait(testTTL)).Lock(t.Context())
			if busy, ok := errors.AsType[*Error](err); !ok || !strings.Contains(busy.Warning, text) {
				t.Fatalf("got %#v, want a Error with the warning", err)
			}
		}
		cl.wantLogged("y", 16, "warning", text)
		cl.wantLogged("y", 1, "warning", "the log omits further locks")
	})
}
