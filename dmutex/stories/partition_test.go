package stories

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/internal/hidden"
	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/dmutex/lab/testbed"
	"github.com/treequorum/dmutex/dmutex/lab/testutil"
	"github.com/treequorum/dmutex/node/lab/testsize"
	"github.com/treequorum/dmutex/quorum"
)

// In SPSCommerce/redlock-py#6, a client computed its quorum from the servers that it could reach.
// It then shared the lock with a client that reached other servers.
// https://github.com/SPSCommerce/redlock-py/issues/6
func TestQuorumsCountUnreachableMembers(t *testing.T) {
	tree, err := quorum.New(7, 0)
	if err != nil {
		t.Fatal(err)
	}
	visits := scaled(1000)
	for name, cut := range map[string][]string{
		"a path": {"n01", "n02", "n04"}, "a side": {"n05", "n06", "n07"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				tap := testbed.NewWiretap()
				cl := startCluster(t, lab.Options{Nodes: 7, Tap: tap})
				a := startClient(t, cl, "a")
				for _, m := range cut {
					cl.Network().SetConnected("b", m, false)
				}
				b := startClient(t, cl, "b")
				r := testutil.NewResource(t)
				done := make(chan struct{})
				go func() {
					defer close(done)
					for range visits {
						if err := visit(context.Background(), r, a, testutil.Unrotated("x"), time.Millisecond); err != nil {
							t.Errorf("a: %v", err)
						}
					}
				}()
				byMajority := 0
				for range visits {
					lease := mustLock(t, b.Mutex(testutil.Unrotated("x")))
					leave := r.Enter("b")
					var by quorum.Set
					for _, m := range tap.Granters("b", testutil.Unrotated("x")) {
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
					leave()
					mustUnlock(t, lease)
				}
				testutil.Receive(t, done)
				t.Logf("%v; b held by a majority without a quorum of the tree %d times", r.Visits(), byMajority)
				if r.Visits()["a"] != visits || r.Visits()["b"] != visits {
					t.Errorf("visits %v, want %d each", r.Visits(), visits)
				}
				if want := name == "a path"; (byMajority > 0) != want {
					t.Errorf("held by a majority %d times, want some: %v", byMajority, want)
				}
			})
		})
	}
}

// In Cloudflare's outage of 2 November 2020, a faulty switch let each member reach a different
// subset of the others, and leader elections continued for hours.
// https://blog.cloudflare.com/a-byzantine-failure-in-the-real-world/
func TestLocksWorkDuringPartialPartitions(t *testing.T) {
	testsize.SkipUnlessFull(t)
	ring := func(a, b, n int) bool { return (a-b+n)%n == 1 || (b-a+n)%n == 1 }
	bridge := func(a, b, n int) bool { return a == n/2 || b == n/2 || (a < n/2) == (b < n/2) }
	leaf := func(a, b, n int) bool { return a == 0 || b == 0 || (a <= n/2) == (b <= n/2) }
	for _, c := range []struct {
		name    string
		members int
		see     func(a, b, n int) bool
		grants  bool // whether any member reaches a majority
	}{
		{"3, bridge", 3, bridge, true},
		{"7, the root is the bridge", 7, bridge, true},
		{"7, a leaf is the bridge", 7, leaf, true},
		{"7, ring", 7, ring, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cl := startCluster(t, lab.Options{Nodes: c.members})
				set := func(see func(a, b, n int) bool) {
					for a := range c.members {
						for b := range a {
							cl.Network().SetConnected(cl.Members()[a], cl.Members()[b], see(a, b, c.members))
						}
					}
				}
				var nodes []*dmutex.Node
				for i := range c.members {
					nodes = append(nodes, member(cl, i+1))
				}
				r := testutil.NewResource(t)
				stop := visitors(t, r, testutil.Unrotated("x"), 300*time.Millisecond, 10*time.Second, nodes...)
				time.Sleep(5 * time.Second)
				var broken, whole time.Duration
				inBroken := 0
				for range scaled(10) { // Alternate between 30 seconds with and without the partition.
					r.Gap()
					before := r.Total()
					set(c.see)
					time.Sleep(30 * time.Second)
					broken = max(broken, r.Gap())
					inBroken += r.Total() - before
					set(func(int, int, int) bool { return true })
					time.Sleep(30 * time.Second)
					whole = max(whole, r.Gap())
				}
				stop()
				t.Logf("%d visits, %d of them while broken; longest gap %v broken, %v whole; %v", r.Total(), inBroken, broken, whole, r.Visits())
				if limit := 2*testTTL + testTTL/2; whole > limit {
					t.Errorf("%v without a visit after healing, want at most %v", whole, limit)
				}
				if c.grants && broken > 2*testTTL+testTTL/2 {
					t.Errorf("%v without a visit while a majority is connected, want at most 2.5 lease TTLs", broken)
				}
				if !c.grants && broken < 20*time.Second {
					t.Errorf("%v without a visit while no member reaches a majority, want no visit at all", broken)
				}
			})
		})
	}
}

// In minio/minio#5092, one machine that was powered off stalled all others for minutes.
// https://github.com/minio/minio/issues/5092
func TestSilentMemberCostsOneTimeout(t *testing.T) {
	testsize.LeaveToCI(t)
	synctest.Test(t, func(t *testing.T) {
		cl := startCluster(t, lab.Options{Nodes: 7})
		n := member(cl, 3) // This leaf requests grants from n02 and from the root n04.
		locks := func(count int) (took []time.Duration) {
			for i := range count {
				begin := time.Now()
				mustUnlock(t, mustLock(t, n.Mutex(testutil.Unrotated(fmt.Sprint(i)))))
				took = append(took, time.Since(begin))
				time.Sleep(oneWay)
			}
			slices.Sort(took)
			return took
		}
		before := locks(200)
		for _, gone := range []string{"n04", "n02"} {
			cl.Network().SetOffline(gone, true)
			begin := time.Now()
			mustUnlock(t, mustLock(t, n.Mutex(testutil.Unrotated("first"))))
			first := time.Since(begin)
			time.Sleep(max(0, 2*time.Second-time.Since(begin)))
			after := locks(1000)
			t.Logf("%s down: first lock %v, then at most %v; %v before", gone, first, after[len(after)-1], before[len(before)-1])
			if limit := testTTL/24 + 4*oneWay; first > limit {
				t.Errorf("first lock %v after %s went down, want one timeout and two round trips: %v", first, gone, limit)
			}
			if worst := after[len(after)-1]; worst > 2*before[len(before)-1] {
				t.Errorf("a lock took %v from 2s after %s went down, want at most twice the %v before", worst, gone, before[len(before)-1])
			}
			cl.Network().SetOffline(gone, false)
			time.Sleep(3 * testTTL)
		}
	})
}

// The bound applies from two seconds after the member was partitioned.
func TestAnySilentMemberAtMostDoublesTheLockTime(t *testing.T) {
	testsize.LeaveToCI(t)
	for gone := 1; gone <= 7; gone++ {
		synctest.Test(t, func(t *testing.T) {
			cl := startCluster(t, lab.Options{Nodes: 7})
			worst := func() (d time.Duration) {
				for i := range 70 {
					if n := i%7 + 1; n != gone {
						begin := time.Now()
						mustUnlock(t, mustLock(t, member(cl, n).Mutex(fmt.Sprint(i))))
						d = max(d, time.Since(begin))
						time.Sleep(2 * oneWay)
					}
				}
				return d
			}
			before := worst()
			cl.Network().SetOffline(cl.Members()[gone-1], true)
			time.Sleep(2 * time.Second)
			after := worst()
			t.Logf("n%02d down: a lock took %v at most, %v before", gone, after, before)
			if after > 2*before {
				t.Errorf("n%02d down: a lock took %v, want at most twice the %v before", gone, after, before)
			}
		})
	}
}

// In minio/minio#3404, callers that waited without a quorum kept the CPU busy.
// https://github.com/minio/minio/issues/3404
func TestWaitingWithoutAQuorumIsIdle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl := newCluster(t, lab.Options{Nodes: 7})
		var reads atomic.Int64 // Each step of the loop reads the clock once.
		for _, name := range cl.Members() {
			startNode(t, cl, name, func(c *dmutex.Config) {
				if now := hidden.Pointer(c).Now; name == "n01" {
					hidden.Pointer(c).Now = func() time.Duration { reads.Add(1); return now() }
				}
			})
		}
		time.Sleep(4 * time.Second)
		for _, name := range cl.Members()[3:] {
			cl.Network().SetOffline(name, true)
		}
		time.Sleep(testTTL) // Wait until the votes of the missing members have expired.
		n := member(cl, 1)
		const callers = 100
		var wg sync.WaitGroup
		for i := range callers {
			wg.Go(func() {
				ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
				defer cancel()
				begin := time.Now()
				_, err := n.Mutex(fmt.Sprint(i % 4)).Lock(ctx)
				if took := time.Since(begin); !errors.Is(err, dmutex.ErrNoQuorum) || took != time.Minute {
					t.Errorf("lock: %v after %v, want ErrNoQuorum at its deadline", err, took)
				}
			})
		}
		time.Sleep(10 * time.Second)
		sent, read := lab.Traffic(n), reads.Load()
		time.Sleep(40 * time.Second)
		now := lab.Traffic(n)
		perSecond := float64(now.LockMessages+now.KeepAlives-sent.LockMessages-sent.KeepAlives) / 40
		turns := float64(reads.Load()-read) / 40
		t.Logf("%d callers wait: %.1f messages a second sent by their node, %.1f readings of its clock", callers, perSecond, turns)
		if perSecond > 50 || turns > 500 {
			t.Errorf("%.1f messages and %.1f readings of the clock a second, want at most 50 and 500", perSecond, turns)
		}
		wg.Wait()
	})
}

// visit uses a resource under the lock until hold has passed or the lock is lost.
func visit(ctx context.Context, r *testutil.Resource, n *dmutex.Node, lock string, hold time.Duration) error {
	lease, err := n.Mutex(lock).Lock(ctx)
	if err != nil {
		return err
	}
	leave := r.Enter(n.Name())
	select {
	case <-time.After(hold):
	case <-lease.Context().Done():
	}
	leave()
	return lease.Unlock()
}

// visitors makes each node visit the resource repeatedly. It tolerates timeouts and lost leases.
// The stop function waits for the visits in progress.
func visitors(t *testing.T, r *testutil.Resource, lock string, hold, patience time.Duration, nodes ...*dmutex.Node) (stop func()) {
	quit := make(chan struct{})
	var wg sync.WaitGroup
	for _, n := range nodes {
		wg.Go(func() {
			for {
				select {
				case <-quit:
					return
				case <-time.After(hold):
				}
				ctx, cancel := context.WithTimeout(context.Background(), patience)
				err := visit(ctx, r, n, lock, hold)
				cancel()
				if err != nil && !errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, dmutex.ErrLost) {
					t.Errorf("%s: %v", n.Name(), err)
				}
			}
		})
	}
	return func() {
		close(quit)
		wg.Wait()
	}
}
