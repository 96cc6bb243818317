package dmutex

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/quorum"
)

// The tests TestB.. replay reports of users of other software; docs/internals/TESTING.md lists
// them. These are those of members that forget, and of quorums that do not meet.

// lanTTL is T of the default settings.
const lanTTL = 3 * time.Second

// bare has a client hold x by three of seven members, the least that there is.
func (w *world) bare() *Lease {
	w.t.Helper()
	held := mustLock(w.t, w.client("a").Mutex("x"))
	if got := w.tap.granters("a", "x"); len(got) != 3 || !slices.Contains(got, "n04") {
		w.t.Fatalf("a holds by %v, want three members with the root", got)
	}
	return held
}

// Redlock clients have found a granter that was restarted without its memory to grant
// the same lock again.
func TestB01WipedGranterGrantsNothingForTheLeaseTime(t *testing.T) {
	for name, cut := range map[string]bool{"holder lives": false, "holder is cut off": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, 7).startPlain()
				defer w.close()
				b := w.client("b")
				held := w.bare()
				time.Sleep(lanTTL / 10)
				wiped := time.Now()
				w.restart("n04")
				var granted time.Time
				w.tap.watch(func(m *node.Message) {
					if m.From == "n04" && m.Type == node.MsgGrant && granted.IsZero() {
						granted = time.Now()
					}
				})
				w.net.Isolate("a", cut)
				next := lockLater(t.Context(), b.Mutex("x"))
				var free time.Time
				if cut {
					free = lostAt(t, held, LossPartitioned)
				} else {
					time.Sleep(3 * lanTTL)
					pending(t, next, "a holds still")
					free = time.Now()
					mustUnlock(t, held)
				}
				g := receive(t, next)
				if g.err != nil || !g.at.After(free) {
					t.Fatalf("b: %v, %v after a's hold had ended, want the lock, and later", g.err, g.at.Sub(free))
				}
				t.Logf("a's hold ended %v after the restart, b had the lock %v later", free.Sub(wiped), g.at.Sub(free))
				if limit := 2*time.Second + lanTTL*11/10; g.at.Sub(free) > limit {
					t.Errorf("b waited %v after a's hold had ended, want at most %v", g.at.Sub(free), limit)
				}
				mustUnlock(t, g.lease)
				time.Sleep(2 * lanTTL)
				mustUnlock(t, mustLock(t, b.Mutex("x", WithLongHold())))
				w.tap.watch(nil)
				if abstained := granted.Sub(wiped); granted.IsZero() || abstained < lanTTL*11/10 {
					t.Errorf("n04 granted %v after its restart, want T(1+d) = %v at least", abstained, lanTTL*11/10)
				}
			})
		})
	}
}

// A client that counts a quorum of the servers it could reach, not of all, shares the
// lock with one that reaches others.
func TestB02QuorumsAreOfAllMembersNotOfThoseReached(t *testing.T) {
	tree, err := quorum.New(7, 0)
	if err != nil {
		t.Fatal(err)
	}
	visits := howOften(1000)
	for name, cut := range map[string][]string{
		"a path": {"n01", "n02", "n04"}, "a side": {"n05", "n06", "n07"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, 7).startPlain()
				defer w.close()
				a := w.client("a")
				for _, m := range cut {
					w.link("b", m, false)
				}
				b := w.client("b")
				r := newResource(t)
				done := make(chan struct{})
				go func() {
					defer close(done)
					for range visits {
						if err := r.visit(context.Background(), a.Mutex("x"), time.Millisecond); err != nil {
							t.Errorf("a: %v", err)
						}
					}
				}()
				byMajority := 0
				for range visits {
					lease := mustLock(t, b.Mutex("x"))
					r.enter("b")
					var by quorum.Set
					for _, m := range w.tap.granters("b", "x") {
						if slices.Contains(cut, m) {
							t.Fatalf("b holds by %s, which it does not reach", m)
						}
						by = by.With(int(m[2] - '1'))
					}
					if !tree.Contains(by) {
						byMajority++
						if by.Len() < 4 {
							t.Errorf("b holds by %v: neither a quorum of the tree nor a majority of seven", by)
						}
					}
					r.leave("b")
					mustUnlock(t, lease)
				}
				receive(t, done)
				t.Logf("%v; b held by a majority without a quorum of the tree %d times", r.entries, byMajority)
				if r.entries["a"] != visits || r.entries["b"] != visits {
					t.Errorf("visits %v, want %d each", r.entries, visits)
				}
				if want := name == "a path"; (byMajority > 0) != want {
					t.Errorf("held by a majority %d times, want some: %v", byMajority, want)
				}
			})
		})
	}
}

// Two granters lose their memory and come back together with two that were down: these
// four must not grant what is held.
func TestB03GrantersComeBackEmptyWithThoseThatWereDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 7).startPlain()
		defer w.close()
		b := w.client("b")
		for _, name := range []string{"n06", "n07"} {
			w.crash(name)
		}
		time.Sleep(lanTTL)
		held := w.bare()
		forgot := w.tap.granters("a", "x")[1:] // n04, and one below it
		if !slices.Contains(forgot, "n04") {
			t.Fatalf("%v are to forget, want the root among them", forgot)
		}
		for _, name := range forgot {
			w.restart(name)
		}
		w.start("n06", plain)
		w.start("n07", plain)
		began := time.Now()
		next := lockLater(t.Context(), b.Mutex("x"))
		// Three that have not forgotten are no majority: a cannot keep the lock. Those
		// that forgot answer, so the reason is not that a was cut off.
		free := lostAt(t, held, LossExpired)
		g := receive(t, next)
		if g.err != nil || !g.at.After(free) || g.at.Sub(began) < lanTTL*11/10 {
			t.Fatalf("b: %v after %v, want the lock after the quarantine of %v and after a was told, at %v",
				g.err, g.at.Sub(began), lanTTL*11/10, free.Sub(began))
		}
		t.Logf("a was told %v after the restart, b had the lock after %v", free.Sub(began), g.at.Sub(began))
		if err := held.Unlock(); !errors.Is(err, ErrLost) {
			t.Errorf("unlock of a: %v, want ErrLost", err)
		}
		mustUnlock(t, g.lease)
	})
}

// CockroachDB nodes whose clock had been ahead before a reboot took their own past for another
// node. The network comes back late, too.
func TestClockAheadBeforeAReboot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 3)
		defer w.close()
		w.start("n01", nil)
		w.start("n03", nil)
		w.start("n02", func(c *Config) {
			c.hooks.Wall = func() time.Time { return time.Now().Add(time.Hour) }
		})
		time.Sleep(2 * lanTTL)
		mustUnlock(t, mustLock(t, w.node(2).Mutex("x")))
		crash(w.node(2))
		w.net.Isolate("n02", true)
		n := w.start("n02", nil)
		time.Sleep(10 * time.Second)
		w.net.Isolate("n02", false)
		began := time.Now()
		mustUnlock(t, mustLock(t, n.Mutex("x")))
		if took := time.Since(began); took > 2*lanTTL {
			t.Errorf("it has a lock %v after its network is back, want at most 2T = %v", took, 2*lanTTL)
		}
		time.Sleep(2 * lanTTL)
		if err := n.Ready(); err != nil {
			t.Errorf("Ready: %v", err)
		}
	})
}
