package dmutex

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// The figures that users are promised, each measured in virtual time, where they hold
// to the nanosecond.

// A holder that is cut off for 3T is told at its own deadline, to the nanosecond, and
// before anybody else holds, whichever direction is cut and whenever it is.
func TestCutOffHolderIsToldAtItsDeadline(t *testing.T) {
	for _, way := range []struct {
		name       string
		deaf, dumb bool
		limit      time.Duration // from the cut to the next holder
	}{
		{"both ways", true, true, lanTTL*11/10 + 2*time.Second},
		// A member that it has not heard for T is told nothing, the Release neither: T to
		// that silence, and then a session.
		{"holder hears nothing", true, false, lanTTL + lanTTL*11/10},
		{"holder is not heard", false, true, lanTTL*11/10 + 2*time.Second},
	} {
		t.Run(way.name, func(t *testing.T) {
			var latest, next time.Duration
			least := time.Hour
			for seed := range uint64(howOften(50)) {
				told, had := cutHolder(t, seed, way.deaf, way.dumb)
				if had <= told || had > way.limit {
					t.Errorf("seed %d: told %v and the next holder %v after the cut, want it later, and within %v", seed, told, had, way.limit)
				}
				latest, next, least = max(latest, told), max(next, had), min(least, had-told)
			}
			t.Logf("all seeds: told at the deadline, %v after the cut at the latest; next holder after %v at the latest, "+
				"at least %v after the notice", latest, next, least)
		})
	}
}

// cutHolder cuts a holder off at some moment, for 3T, and returns how long after the
// cut it was told and the next one had the lock.
func cutHolder(t *testing.T, seed uint64, deaf, dumb bool) (told, had time.Duration) {
	rnd := rand.New(rand.NewPCG(seed, 0))
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, []int{3, 5, 7}[seed%3])
		w.net = newFakeNetwork(faults{
			seed: seed, minDelay: time.Millisecond, maxDelay: time.Duration(1+rnd.IntN(50)) * time.Millisecond,
		})
		w.startAll()
		defer w.close()
		held := mustLock(t, w.node(1).Mutex("x"))
		second := lockLater(t.Context(), w.node(2).Mutex("x"))
		time.Sleep(time.Duration(rnd.Int64N(int64(2 * lanTTL))))
		up := func(up bool) {
			for _, p := range w.peers[1:] {
				w.net.SetLink(p.Name, "n01", up || !deaf)
				w.net.SetLink("n01", p.Name, up || !dumb)
			}
		}
		pending(t, second, "n01 holds")
		cut := time.Now()
		up(false)
		time.AfterFunc(3*lanTTL, func() { up(true) })
		told = lostAt(t, held, LossPartitioned).Sub(cut)
		if late := w.sinceDeadline(held); late != 0 {
			t.Errorf("seed %d: told %v after its own deadline, want at it", seed, late)
		}
		g := receive(t, second)
		if g.err != nil {
			t.Fatalf("seed %d: %v", seed, g.err)
		}
		had = g.at.Sub(cut)
		mustUnlock(t, g.lease)
	})
	return told, had
}

// After the crash of a holder the next one has the lock within T(1+d) + 2 s.
func TestNextHolderAfterACrash(t *testing.T) {
	var worst time.Duration
	for seed := range uint64(howOften(20)) {
		rnd := rand.New(rand.NewPCG(seed, 1))
		synctest.Test(t, func(t *testing.T) {
			members := []int{3, 7}[seed%2]
			w := newWorld(t, members).startAll()
			defer w.close()
			name := fmt.Sprintf("n%02d", rnd.IntN(members)+1)
			mustLock(t, w.nodes[name].Mutex("x"))
			b := w.client("b")
			next := lockLater(t.Context(), b.Mutex("x"))
			time.Sleep(time.Duration(rnd.Int64N(int64(2 * lanTTL))))
			pending(t, next, "it is held")
			crashed := time.Now()
			w.crash(name)
			g := receive(t, next)
			if g.err != nil {
				t.Fatal(g.err)
			}
			took := g.at.Sub(crashed)
			worst = max(worst, took)
			if limit := lanTTL*11/10 + 2*time.Second; took > limit || took < lanTTL*8/10 {
				t.Errorf("seed %d: next holder %v after the crash, want at most %v, and not before the session is over", seed, took, limit)
			}
			mustUnlock(t, g.lease)
		})
	}
	t.Logf("next holder %v after a crash at the latest, of 20", worst)
}

// B21: a clean release, and yet a takeover that needed more than 20 s. With five who
// wait, the next one is in after two one-way delays, however long the lease time.
func TestB21CleanReleasePassesTheLockOnAtOnce(t *testing.T) {
	for _, rtt := range []time.Duration{0, 50 * time.Millisecond, 150 * time.Millisecond} {
		t.Run(rtt.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, 7)
				w.net = newFakeNetwork(faults{seed: 1, minDelay: rtt / 2, maxDelay: rtt / 2})
				w.startEach(func(c *Config) { c.LeaseTTL = 15 * time.Second })
				defer w.close()
				took := w.releases(t, 60, 5)
				median, p99 := took[len(took)/2], took[len(took)*99/100]
				t.Logf("round trip %v, 5 wait, %d releases: median %v, p99 %v", rtt, len(took), median, p99)
				if limit := rtt * 5 / 4; median > limit || p99 > 5*rtt {
					t.Errorf("hand-over took %v (median) and %v (p99), want at most 2.5 and 10 one-way delays: %v, %v", median, p99, limit, 5*rtt)
				}
			})
		})
	}
}

// releases hands x over among the members while so many wait, and returns, sorted, how
// long each hand-over took.
func (w *world) releases(t *testing.T, times, waiting int) (took []time.Duration) {
	entered := make(chan got)
	ask := func(i int) {
		go func() { g := <-lockLater(t.Context(), w.node(i%7+1).Mutex("x")); entered <- g }()
	}
	held := mustLock(t, w.node(1).Mutex("x"))
	for i := range waiting {
		ask(i + 1)
	}
	for i := range times {
		time.Sleep(2 * time.Second)
		freed := time.Now()
		mustUnlock(t, held)
		g := receive(t, entered)
		if g.err != nil {
			t.Fatal(g.err)
		}
		took = append(took, g.at.Sub(freed))
		held = g.lease
		ask(i + waiting + 1)
	}
	mustUnlock(t, held)
	for range waiting {
		mustUnlock(t, receive(t, entered).lease)
	}
	slices.Sort(took)
	return took
}

// A thousand callers that wait without a quorum cost no more as time goes on, return
// at once when cancelled, and are all served after healing.
func TestThousandCallersWithoutAQuorum(t *testing.T) {
	const callers = 1000
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 7).startAll()
		defer w.close()
		for _, p := range w.peers[3:] {
			w.net.Isolate(p.Name, true)
		}
		time.Sleep(lanTTL)
		ctx, cancel := context.WithCancel(t.Context())
		var cancelled, served sync.WaitGroup
		var late time.Duration
		var at time.Time
		var mu sync.Mutex
		for i := range callers {
			m := w.node(i%3 + 1).Mutex(fmt.Sprint(i % 10))
			if i%20 >= 10 {
				served.Go(func() { mustUnlock(t, mustLockWithin(t, m, 10*time.Minute)) })
				continue
			}
			cancelled.Go(func() {
				_, err := m.Lock(ctx)
				if !errors.Is(err, context.Canceled) || !errors.Is(err, ErrNoQuorum) {
					t.Errorf("cancelled call: %v, want canceled, and no quorum", err)
				}
				mu.Lock()
				defer mu.Unlock()
				late = max(late, time.Since(at))
			})
		}
		span := func() (messages uint64, goroutines int) {
			before := w.sent()
			time.Sleep(20 * time.Second)
			return w.sent() - before, runtime.NumGoroutine()
		}
		time.Sleep(10 * time.Second)
		early, before := span()
		time.Sleep(30 * time.Second)
		mu.Lock()
		at = time.Now()
		mu.Unlock()
		cancel()
		cancelled.Wait()
		if late != 0 {
			t.Errorf("cancelled calls returned after %v, want at once", late)
		}
		time.Sleep(40 * time.Second)
		after, left := span()
		t.Logf("messages a second of 7 nodes: %.1f early, %.1f after 100s; goroutines %d, then %d", float64(early)/20, float64(after)/20, before, left)
		if after > early*11/10 || early > 20*500 {
			t.Errorf("%d messages in 20s, then %d: want no more, and at most 500 a second", early, after)
		}
		if before-left < callers/2 {
			t.Errorf("%d goroutines, and %d with half of the callers gone: want all of these gone", before, left)
		}
		healed := time.Now()
		for _, p := range w.peers[3:] {
			w.net.Isolate(p.Name, false)
		}
		served.Wait()
		took := time.Since(healed)
		t.Logf("the other %d were all served %v after healing", callers/2, took)
		if took > time.Minute {
			t.Errorf("served %v after healing, want within a minute", took)
		}
		time.Sleep(time.Second)
		w.nothingLeft()
	})
}

func mustLockWithin(t *testing.T, m *Mutex, limit time.Duration) *Lease {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	lease, err := m.Lock(ctx)
	if err != nil {
		t.Errorf("lock %q on %s: %v", m.name, m.node.Name(), err)
		runtime.Goexit()
	}
	return lease
}

// sent counts the messages of all nodes.
func (w *world) sent() (sum uint64) {
	for _, n := range w.nodes {
		s := n.Status().Counters
		sum += s.LockMessages + s.KeepAlives
	}
	return sum
}

// One member in a black hole: from 2 s after the cut on a lock takes the others at most
// twice as long as before, whichever member it is.
func TestOneMemberInABlackHole(t *testing.T) {
	for gone := 1; gone <= 7; gone++ {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, 7).startAll()
			defer w.close()
			worst := func() (d time.Duration) {
				for i := range 70 {
					if n := i%7 + 1; n != gone {
						begin := time.Now()
						mustUnlock(t, mustLock(t, w.node(n).Mutex(fmt.Sprint(i))))
						d = max(d, time.Since(begin))
						time.Sleep(2 * oneWay)
					}
				}
				return d
			}
			before := worst()
			w.net.Isolate(w.peers[gone-1].Name, true)
			time.Sleep(2 * time.Second)
			after := worst()
			t.Logf("n%02d gone: a lock took %v at most, %v before", gone, after, before)
			if after > 2*before {
				t.Errorf("n%02d gone: a lock took %v, want at most twice the %v before", gone, after, before)
			}
		})
	}
}
