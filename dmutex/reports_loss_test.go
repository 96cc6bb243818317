package dmutex

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/node"
)

// Reports of holders that were not told, or not in time, that they hold no more.

// A waiter was granted the lock though its own session had ended while it waited.
func TestB04WaiterWhoseSessionEndedIsNotGranted(t *testing.T) {
	const ttl = 5 * time.Second
	for _, c := range []struct {
		name    string
		stopped time.Duration // for so long the waiter stands still when it is cut off
		after   time.Duration // from then on to the unlock of the holder
		granted bool          // members still count the waiter, and grant it
	}{
		{"reads its grants too late", ttl * 95 / 100, ttl / 16, true},
		{"suspected by the members", 0, ttl * 95 / 100, false},
		{"forgotten by the members", 0, 4 * ttl, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, 3).startEach(func(c *Config) { c.LeaseTTL, c.hooks.NoRotation = ttl, true })
				defer w.close()
				a, b := w.client("a"), w.client("b")
				held := mustLock(t, a.Mutex("x"))
				ctx, cancel := context.WithTimeout(t.Context(), 5*ttl)
				defer cancel()
				next := lockLater(ctx, b.Mutex("x"))
				time.Sleep(ttl)
				pending(t, next, "a holds")
				// b says nothing any more, and hears everything.
				w.tap.set(func(m *node.Message) bool { return m.From == "b" }, nil)
				granted := 0
				w.tap.watch(func(m *node.Message) {
					if m.To == "b" && m.Type == node.MsgGrant {
						granted++
					}
				})
				if c.stopped > 0 {
					pause(b, c.stopped)
				}
				time.Sleep(c.after)
				mustUnlock(t, held)
				g := receive(t, next)
				if !errors.Is(g.err, context.DeadlineExceeded) {
					t.Errorf("b: %v, want an error when its context ends", g.err)
				}
				w.tap.watch(nil)
				if c.granted != (granted > 0) {
					t.Errorf("b was sent %d grants, want some: %v", granted, c.granted)
				}
				if got := b.Status().Counters.Acquired; got != 0 || w.tap.countLost() == 0 {
					t.Errorf("b had %d leases, and %d of its messages were lost; want none, and some", got, w.tap.countLost())
				}
				t.Logf("grants sent to b: %d, its messages lost: %d", granted, w.tap.countLost())
				w.tap.set(nil, nil)
				time.Sleep(ttl)
				mustUnlock(t, mustLock(t, b.Mutex("x")))
			})
		})
	}
}

// A job went on for minutes on a node that was cut off, while others had the lock.
func TestB05CutOffHolderIsToldBeforeAnybodyElseHolds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 3).startAll()
		defer w.close()
		r := newResource(t)
		held := mustLock(t, w.node(1).Mutex("x"))
		old, err := held.Token(t.Context())
		if err != nil || !r.write(old) {
			t.Fatalf("token %d, %v; want one that the resource takes", old, err)
		}
		r.enter("n01")
		w.net.Isolate("n01", true)
		next := lockLater(t.Context(), w.node(2).Mutex("x"))
		told := lostAt(t, held, LossPartitioned)
		r.leave("n01")
		if late := w.sinceDeadline(held); late != 0 {
			t.Errorf("told %v after its own deadline, want at it", late)
		}
		g := receive(t, next)
		if g.err != nil {
			t.Fatal(g.err)
		}
		r.enter("n02")
		token, err := g.lease.Token(t.Context())
		if err != nil || token <= old || !r.write(token) {
			t.Errorf("token %d, %v; want one above %d", token, err, old)
		}
		if r.write(old) {
			t.Errorf("the resource takes a write with token %d after one with %d", old, token)
		}
		t.Logf("told %v before the next holder", g.at.Sub(told))
		if !g.at.After(told) {
			t.Errorf("next holder %v after the notice, want later than it", g.at.Sub(told))
		}
		r.leave("n02")
		mustUnlock(t, g.lease)
	})
}

// sinceDeadline returns how long ago the lease's deadline was, as last told.
func (w *world) sinceDeadline(l *Lease) time.Duration {
	return time.Duration(l.node.now()) - (proxyLease{l}).Deadline()
}

// All renewals failed at once with an error, somebody else led, and the old leader
// was never told.
func TestB06HolderWhoseRenewalsAreRefusedIsToldOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 3).startAll()
		defer w.close()
		a, b := w.client("a"), w.client("b")
		held := mustLock(t, a.Mutex("x"))
		var times atomic.Int32
		context.AfterFunc(held.Context(), func() { times.Add(1) })
		w.tap.set(nil, func(m *node.Message) bool { return m.From == "a" })
		refusing := time.Now()
		next := lockLater(t.Context(), b.Mutex("x"))
		told := lostAt(t, held, LossPartitioned)
		if late := w.sinceDeadline(held); late != 0 {
			t.Errorf("told %v after its own deadline, want at it", late)
		}
		refused := w.tap.countLost()
		if g := receive(t, next); g.err != nil || !g.at.After(told) {
			t.Errorf("b: %v, %v after the notice, want the lock, and later", g.err, g.at.Sub(told))
		}
		if err := held.Unlock(); !errors.Is(err, ErrLost) {
			t.Errorf("unlock: %v, want ErrLost", err)
		}
		time.Sleep(10 * time.Second)
		if got := a.Status().Counters.Lost; times.Load() != 1 || got != 1 {
			t.Errorf("told %d times, %d losses counted, want 1 and 1", times.Load(), got)
		}
		perSecond := float64(refused) / told.Sub(refusing).Seconds()
		t.Logf("told %v after the first refusal; %d refused, %.1f a second", told.Sub(refusing), refused, perSecond)
		if refused < 10 || perSecond > 50 {
			t.Errorf("%d messages refused, %.1f a second: want at least 10, and no more than 50 a second", refused, perSecond)
		}
	})
}

// A node with a short lease time took the lock of one with a long one. Here nodes
// whose settings differ refuse each other.
func TestB07ShortLeaseTimeTakesNothingFromALongOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 3)
		defer w.close()
		for i, ttl := range []time.Duration{30 * time.Second, 30 * time.Second, 10 * time.Second} {
			w.start(w.peers[i].Name, func(c *Config) { c.LeaseTTL = ttl })
		}
		time.Sleep(40 * time.Second)
		long, short := w.client("long"), w.start("short", func(c *Config) { c.Client, c.LeaseTTL = true, 10*time.Second })
		held := mustLock(t, long.Mutex("x"))
		time.Sleep(5 * time.Second)
		resumed := pause(long, 15*time.Second)
		ctx, cancel := context.WithTimeout(t.Context(), 15*time.Second)
		defer cancel()
		waiting := lockLater(ctx, w.node(2).Mutex("x"))
		for _, n := range []*Node{short, w.node(3)} {
			if _, err := n.Mutex("x").Lock(ctx); !errors.Is(err, ErrConfigMismatch) {
				t.Errorf("%s, whose lease time is short: %v, want ErrConfigMismatch", n.Name(), err)
			}
		}
		if g := receive(t, waiting); !errors.Is(g.err, context.DeadlineExceeded) || !errors.Is(g.err, ErrBusy) {
			t.Errorf("n02 while the holder is paused: %v, want that it waits, and is told busy", g.err)
		}
		left := held.Remaining()
		t.Logf("paused for 15s, the holder has %v left", left)
		if left <= 0 {
			t.Error("want some: the pause is one of half its lease time")
		}
		receive(t, resumed)
		time.Sleep(time.Minute)
		if held.Remaining() < 20*time.Second {
			t.Errorf("remaining %v a minute after the pause, want most of T(1-d) = 27s", held.Remaining())
		}
		mustUnlock(t, held)
		mustUnlock(t, mustLock(t, w.node(2).Mutex("x")))
	})
}

// Expiry that is judged by the time stamps of peers is early or late when their
// clocks differ. Here wall clocks are minutes apart, and jump.
func TestB08WallClocksDoNotMatter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 3)
		defer w.close()
		var jump [3]atomic.Int64
		for i, off := range []time.Duration{300 * time.Second, 0, -300 * time.Second} {
			w.start(w.peers[i].Name, func(c *Config) {
				c.hooks.Wall = func() time.Time { return time.Now().Add(off + time.Duration(jump[i].Load())) }
			})
		}
		time.Sleep(4 * time.Second)
		var last uint64
		for round := range 6 {
			for i := range 3 {
				held := mustLock(t, w.node(i+1).Mutex("x"))
				token, err := held.Token(t.Context())
				if err != nil || token <= last {
					t.Errorf("n%02d: token %d after %d, %v; want a higher one", i+1, token, last, err)
				}
				last = token
				next := lockLater(t.Context(), w.node((i+1)%3+1).Mutex("x"))
				for step := range 6 { // 3T in all
					jump[(i+step)%3].Add(int64(300-200*((round+step)%4)) * int64(time.Second))
					time.Sleep(lanTTL / 2)
					if left := held.Remaining(); left < lanTTL/2 {
						t.Errorf("n%02d: remaining %v after a jump, want at least T/2", i+1, left)
					}
				}
				pending(t, next, "it is held")
				freed := time.Now()
				mustUnlock(t, held)
				g := receive(t, next)
				if took := g.at.Sub(freed); g.err != nil || took > 2*oneWay {
					t.Errorf("hand-over took %v, %v; want at most two one-way delays", took, g.err)
				}
				mustUnlock(t, g.lease)
				time.Sleep(oneWay)
			}
		}
	})
}

// The shared handle of a lock, released late by a former holder, freed it for the next.
func TestB10LateUnlockDoesNotTouchTheNextHolder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 3).startAll()
		defer w.close()
		shared := w.node(1).Mutex("x")
		first := mustLock(t, shared)
		w.net.Isolate("n01", true)
		lostAt(t, first, LossPartitioned)
		w.net.Isolate("n01", false)
		second := mustLock(t, shared)
		if err := first.Unlock(); !errors.Is(err, ErrLost) {
			t.Errorf("unlock by the first: %v, want ErrLost", err)
		}
		if err := first.Unlock(); !errors.Is(err, ErrNotHeld) {
			t.Errorf("another one: %v, want ErrNotHeld", err)
		}
		time.Sleep(3 * lanTTL)
		if second.Remaining() == 0 {
			t.Errorf("the second lost it: %v", context.Cause(second.Context()))
		}
		if _, err := w.node(2).Mutex("x").TryLock(t.Context()); !errors.Is(err, ErrBusy) {
			t.Errorf("try by another node: %v, want ErrBusy", err)
		}
		mustUnlock(t, second)
	})
}

// A lease that was renewed after its end silently took the lock anew.
func TestB11LostLeaseStaysLostThoughNobodyWantsIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 3).startAll()
		defer w.close()
		a := w.client("a")
		held := mustLock(t, a.Mutex("x"))
		old, err := held.Token(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		resumed := pause(a, 2*lanTTL)
		time.Sleep(2*lanTTL - 1)
		if left := held.Remaining(); left != 0 {
			t.Errorf("remaining %v while paused for longer than T, want 0", left)
		}
		receive(t, resumed)
		if err := context.Cause(held.Context()); !errors.Is(err, ErrLost) {
			t.Errorf("first call after the pause: %v, want ErrLost", err)
		}
		time.Sleep(2 * lanTTL) // members answer again: that renews nothing
		if err := held.Unlock(); !errors.Is(err, ErrLost) {
			t.Errorf("unlock: %v, want ErrLost", err)
		}
		if got := a.Status().Counters; got.Acquired != 1 || got.Lost != 1 {
			t.Errorf("%d leases and %d losses, want 1 and 1", got.Acquired, got.Lost)
		}
		w.nothingLeft()
		again := mustLock(t, a.Mutex("x"))
		if token, err := again.Token(t.Context()); err != nil || token <= old {
			t.Errorf("token %d, %v; want one above %d", token, err, old)
		}
		mustUnlock(t, again)
	})
}

// Validity that is counted from the first attempt is over when the lock is granted.
func TestB12LeaseIsFreshHoweverLongItWasWaitedFor(t *testing.T) {
	const ttl = time.Second
	least := ttl
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 3).startEach(func(c *Config) { c.LeaseTTL = ttl })
		defer w.close()
		waiter := w.client("waiter")
		for hold := 1200 * time.Millisecond; hold < 5*time.Second; hold += 3800 * time.Millisecond / time.Duration(howOften(100)) {
			held := mustLock(t, w.node(1).Mutex("x"))
			begin := time.Now()
			next := lockLater(t.Context(), waiter.Mutex("x"))
			time.Sleep(hold)
			mustUnlock(t, held)
			g := receive(t, next)
			if g.err != nil || g.at.Sub(begin) < hold {
				t.Fatalf("the waiter: %v after %v, want the lock after %v", g.err, g.at.Sub(begin), hold)
			}
			left := g.lease.Remaining()
			least = min(least, left)
			// T(1-d), less the age of what a waiter last said, which it does every T/8,
			// and the way to and fro.
			if limit := ttl*9/10 - ttl/8 - 2*oneWay; left < limit {
				t.Errorf("remaining %v after a wait of %v, want at least %v", left, hold, limit)
			}
			time.Sleep(ttl/8 + 2*oneWay)
			if left := g.lease.Remaining(); left < ttl*9/10-ttl/8-ttl/16-2*oneWay { // told every T/16
				t.Errorf("remaining %v one renewal later, want little less", left)
			}
			mustUnlock(t, g.lease)
			time.Sleep(oneWay)
		}
	})
	t.Logf("least remaining when told: %v of T = %v", least, ttl)
}

// One renewal that failed ended all renewals.
func TestB13RenewalsGoOnAfterSomeFailed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 7).startPlain()
		defer w.close()
		held := w.bare()
		quorum := w.tap.granters("a", "x")
		cut := func(round int, lost bool) {
			if round%2 == 1 { // all members, now that it has more grants than it needs
				w.net.Isolate("a", lost)
				return
			}
			for _, name := range quorum {
				w.net.Isolate(name, lost)
			}
		}
		least := lanTTL
		for round := range 20 {
			cut(round, true)
			for range 20 {
				time.Sleep(lanTTL / 60)
				least = min(least, held.Remaining())
			}
			cut(round, false)
			if err := context.Cause(held.Context()); err != nil {
				t.Fatalf("round %d: %v, want it held", round, err)
			}
			time.Sleep(lanTTL)
			if left := held.Remaining(); left < lanTTL/2 {
				t.Errorf("round %d: remaining %v at rest, want at least T/2", round, left)
			}
		}
		t.Logf("least remaining %v with the quorum of %v cut off for T/3 ten times, and all ten times", least, quorum)
		mustUnlock(t, held)
	})
}
