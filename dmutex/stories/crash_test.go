package stories

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/dmutex/lab/testbed"
	"github.com/treequorum/dmutex/dmutex/lab/testutil"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/node"
)

// In go-redsync/redsync#186, a server that restarted without its state granted a held lock again.
// https://github.com/go-redsync/redsync/issues/186
func TestRestartedMemberGrantsNothingDuringItsStartupWait(t *testing.T) {
	for name, cut := range map[string]bool{"holder is connected": false, "holder is partitioned": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				tap := testbed.NewWiretap()
				cl := startCluster(t, lab.Options{Nodes: 7, NoStateDirs: true, Tap: tap})
				b := startClient(t, cl, "b")
				held := holdByOnePath(t, cl, tap)
				time.Sleep(testTTL / 10)
				wiped := time.Now()
				restart(t, cl, "n04")
				var granted time.Time
				tap.Observe(func(m *node.Message) {
					if m.From == "n04" && m.Type == node.MsgGrant && granted.IsZero() {
						granted = time.Now()
					}
				})
				cl.Network().SetOffline("a", cut)
				next := lockLater(t.Context(), b.Mutex(testutil.Unrotated("x")))
				var free time.Time
				if cut {
					free = lostAt(t, held, status.ReasonPartitioned)
				} else {
					time.Sleep(3 * testTTL)
					expectWaiting(t, next, "a still holds the lock")
					free = time.Now()
					mustUnlock(t, held)
				}
				g := testutil.Receive(t, next)
				if g.err != nil || !g.at.After(free) {
					t.Fatalf("b: %v, %v after a's lease had ended, want the lock after that", g.err, g.at.Sub(free))
				}
				t.Logf("a's lease ended %v after the restart, b acquired the lock %v later", free.Sub(wiped), g.at.Sub(free))
				if limit := 2*time.Second + testTTL*11/10; g.at.Sub(free) > limit {
					t.Errorf("b waited %v after a's lease had ended, want at most %v", g.at.Sub(free), limit)
				}
				mustUnlock(t, g.lease)
				time.Sleep(2 * testTTL)
				mustUnlock(t, mustLock(t, b.Mutex(testutil.Unrotated("x"), dmutex.WithLongHold())))
				tap.Observe(nil)
				if abstained := granted.Sub(wiped); granted.IsZero() || abstained < testTTL*11/10 {
					t.Errorf("n04 granted %v after its restart, want at least %v", abstained, testTTL*11/10)
				}
			})
		})
	}
}

// Two members lose their grants, and restart together with two members that were down. These four
// are a majority, but must not grant the held lock. The README of minio/dsync describes this case.
// https://github.com/minio/dsync
func TestMajorityWithoutStateDoesNotGrantAHeldLock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tap := testbed.NewWiretap()
		cl := startCluster(t, lab.Options{Nodes: 7, NoStateDirs: true, Tap: tap})
		b := startClient(t, cl, "b")
		for _, name := range []string{"n06", "n07"} {
			cl.Crash(name)
		}
		time.Sleep(testTTL)
		held := holdByOnePath(t, cl, tap)
		forgot := tap.Granters("a", testutil.Unrotated("x"))[1:] // These are n04 and one of its descendants.
		if !slices.Contains(forgot, "n04") {
			t.Fatalf("restarting %v, want the root among them", forgot)
		}
		for _, name := range forgot {
			restart(t, cl, name)
		}
		startNode(t, cl, "n06", nil)
		startNode(t, cl, "n07", nil)
		began := time.Now()
		next := lockLater(t.Context(), b.Mutex(testutil.Unrotated("x")))
		// The three members that kept their state are no majority, so the lease ends. The restarted
		// members do answer, so the reason is not a partition.
		free := lostAt(t, held, status.ReasonExpired)
		g := testutil.Receive(t, next)
		if g.err != nil || !g.at.After(free) || g.at.Sub(began) < testTTL*11/10 {
			t.Fatalf("b: %v after %v, want the lock after the startup wait of %v and after a's loss at %v",
				g.err, g.at.Sub(began), testTTL*11/10, free.Sub(began))
		}
		t.Logf("a was notified %v after the restart, b acquired the lock after %v", free.Sub(began), g.at.Sub(began))
		if err := held.Unlock(); !errors.Is(err, dmutex.ErrLost) {
			t.Errorf("unlock of a: %v, want ErrLost", err)
		}
		mustUnlock(t, g.lease)
	})
}

// A member restarts, and its first grant goes to a waiting client that crashes before it can yield.
// The holder must eventually receive that grant, so that it survives the loss of another member.
func TestHolderRegainsAGrantFromADeadWaiter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tap := testbed.NewWiretap()
		cl := startCluster(t, lab.Options{Nodes: 3, Tap: tap})
		ttl := leaseTTL(member(cl, 1))
		held := mustLock(t, startClient(t, cl, "holder").Mutex(testutil.Unrotated("x"), dmutex.WithLongHold()))
		waiter := startClient(t, cl, "waiter")
		cl.Crash("n02")
		cl.Network().SetConnected("holder", "n02", false) // This lets the waiter's request arrive first.
		startNode(t, cl, "n02", nil)
		time.Sleep(ttl * 3 / 2)
		granted := make(chan string, 1)
		tap.Observe(func(m *node.Message) {
			if m.Type == node.MsgGrant && m.From == "n02" && len(granted) == 0 {
				granted <- m.To
			}
		})
		go func() { _, _ = waiter.Mutex(testutil.Unrotated("x")).Lock(t.Context()) }()
		if first := testutil.Receive(t, granted); first != "waiter" {
			t.Fatalf("the first grant went to %s", first)
		}
		cl.Crash("waiter")
		cl.Network().SetConnected("holder", "n02", true)
		time.Sleep(ttl / 2)
		cl.Crash("n03")
		time.Sleep(5 * ttl)
		mustUnlock(t, held)
	})
}

// Each member crashes and restarts after the startup wait of the previous one. The holder keeps its
// lock, and no client waits for longer than a second.
func TestRollingRestartKeepsLocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl := startCluster(t, lab.Options{Nodes: 5})
		holder := startNode(t, cl, "holder", func(c *dmutex.Config) { c.Role = dmutex.RoleClient })
		client := startNode(t, cl, "client", func(c *dmutex.Config) { c.Role = dmutex.RoleClient })
		held := mustLock(t, holder.Mutex("held"))
		var worst time.Duration
		done := make(chan struct{})
		stop := make(chan struct{})
		go func() {
			defer close(done)
			for i := 0; ; i++ {
				select {
				case <-stop:
					return
				default:
				}
				begin := time.Now()
				lease := mustLock(t, client.Mutex(fmt.Sprintf("job-%d", i%5)))
				worst = max(worst, time.Since(begin))
				mustUnlock(t, lease)
				time.Sleep(20 * time.Millisecond)
			}
		}()
		for _, name := range cl.Members() {
			cl.Crash(name)
			startNode(t, cl, name, nil)
			time.Sleep(4 * time.Second)
		}
		close(stop)
		testutil.Receive(t, done)
		if err := context.Cause(held.Context()); err != nil {
			t.Errorf("the held lock: %v, want it held through all restarts", err)
		}
		mustUnlock(t, held)
		if worst > time.Second {
			t.Errorf("a client waited %v, want at most 1s", worst)
		}
	})
}

func TestLocksAndTokensResumeAfterAllMembersCrash(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl := startCluster(t, lab.Options{Nodes: 5})
		lease := mustLock(t, member(cl, 1).Mutex("x"))
		before, err := lease.Token(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range cl.Members() {
			cl.Crash(name)
		}
		time.Sleep(time.Second)
		for _, name := range cl.Members() {
			startNode(t, cl, name, nil)
		}
		begin := time.Now()
		lease = mustLock(t, member(cl, 3).Mutex("x"))
		if took, limit := time.Since(begin), 3300*time.Millisecond+time.Second; took > limit {
			t.Errorf("lock %v after all were started again, want at most %v", took, limit)
		}
		after, err := lease.Token(t.Context())
		if err != nil || after <= before {
			t.Errorf("token %d, %v; want one above %d", after, err, before)
		}
		mustUnlock(t, lease)
	})
}

// restart crashes a member, and starts it again. Only its state directory survives.
func restart(t *testing.T, cl *lab.Cluster, name string) {
	t.Helper()
	cl.Crash(name)
	startNode(t, cl, name, nil)
}

// holdByOnePath makes client a hold an unrotated lock with the grants of only three of seven
// members.
func holdByOnePath(t *testing.T, cl *lab.Cluster, tap *testbed.Wiretap) *dmutex.Lease {
	t.Helper()
	lock := testutil.Unrotated("x")
	held := mustLock(t, startClient(t, cl, "a").Mutex(lock))
	if got := tap.Granters("a", lock); len(got) != 3 || !slices.Contains(got, "n04") {
		t.Fatalf("a holds by %v, want three members with the root", got)
	}
	return held
}
