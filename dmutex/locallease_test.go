package dmutex

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex/lab/testbed"
	"github.com/treequorum/dmutex/dmutex/lab/testutil"
	"github.com/treequorum/dmutex/dmutex/status"
)

// slowWriter is a process whose writes take some time, and which can be frozen during a write.
type slowWriter struct {
	delay  atomic.Int64
	frozen atomic.Bool
}

type slowConn struct {
	net.Conn
	process *slowWriter
}

func (c slowConn) Write(p []byte) (int, error) {
	if time.Sleep(time.Duration(c.process.delay.Load())); c.process.frozen.Load() {
		return len(p), nil
	}
	return c.Conn.Write(p)
}

// withSlowWriter runs a test with a client whose writes take a millisecond.
func withSlowWriter(t *testing.T, test func(t *testing.T, client, member *Node, process *slowWriter)) {
	synctest.Test(t, func(t *testing.T) {
		cl, process := newCluster(t, options{members: 3, tcp: true}).startAll(), new(slowWriter)
		process.delay.Store(int64(time.Millisecond))
		client := cl.start("client", withDial(func(ctx context.Context, to netip.AddrPort) (net.Conn, error) {
			conn, err := cl.dial(ctx, to)
			return slowConn{conn, process}, err
		}))
		wantError(t, client.WaitReady(t.Context()), nil)
		test(t, client, cl.members()[0], process)
	})
}

// A serverless function is frozen as soon as it has returned.
func TestLockIsFreeIfTheProcessFreezesAfterTheCall(t *testing.T) {
	work := func(context.Context, *Lease) error { time.Sleep(briefLease); return nil }
	for name, call := range map[string]func(client, member *Node) error{
		"Do":     func(n, _ *Node) error { return n.Mutex("l").Do(context.Background(), work) },
		"reader": func(n, _ *Node) error { return n.Mutex("l", WithShared()).Do(context.Background(), work) },
		"slot":   func(n, _ *Node) error { return n.Mutex("l", WithLimit(3)).Do(context.Background(), work) },
		"Update": func(n, _ *Node) error { return n.Mutex("l").Update(context.Background(), increment) },
		"LockAll": func(n, _ *Node) error {
			held, err := LockAll(context.Background(), n.Mutex("k"), n.Mutex("l"))
			time.Sleep(briefLease)
			return unlocked(held, err)
		},
		"DoOnce": func(n, _ *Node) error {
			return errorOf(n.Mutex("l").DoOnce(context.Background(), Schedule{Period: "daily"}, succeed))
		},
		"failed wait": func(n, member *Node) error {
			return member.Mutex("l").Do(context.Background(), func(context.Context, *Lease) error {
				if err := n.Mutex("l", WithMaxWait(5*tcpRoundTrip)).Do(context.Background(), succeed); !errors.Is(err, ErrBusy) {
					return errors.Join(errors.New("the lock is not busy"), err)
				}
				return nil
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			withSlowWriter(t, func(t *testing.T, client, member *Node, process *slowWriter) {
				wantError(t, call(client, member), nil)
				process.frozen.Store(true)
				time.Sleep(2 * tcpRoundTrip)
				wantError(t, member.Mutex("l").TryDo(t.Context(), succeed), nil)
			})
		})
	}
}

func TestUnlockWaitsOnlyBrieflyForABlockedConnection(t *testing.T) {
	withSlowWriter(t, func(t *testing.T, client, _ *Node, process *slowWriter) {
		lease := mustLock(t, client.Mutex("l"))
		time.Sleep(tcpRoundTrip)
		process.delay.Store(int64(time.Second))
		began := time.Now()
		if mustUnlock(t, lease); time.Since(began) != releaseTimeout {
			t.Errorf("Unlock took %v, want %v", time.Since(began), releaseTimeout)
		}
	})
}

// warnings collects the status.EventLosing and status.EventRenewed events of n01.
type warnings struct{ events []status.Event }

func (w *warnings) listen(c *Config) {
	c.OnEvent = func(e status.Event) {
		if c.Name == "n01" && (e.Kind == status.EventLosing || e.Kind == status.EventRenewed) {
			w.events = append(w.events, e)
		}
	}
}

func isLosing(l *Lease) bool {
	since := time.Duration(newProxyLease(l).Renewal().Since)
	return since > 0
}

// The warning must come early enough for "dmutex lock", which stops its command a sixth of the
// lease TTL before the deadline. The warning and the loss both name the members that do not answer.
func TestLosingEventPrecedesTheLoss(t *testing.T) {
	for _, tt := range []struct {
		name string
		opts []Option
		held time.Duration // how long the lock is held before the partition
		lead time.Duration // the least time between the warning and the loss
	}{
		{"by grants of a majority", []Option{WithLongHold()}, 2 * time.Second, 3 * time.Second / 6},
		{"by votes", nil, 100 * time.Millisecond, 90 * time.Millisecond},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var seen warnings
				cl := newCluster(t, options{members: 3}).startEach(seen.listen)
				defer cl.close()
				lease := mustLock(t, cl.node(1).Mutex("x", tt.opts...))
				ended := lease.Context()
				time.Sleep(tt.held)
				cl.net.SetOffline("n01", true)
				testutil.Receive(t, ended.Done())
				lostAt := time.Now()
				synctest.Wait() // Wait for the callback.
				if len(seen.events) != 1 {
					t.Fatalf("%d warnings: %+v, want 1", len(seen.events), seen.events)
				}
				warning, lead := seen.events[0], lostAt.Sub(seen.events[0].Time)
				if lead != warning.Remaining {
					t.Errorf("warned %v before the loss, but Remaining was %v", lead, warning.Remaining)
				}
				if lead < tt.lead {
					t.Errorf("warned %v before the loss, want %v at least", lead, tt.lead)
				}
				others := []string{"n02", "n03"}
				if !slices.Equal(warning.Missing, others) {
					t.Errorf("missing %v, want %v", warning.Missing, others)
				}
				var lost *Error
				if !errors.As(context.Cause(ended), &lost) || lost.Reason != status.ReasonPartitioned {
					t.Fatalf("cause %v, want status.ReasonPartitioned", context.Cause(ended))
				}
				if got, want := time.Duration(lost.Since), warning.Unrenewed+lead; got != want {
					t.Errorf("not renewed for %v, want %v", got, want)
				}
				if !slices.Equal(lost.Missing, others) {
					t.Errorf("the loss says that %v are missing, want %v", lost.Missing, others)
				}
			})
		})
	}
}

func TestRenewedEventFollowsLosingIfThePartitionHeals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var seen warnings
		cl := newCluster(t, options{members: 3}).startEach(seen.listen)
		defer cl.close()
		lease := mustLock(t, cl.node(1).Mutex("x", WithLongHold()))
		time.Sleep(2 * time.Second)
		for i := range 3 {
			cl.net.SetOffline("n01", true)
			time.Sleep(1800 * time.Millisecond) // The lease lasts 2.7 seconds without a renewal.
			if !isLosing(lease) {
				t.Errorf("partition %d: the lease is not reported as about to be lost", i)
			}
			cl.net.SetOffline("n01", false)
			time.Sleep(3 * time.Second)
			if isLosing(lease) {
				t.Errorf("healed %d: the lease is still about to be lost", i)
			}
		}
		synctest.Wait() // Wait for the callback.
		if len(seen.events) != 6 {
			t.Fatalf("got %d events: %+v, want 3 pairs of status.EventLosing and status.EventRenewed", len(seen.events), seen.events)
		}
		for i, events := range seen.events {
			if (events.Kind == status.EventRenewed) != (i%2 == 1) {
				t.Errorf("number %d: %v: warnings and their ends must alternate", i, events.Kind)
			}
		}
		mustUnlock(t, lease)
	})
}

// Votes for the tree last a third of the lease TTL. They are therefore renewed in time as long as a
// round trip takes at most a sixth of it.
func TestNoLosingEventOnASlowButSteadyNetwork(t *testing.T) {
	for _, oneWay := range []time.Duration{10 * time.Millisecond, 150 * time.Millisecond, 250 * time.Millisecond} {
		synctest.Test(t, func(t *testing.T) {
			cl := newCluster(t, options{members: 5})
			cl.net.SetAll(testbed.Link{Delay: oneWay})
			var seen warnings
			cl.startEach(seen.listen)
			defer cl.close()
			time.Sleep(testTTL) // The first start takes several round trips.
			for range 20 {
				lease := mustLock(t, cl.node(1).Mutex("x"))
				time.Sleep(2 * time.Second)
				mustUnlock(t, lease)
			}
			synctest.Wait() // Wait for the callback.
			// With longer delays, votes hardly outlast their renewal.
			if len(seen.events) != 0 && oneWay < 200*time.Millisecond {
				t.Errorf("one way %v: %d warnings, want none: %+v", oneWay, len(seen.events), seen.events[0])
			}
		})
	}
}

// In mike-marcacci/node-redlock#296, validity was counted from the first attempt, so a lease could
// have expired by the time it was granted.
// https://github.com/mike-marcacci/node-redlock/issues/296
// https://github.com/mike-marcacci/node-redlock/issues/299
func TestLeaseIsFreshAfterALongWait(t *testing.T) {
	const ttl = time.Second
	least := ttl
	synctest.Test(t, func(t *testing.T) {
		cl := newCluster(t, options{members: 3}).startEach(func(c *Config) { c.LeaseTTL = ttl })
		defer cl.close()
		waiter := cl.client("waiter")
		for hold := 1200 * time.Millisecond; hold < 5*time.Second; hold += 3800 * time.Millisecond / time.Duration(scaled(100)) {
			held := mustLock(t, cl.node(1).Mutex("x"))
			begin := time.Now()
			next := lockLater(t.Context(), waiter.Mutex("x"))
			time.Sleep(hold)
			mustUnlock(t, held)
			g := testutil.Receive(t, next)
			if g.err != nil || g.at.Sub(begin) < hold {
				t.Fatalf("the waiter: %v after %v, want the lock after %v", g.err, g.at.Sub(begin), hold)
			}
			left := g.lease.Remaining()
			least = min(least, left)
			// A lease lasts 90% of the TTL from the waiter's last keep-alive. A standby sends one
			// every quarter of the TTL, and the grant takes a round trip.
			if limit := ttl*9/10 - ttl/4 - 2*oneWay; left < limit {
				t.Errorf("remaining %v after a wait of %v, want at least %v", left, hold, limit)
			}
			time.Sleep(ttl/8 + 2*oneWay)
			if left := g.lease.Remaining(); left < ttl*9/10-ttl/8-ttl/16-2*oneWay {
				t.Errorf("remaining %v one renewal later, want little less", left)
			}
			mustUnlock(t, g.lease)
			time.Sleep(oneWay)
		}
	})
	t.Logf("the least remaining time after Lock was %v of %v", least, ttl)
}

// In redisson/redisson#775, one failed renewal ended all further renewals.
// https://github.com/redisson/redisson/issues/775
func TestRenewalsContinueAfterFailures(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl := newCluster(t, options{members: 7}).startAll()
		defer cl.close()
		held := cl.holdByOnePath()
		quorum := cl.tap.Granters("a", testutil.Unrotated("x"))
		cut := func(round int, lost bool) {
			if round%2 == 1 { // Partition the holder from all members, now that it has spare grants.
				cl.net.SetOffline("a", lost)
				return
			}
			for _, name := range quorum {
				cl.net.SetOffline(name, lost)
			}
		}
		least := testTTL
		for round := range 20 {
			cut(round, true)
			for range 20 {
				time.Sleep(testTTL / 60)
				least = min(least, held.Remaining())
			}
			cut(round, false)
			if err := context.Cause(held.Context()); err != nil {
				t.Fatalf("round %d: %v, want it held", round, err)
			}
			time.Sleep(testTTL)
			if left := held.Remaining(); left < testTTL/2 {
				t.Errorf("round %d: remaining %v at rest, want at least half the lease TTL", round, left)
			}
		}
		t.Logf("least remaining %v with the quorum of %v partitioned ten times, and with all members partitioned ten times", least, quorum)
		mustUnlock(t, held)
	})
}

// A lease that depends on votes for the tree never has more than a third of the lease TTL left, so
// Remaining must not lag behind the core.
func TestDeadlineThatDependsOnVotesIsCurrent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl := newCluster(t, options{members: 7}).startAll()
		defer cl.close()
		for _, name := range []string{"n04", "n02", "n01"} {
			cl.hosts.Crash(name)
		}
		lease := mustLock(t, cl.node(6).Mutex(testutil.Unrotated("x")))
		time.Sleep(10 * oneWay) // Until now, the votes were only renewed at the slower rate of a waiter.
		least := time.Hour
		for range 4000 {
			time.Sleep(5 * time.Millisecond)
			least = min(least, lease.Remaining())
		}
		// A vote lasts 900 ms, is renewed every 125 ms, and needs a round trip of 20 ms.
		if want := 700 * time.Millisecond; least < want {
			t.Errorf("remaining %v at one moment of 20 s, want at least %v", least, want)
		}
		mustUnlock(t, lease)
	})
}

// The node keeps the lock of an overdue lease for another lease TTL. A partition during that time
// must not cause a warning about the lease, whose loss was already reported.
func TestNoLosingEventAfterTheLoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var seen warnings
		cl := newCluster(t, options{members: 3}).startEach(seen.listen)
		defer cl.close()
		lostAt(t, mustLock(t, cl.node(1).Mutex("x", WithLongHold(), WithMaxHold(time.Second))), status.ReasonOverdue)
		cl.net.SetOffline("n01", true)
		synctest.Sleep(2 * testTTL)
		if len(seen.events) > 0 {
			t.Errorf("got %+v after the loss, want no event", seen.events)
		}
	})
}
