package dmutex

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/sirupsen/logrus"

	"github.com/treequorum/dmutex/dmutex/lab/testutil"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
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
