package dmutex

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/node"
)

// Reports of locks that were not free after a release, a cancelled call or a crash,
// and of waiters who were not woken.

var volume = flag.Int("volume", 1, "how many times more rounds the long replays of reports run")

// The answer to a request was lost, the client asked again, and two held the lock.
func TestB09LostAnswersDoNotMakeTwoHolders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 3).startAll()
		defer w.close()
		a, b := w.client("a"), w.client("b")
		lost := make(map[string]node.Message) // the first Grant of each member for each request of a
		w.tap.set(func(m *node.Message) bool {
			key := fmt.Sprint(m.From, m.ID)
			if m.To != "a" || m.Type != node.MsgGrant || lost[key].Type == m.Type {
				return false
			}
			lost[key] = *m
			return true
		}, nil)
		again := 0
		w.tap.watch(func(m *node.Message) {
			if first := lost[fmt.Sprint(m.From, m.ID)]; m.To == "a" && m.Type == node.MsgGrant && m.Number == first.Number {
				again++
			}
		})
		r := newResource(t)
		stop := r.visitors("x", 5*time.Millisecond, lanTTL/2, b)
		visits := 0
		for i := range 200 {
			// Half of the calls give up before a Request is repeated, and ask anew.
			ctx, cancel := context.WithTimeout(t.Context(), time.Duration(i%2*15+1)*100*time.Millisecond)
			if err := r.visit(ctx, a.Mutex("x"), 5*time.Millisecond); err == nil {
				visits++
			} else if !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("a: %v", err)
			}
			cancel()
		}
		stop()
		w.tap.set(nil, nil)
		w.tap.watch(nil)
		t.Logf("%d Grants lost, %d sent again, a in %d times of 200 calls, b %d times", len(lost), again, visits, r.entries["b"])
		if len(lost) < 200 || again < 50 || visits < 50 || r.entries["b"] < 50 {
			t.Error("want at least 200 lost, 50 of them sent again, and both in 50 times")
		}
		time.Sleep(time.Second)
		w.nothingLeft()
	})
}

// One of the ways in which a lock can end did not wake who waited for it.
func TestB09WaiterWakesHoweverALockEnds(t *testing.T) {
	session := lanTTL*11/10 + 2*time.Second
	for _, c := range []struct {
		how   string
		limit time.Duration
		end   func(w *world, a *Node, l *Lease)
	}{
		{"unlock", 2 * oneWay, func(_ *world, _ *Node, l *Lease) { _ = l.Unlock() }},
		{"unlock, Release lost", lanTTL/4 + 4*oneWay, func(w *world, a *Node, l *Lease) {
			w.tap.set(func(m *node.Message) bool { return m.Type == node.MsgRelease }, nil)
			_ = l.Unlock()
			time.Sleep(oneWay)
			w.tap.set(nil, nil)
		}},
		{"close", 2 * oneWay, func(_ *world, a *Node, l *Lease) {
			context.AfterFunc(l.Context(), func() { _ = l.Unlock() })
			_ = a.Close(context.Background())
		}},
		{"close, holder does not unlock", lanTTL/4 + 2*oneWay, func(_ *world, a *Node, _ *Lease) { _ = a.Close(context.Background()) }},
		{"crash", session, func(w *world, _ *Node, _ *Lease) { w.crash("a") }},
		{"crash and restart", session, func(w *world, _ *Node, _ *Lease) { w.restart("a") }},
		{"cut off", session, func(w *world, _ *Node, _ *Lease) { w.net.Isolate("a", true) }},
		{"paused", session, func(_ *world, a *Node, _ *Lease) { pause(a, 4*lanTTL) }},
	} {
		t.Run(c.how, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, 3).startAll()
				defer w.close()
				a, b := w.client("a"), w.client("b")
				held := mustLock(t, a.Mutex("x"))
				next := lockLater(t.Context(), b.Mutex("x"))
				time.Sleep(time.Second)
				pending(t, next, "a holds")
				ended := time.Now()
				c.end(w, a, held)
				g := receive(t, next)
				t.Logf("b woke after %v", g.at.Sub(ended))
				if took := g.at.Sub(ended); g.err != nil || took > c.limit {
					t.Errorf("b: %v after %v, want the lock within %v", g.err, took, c.limit)
				}
				if g.lease != nil {
					mustUnlock(t, g.lease)
				}
			})
		})
	}
}

// A renewal that was set off before an unlock came after it, and renewed the lock for
// ever.
func TestB14NothingRenewsAfterUnlock(t *testing.T) {
	cycles := howOften(5000 * *volume)
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 3).startAll()
		defer w.close()
		a, b := w.client("a"), w.client("b")
		rnd := rand.New(rand.NewPCG(14, 0))
		held, late := false, 0
		sending := func(m *node.Message) bool {
			if m.From == "a" && !held && (m.Type == node.MsgRequest || m.Type == node.MsgCommit) {
				late++
			}
			return false
		}
		set := func(on bool) {
			w.tap.mu.Lock()
			held = on
			w.tap.mu.Unlock()
		}
		w.tap.set(sending, nil)
		var slowest time.Duration
		for range cycles {
			set(true)
			lease := mustLock(t, a.Mutex("x"))
			time.Sleep(time.Duration(rnd.Int64N(int64(2 * oneWay))))
			mustUnlock(t, lease)
			set(false)
			begin := time.Now()
			mustUnlock(t, mustLock(t, b.Mutex("x")))
			slowest = max(slowest, time.Since(begin))
		}
		time.Sleep(3 * lanTTL)
		w.tap.set(nil, nil)
		t.Logf("%d times: the lock was free %v after an Unlock at the latest; %d late messages", cycles, slowest, late)
		if slowest > 10*oneWay {
			t.Errorf("a lock was acquired only %v after an Unlock, want at most ten one-way delays", slowest)
		}
		if late != 0 {
			t.Errorf("%d Requests or Commits after an Unlock, want none", late)
		}
		w.nothingLeft()
	})
}

// A call that had told its caller of a time-out took the lock later.
func TestB15TimedOutCallDoesNotTakeTheLockLater(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const patience = 100 * time.Millisecond
		w := newWorld(t, 3).startPlain() // n02 is the root
		defer w.close()
		a, b := w.client("a"), w.client("b")
		w.net.SetDelay("a", "n02", 3*patience, 3*patience)
		var arrived atomic.Bool
		w.tap.watch(func(m *node.Message) {
			if m.From == "a" && m.To == "n02" && m.Type == node.MsgRequest {
				arrived.Store(true)
			}
		})
		ctx, cancel := context.WithTimeout(t.Context(), patience)
		defer cancel()
		begin := time.Now()
		if _, err := a.Mutex("x").Lock(ctx); !errors.Is(err, context.DeadlineExceeded) || time.Since(begin) != patience {
			t.Fatalf("lock: %v after %v, want an error after %v", err, time.Since(begin), patience)
		}
		lease := mustLock(t, b.Mutex("x"))
		if took := time.Since(begin); took > patience+2*oneWay {
			t.Errorf("b had the lock %v after a's call, want its patience of %v and a round trip", took, patience)
		}
		if arrived.Load() {
			t.Fatal("a's Request was at the root before b had the lock: it was not delayed")
		}
		time.Sleep(5 * lanTTL)
		if a.Status().Counters.Acquired != 0 || lease.Remaining() == 0 || !arrived.Load() {
			t.Errorf("a took the lock %d times, b has %v left, the late Request arrived: %v; want 0, some, and true",
				a.Status().Counters.Acquired, lease.Remaining(), arrived.Load())
		}
		mustUnlock(t, lease)
		time.Sleep(time.Second)
		w.nothingLeft()
		begin = time.Now() // with more patience the other two members stand in
		mustUnlock(t, mustLock(t, a.Mutex("x")))
		t.Logf("with the root's inbound late by %v, a lock took %v", 3*patience, time.Since(begin))
	})
}

// Cancelled calls returned no error or late, and what they had asked for stayed.
func TestB17CancelledCallsReturnAndLeaveNothing(t *testing.T) {
	rnd := rand.New(rand.NewPCG(17, 0))
	worst, count := time.Duration(0), 0
	for round := range 60 {
		blackHole, contended := round%3 == 1, round%3 == 2
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, 3).startAll()
			defer w.close()
			a, b := w.client("a"), w.client("b")
			var held *Lease
			if contended {
				held = mustLock(t, b.Mutex("x"))
			}
			ctx, cancel := context.WithCancel(context.Background())
			after := time.Duration(rnd.Int64N(int64(2 * oneWay)))
			if round%2 == 0 && (blackHole || contended) {
				after = time.Duration(rnd.Int64N(int64(2 * lanTTL)))
			}
			if blackHole && round%4 == 0 {
				time.AfterFunc(after/2, func() { w.net.Isolate("a", true) })
			} else if blackHole {
				w.net.Isolate("a", true)
			}
			next := lockLater(ctx, a.Mutex("x"))
			time.Sleep(after)
			cancelled := time.Now()
			cancel()
			g := receive(t, next)
			if g.lease != nil { // had it before
				w.net.Isolate("a", false)
				_ = g.lease.Unlock()
				return
			}
			count++
			took := g.at.Sub(cancelled)
			if !errors.Is(g.err, context.Canceled) || took != 0 || errors.Is(g.err, ErrBusy) && !contended {
				t.Errorf("round %d, cancelled after %v: %v after another %v, want canceled and at once", round, after, g.err, took)
			}
			if late := after > lanTTL/2; contended && late && !errors.Is(g.err, ErrBusy) || blackHole && late && !errors.Is(g.err, ErrNoQuorum) {
				t.Errorf("round %d: %v, want why it had to wait", round, g.err)
			}
			if !blackHole && !contended {
				time.Sleep(2 * oneWay) // a Grant that was under way is given back
				w.nothingLeft()
			}
			w.net.Isolate("a", false)
			healed := time.Now()
			if held != nil {
				mustUnlock(t, held)
			}
			mustUnlock(t, mustLock(t, b.Mutex("x")))
			worst = max(worst, time.Since(healed))
			if took := time.Since(healed); took > 2*time.Second {
				t.Errorf("round %d: the lock was acquired %v after contact, want at most 2s", round, took)
			}
		})
	}
	t.Logf("%d cancelled calls; the lock was free %v after contact at the latest", count, worst)
	if count < 40 {
		t.Errorf("only %d calls of 60 were cancelled before they had the lock, want 40", count)
	}
}

// The queue was full of dead waiters, and each cost the next one a time-out.
func TestB19DeadWaitersCostOneSessionNotOneEach(t *testing.T) {
	waiters, dead := 200, 150
	if underRace {
		waiters, dead = 40, 30
	}
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 7).startAll()
		defer w.close()
		held := mustLock(t, w.client("a").Mutex("x", WithLongHold())) // it is not what the losses are for
		w.net.SetFaults(0.1, 0)
		first := make(chan got, waiters)
		var wg sync.WaitGroup
		ctx, cancel := context.WithCancel(t.Context())
		for i := range waiters {
			n := w.start(fmt.Sprintf("w%03d", i), func(c *Config) { c.Client = true })
			wg.Go(func() {
				if lease, err := n.Mutex("x").Lock(ctx); err == nil {
					first <- got{lease, nil, time.Now()}
				}
			})
			time.Sleep(oneWay / 2)
		}
		time.Sleep(time.Second)
		ahead := 0
		w.tap.watch(func(m *node.Message) {
			if m.Type == node.MsgQueued && m.To >= fmt.Sprintf("w%03d", dead) {
				ahead = max(ahead, int(m.Ahead))
			}
		})
		time.Sleep(time.Second)
		for i := range dead { // the first ones: the dead stand before all who live
			w.crash(fmt.Sprintf("w%03d", i))
		}
		w.tap.watch(nil)
		if ahead < dead {
			t.Errorf("at most %d stand before one who lives, want the %d dead", ahead, dead)
		}
		freed := time.Now()
		mustUnlock(t, held)
		g := receive(t, first)
		t.Logf("with %d of %d waiters killed, the next one had the lock after %v", dead, waiters, g.at.Sub(freed))
		if took := g.at.Sub(freed); took > 5*time.Second {
			t.Errorf("the next one who lives had the lock after %v, want at most 5s", took)
		}
		mustUnlock(t, g.lease)
		cancel()
		wg.Wait()
		for len(first) > 0 {
			_ = (<-first).lease.Unlock()
		}
	})
}

// A release that was overtaken by its own request confused the queue, and a release
// did not wake the next.
func TestB20OvertakingAndDoubledMessages(t *testing.T) {
	const most = time.Second // for one way
	handOvers := howOften(1000 * *volume)
	for _, members := range []int{3, 7} {
		t.Run(fmt.Sprint(members), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, members)
				w.net = newFakeNetwork(faults{seed: 20, maxDelay: most, duplicate: 1, reorder: true})
				w.startEach(func(c *Config) { c.LeaseTTL = 50 * time.Second }) // a round trip may take 2 s: below T/24 no answer counts as late
				defer w.close()
				released := make(map[string]bool)
				overtaken := 0
				w.tap.watch(func(m *node.Message) {
					key := fmt.Sprint(m.From, m.To, m.ID)
					switch m.Type {
					case node.MsgRelease:
						released[key] = true
					case node.MsgRequest:
						if released[key] {
							overtaken++
						}
					}
				})
				slowest := make([]time.Duration, 10)
				var wg sync.WaitGroup
				for lock := range slowest { // ten locks share the time that passes
					wg.Go(func() { slowest[lock] = w.passOn(t, fmt.Sprint(lock), max(1, handOvers/len(slowest))) })
				}
				wg.Wait()
				w.tap.watch(nil)
				worst := time.Duration(0)
				for _, s := range slowest {
					worst = max(worst, s)
				}
				t.Logf("%d hand-overs, the slowest %v; %d Requests arrived after their own Release", handOvers, worst, overtaken)
				if worst > 10*most {
					t.Errorf("a hand-over took %v, want at most ten one-way delays", worst)
				}
				if overtaken == 0 && !underRace { // which runs a tenth of them
					t.Error("no Request arrived after its own Release, want some")
				}
				time.Sleep(5 * most)
				w.nothingLeft()
			})
		})
	}
}

// giveUp asks for a lock that is held, and takes that back while it is under way.
func (w *world) giveUp(t *testing.T, n *Node, lock string) {
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if _, err := n.Mutex(lock).Lock(ctx); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("the lock that is held: %v, want an error when the context ends", err)
	}
}

// passOn hands a lock from one member to the next, each of which asks before the one
// before it unlocks, while a third one asks and gives up at once. It returns how long the
// next one waited at the longest.
func (w *world) passOn(t *testing.T, lock string, times int) (slowest time.Duration) {
	held := mustLock(t, w.node(1).Mutex(lock))
	for i := range times {
		next := lockLater(t.Context(), w.node((i+1)%len(w.peers)+1).Mutex(lock))
		w.giveUp(t, w.node((i+2)%len(w.peers)+1), lock)
		time.Sleep(time.Duration(1+i%2*19) * 100 * time.Millisecond) // often less than messages take
		pending(t, next, "it is held")
		freed := time.Now()
		mustUnlock(t, held)
		g := receive(t, next)
		if g.err != nil {
			t.Error(g.err)
			return slowest
		}
		slowest = max(slowest, g.at.Sub(freed))
		held = g.lease
	}
	mustUnlock(t, held)
	return slowest
}
