package local_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/lab/rig"
	"github.com/treequorum/dmutex/dmutex/lab/testbed"
	"github.com/treequorum/dmutex/dmutex/lab/testutil"
	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

// In hazelcast/hazelcast#8647, lock requests blocked forever after members had been paused for
// minutes.
// https://github.com/hazelcast/hazelcast/issues/8647
func TestPausedMembersLeaveNoCallBlocked(t *testing.T) {
	testsize.SkipUnlessFull(t)
	synctest.Test(t, func(t *testing.T) {
		cl := rig.New(t, rig.Options{Members: 7}).StartAll()
		defer cl.Close()
		const names = 5
		away := 5 * time.Minute
		if !rig.FullSize {
			away = time.Minute
		}
		var resources [names]*testutil.Resource
		var stops []func()
		for i := range names {
			resources[i] = testutil.NewResource(t)
			stops = append(stops, visitors(t, resources[i], fmt.Sprint(i), 250*time.Millisecond, 30*time.Second,
				cl.Node(1), cl.Node(i%3+2), cl.Node(5), cl.Node(6), cl.Node(7)))
		}
		time.Sleep(5 * time.Second)
		paused := cl.Peers[4:]
		began := time.Now()
		var resumed []<-chan struct{}
		hanging := make(chan rig.LockResult, len(paused))
		for _, p := range paused {
			resumed = append(resumed, pause(cl.Hosts.Node(p.Name), away))
			ctx, cancel := context.WithTimeout(context.Background(), 2*away)
			defer cancel()
			go func() { hanging <- <-rig.LockLater(ctx, cl.Hosts.Node(p.Name).Mutex("other")) }()
		}
		var before [names]int
		for i, r := range resources {
			before[i] = r.Total()
			r.Gap()
		}
		time.Sleep(away * 4 / 5)
		for i, r := range resources {
			gap := r.Gap()
			t.Logf("lock %d: %d visits while three were paused, at most %v apart", i, r.Total()-before[i], gap)
			if gap > rig.TestTTL*11/10+2*time.Second {
				t.Errorf("lock %d: %v without a visit while a majority ran", i, gap)
			}
		}
		for _, c := range resumed {
			<-c
		}
		if took := time.Since(began); took < away {
			t.Errorf("paused for %v only", took)
		}
		for range paused {
			if g := <-hanging; g.Err != nil {
				t.Errorf("a call made while its node was paused: %v", g.Err)
			} else {
				t.Logf("a call on a paused node acquired the lock %v after the node resumed", g.At.Sub(began.Add(away)))
				rig.MustUnlock(t, g.Lease)
			}
		}
		time.Sleep(20 * time.Second)
		for _, stop := range stops {
			stop() // This waits for the calls in progress, which time out after 30 seconds.
		}
		for i, r := range resources {
			if gap := r.Gap(); gap > time.Minute {
				t.Errorf("lock %d was stuck for %v", i, gap)
			}
			rig.MustUnlock(t, rig.MustLock(t, cl.Node(1).Mutex(fmt.Sprint(i))))
		}
		time.Sleep(10 * time.Second)
		expectNoState(cl)
	})
}

// The cost of a thousand waiting callers does not grow over time. Canceled callers return at once,
// and all other callers are served after the partition has healed.
func TestManyCallersOutlastTheLossOfTheQuorum(t *testing.T) {
	testsize.LeaveToCI(t)
	const callers = 1000
	synctest.Test(t, func(t *testing.T) {
		cl := rig.New(t, rig.Options{Members: 7}).StartAll()
		defer cl.Close()
		for _, p := range cl.Peers[3:] {
			cl.Net.SetOffline(p.Name, true)
		}
		time.Sleep(rig.TestTTL)
		ctx, cancel := context.WithCancel(t.Context())
		var canceled, served sync.WaitGroup
		var late time.Duration
		var at time.Time
		var mu sync.Mutex
		for i := range callers {
			m := cl.Node(i%3 + 1).Mutex(fmt.Sprint(i % 10))
			if i%20 >= 10 {
				served.Go(func() { rig.MustUnlock(t, rig.MustLockWithin(t, m, 10*time.Minute)) })
				continue
			}
			canceled.Go(func() {
				_, err := m.Lock(ctx)
				if !errors.Is(err, context.Canceled) || !errors.Is(err, dmutex.ErrNoQuorum) {
					t.Errorf("canceled call: %v, want canceled, and no quorum", err)
				}
				mu.Lock()
				defer mu.Unlock()
				late = max(late, time.Since(at))
			})
		}
		span := func() (messages uint64, goroutines int) {
			before := sentBy(cl)
			time.Sleep(20 * time.Second)
			return sentBy(cl) - before, runtime.NumGoroutine()
		}
		time.Sleep(10 * time.Second)
		early, before := span()
		time.Sleep(30 * time.Second)
		mu.Lock()
		at = time.Now()
		mu.Unlock()
		cancel()
		canceled.Wait()
		if late != 0 {
			t.Errorf("canceled calls returned after %v, want at once", late)
		}
		time.Sleep(40 * time.Second)
		after, left := span()
		t.Logf("messages a second of 7 nodes: %.1f early, %.1f after 100s; goroutines %d, then %d", float64(early)/20, float64(after)/20, before, left)
		if after > early*11/10 || early > 20*500 {
			t.Errorf("%d messages in 20s, then %d: want no more, and at most 500 a second", early, after)
		}
		if before-left < callers/2 {
			t.Errorf("%d goroutines before half of the callers were canceled and %d afterwards, want one fewer for each", before, left)
		}
		healed := time.Now()
		for _, p := range cl.Peers[3:] {
			cl.Net.SetOffline(p.Name, false)
		}
		served.Wait()
		took := time.Since(healed)
		t.Logf("the other %d were all served %v after healing", callers/2, took)
		if took > time.Minute {
			t.Errorf("served %v after healing, want within a minute", took)
		}
		time.Sleep(time.Second)
		expectNoState(cl)
	})
}

// In docker/libkv#186, a client repeated a request whose response was lost, and two clients then
// held the lock.
// https://github.com/docker/libkv/issues/186
func TestLostGrantsDoNotCauseTwoHolders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl := rig.New(t, rig.Options{Members: 3}).StartAll()
		defer cl.Close()
		a, b := cl.Client("a"), cl.Client("b")
		lost := make(map[string]node.Message) // the first Grant of each member for each request of client a
		cl.Tap.Set(func(m *node.Message) bool {
			key := fmt.Sprint(m.From, m.ID)
			if m.To != "a" || m.Type != node.MsgGrant || lost[key].Type == m.Type {
				return false
			}
			lost[key] = *m
			return true
		}, nil)
		again := 0
		cl.Tap.Observe(func(m *node.Message) {
			if first := lost[fmt.Sprint(m.From, m.ID)]; m.To == "a" && m.Type == node.MsgGrant && m.Number == first.Number {
				again++
			}
		})
		r := testutil.NewResource(t)
		stop := visitors(t, r, "x", 5*time.Millisecond, rig.TestTTL/2, b)
		visits := 0
		for i := range 200 {
			// Half of the calls time out before their Request is repeated.
			ctx, cancel := context.WithTimeout(t.Context(), time.Duration(i%2*15+1)*100*time.Millisecond)
			if err := visit(ctx, r, a.Mutex("x"), 5*time.Millisecond); err == nil {
				visits++
			} else if !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("a: %v", err)
			}
			cancel()
		}
		stop()
		cl.Tap.Set(nil, nil)
		cl.Tap.Observe(nil)
		t.Logf("%d Grants lost, %d sent again, a in %d times of 200 calls, b %d times", len(lost), again, visits, r.Visits()["b"])
		if len(lost) < 200 || again < 50 || visits < 50 || r.Visits()["b"] < 50 {
			t.Error("want at least 200 lost, 50 of them sent again, and both in 50 times")
		}
		time.Sleep(time.Second)
		expectNoState(cl)
	})
}

// In bparli/dmutex#7, a release that overtook its own request corrupted the queue, and a release
// did not wake the next waiter.
// https://github.com/bparli/dmutex/issues/7
func TestHandoffsSurviveReorderedAndDuplicatedMessages(t *testing.T) {
	const most = time.Second // the longest one-way delay
	handoffs := scaled(1000)
	for _, members := range testsize.First(1, []int{3, 7}) {
		t.Run(fmt.Sprint(members), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cl := rig.New(t, rig.Options{Members: members})
				cl.Net.SetAll(testbed.Link{Jitter: most})
				cl.Net.SetDisorder(testbed.Disorder{Duplicate: 1, Reorder: true})
				// With this TTL, a round trip of 2 seconds does not count as late.
				cl.StartEach(func(c *dmutex.Config) { c.LeaseTTL = 50 * time.Second })
				defer cl.Close()
				released := make(map[string]bool)
				overtaken := 0
				cl.Tap.Observe(func(m *node.Message) {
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
				for lock := range slowest { // Ten locks run concurrently, to save virtual time.
					wg.Go(func() { slowest[lock] = passOn(cl, t, fmt.Sprint(lock), max(1, handoffs/len(slowest))) })
				}
				wg.Wait()
				cl.Tap.Observe(nil)
				worst := time.Duration(0)
				for _, s := range slowest {
					worst = max(worst, s)
				}
				t.Logf("%d handoffs, the slowest %v; %d Requests arrived after their own Release", handoffs, worst, overtaken)
				if worst > 10*most {
					t.Errorf("a handoff took %v, want at most ten one-way delays", worst)
				}
				if overtaken == 0 && rig.FullSize {
					t.Error("no Request arrived after its own Release, want some")
				}
				time.Sleep(5 * most)
				expectNoState(cl)
			})
		})
	}
}

// giveUp requests a held lock, and cancels the request while its messages are in flight.
func giveUp(cl *rig.Cluster, t *testing.T, n *dmutex.Node, lock string) {
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if _, err := n.Mutex(lock).Lock(ctx); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("the lock that is held: %v, want an error when the context ends", err)
	}
}

// passOn hands a lock from member to member. Each member requests the lock before the previous one
// releases it, while a third member requests it and cancels. It returns the slowest handoff.
func passOn(cl *rig.Cluster, t *testing.T, lock string, times int) (slowest time.Duration) {
	held := rig.MustLock(t, cl.Node(1).Mutex(lock))
	for i := range times {
		next := rig.LockLater(t.Context(), cl.Node((i+1)%len(cl.Peers)+1).Mutex(lock))
		giveUp(cl, t, cl.Node((i+2)%len(cl.Peers)+1), lock)
		// This is often shorter than the delay of a message.
		time.Sleep(time.Duration(1+i%2*19) * 100 * time.Millisecond)
		rig.ExpectWaiting(t, next, "it is held")
		freed := time.Now()
		rig.MustUnlock(t, held)
		g := testutil.Receive(t, next)
		if g.Err != nil {
			t.Error(g.Err)
			return slowest
		}
		slowest = max(slowest, g.At.Sub(freed))
		held = g.Lease
	}
	rig.MustUnlock(t, held)
	return slowest
}

// visit uses a resource under the lock until hold has passed or the lock is lost.
func visit(ctx context.Context, r *testutil.Resource, m *dmutex.Mutex, hold time.Duration) error {
	lease, err := m.Lock(ctx)
	if err != nil {
		return err
	}
	leave := r.Enter(rig.NodeOf(lease))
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
				err := visit(ctx, r, n.Mutex(lock), hold)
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

func TestTimedOutLockNamesTheHolderAndLeavesNoState(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl := rig.New(t, rig.Options{Members: 3}).StartAll()
		defer cl.Close()
		lease := rig.MustLock(t, cl.Node(1).Mutex("x", dmutex.WithLabel("job"), withPID(7)))
		ctx, cancel := context.WithTimeout(t.Context(), 1500*time.Millisecond)
		defer cancel()
		begin := time.Now()
		_, err := cl.Node(2).Mutex("x").Lock(ctx)
		if took := time.Since(begin); took != 1500*time.Millisecond {
			t.Errorf("Lock returned after %v, want 1.5s, when its context ended", took)
		}
		var busy *dmutex.Error
		if !errors.As(err, &busy) || !errors.Is(err, dmutex.ErrBusy) || !errors.Is(err, context.DeadlineExceeded) || busy.Holder != "n01" {
			t.Errorf("error %v, want busy, held by n01, and the deadline", err)
		}
		if !busy.Holds || busy.Label != "job" || busy.PID != 7 {
			t.Errorf("held by %q of process %d (%v), want job of process 7", busy.Label, busy.PID, busy.Holds)
		}
		rig.MustUnlock(t, lease)
		time.Sleep(time.Second)
		expectNoState(cl)
	})
}

// In hazelcast/hazelcast#5261, a call acquired the lock after it had reported a timeout.
// https://github.com/hazelcast/hazelcast/issues/5261
// https://github.com/hazelcast/hazelcast/issues/7343
func TestTimedOutLockDoesNotAcquireLater(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const patience = 100 * time.Millisecond
		cl := rig.New(t, rig.Options{Members: 3}).StartAll() // n02 is the root.
		defer cl.Close()
		a, b := cl.Client("a"), cl.Client("b")
		cl.Net.Set("a", "n02", testbed.Link{Delay: 3 * patience})
		var arrived atomic.Bool
		cl.Tap.Observe(func(m *node.Message) {
			if m.From == "a" && m.To == "n02" && m.Type == node.MsgRequest {
				arrived.Store(true)
			}
		})
		ctx, cancel := context.WithTimeout(t.Context(), patience)
		defer cancel()
		begin := time.Now()
		if _, err := a.Mutex(testutil.Unrotated("x")).Lock(ctx); !errors.Is(err, context.DeadlineExceeded) || time.Since(begin) != patience {
			t.Fatalf("lock: %v after %v, want an error after %v", err, time.Since(begin), patience)
		}
		lease := rig.MustLock(t, b.Mutex(testutil.Unrotated("x")))
		if took := time.Since(begin); took > patience+2*rig.OneWay {
			t.Errorf("b acquired the lock %v after a's call, want the timeout of %v and a round trip", took, patience)
		}
		if arrived.Load() {
			t.Fatal("a's Request was at the root before b acquired the lock: it was not delayed")
		}
		time.Sleep(5 * rig.TestTTL)
		if a.Status().Acquired != 0 || lease.Remaining() == 0 || !arrived.Load() {
			t.Errorf("a took the lock %d times, b has %v left, the late Request arrived: %v; want 0, some, and true",
				a.Status().Acquired, lease.Remaining(), arrived.Load())
		}
		rig.MustUnlock(t, lease)
		time.Sleep(time.Second)
		expectNoState(cl)
		begin = time.Now() // With a longer timeout, the other two members form the quorum.
		rig.MustUnlock(t, rig.MustLock(t, a.Mutex(testutil.Unrotated("x"))))
		t.Logf("with the root's inbound late by %v, a lock took %v", 3*patience, time.Since(begin))
	})
}

// In etcd-io/etcd#10111 and #18082, canceled calls returned late or without an error, and their
// requests stayed in the queue.
// https://github.com/etcd-io/etcd/issues/10111
// https://github.com/etcd-io/etcd/issues/18082
// https://github.com/blnkfinance/blnk/issues/354
func TestCanceledLockReturnsAtOnceAndLeavesNoState(t *testing.T) {
	rnd := rand.New(rand.NewPCG(17, 0))
	worst, count := time.Duration(0), 0
	for round := range 60 {
		blackHole, contended := round%3 == 1, round%3 == 2
		synctest.Test(t, func(t *testing.T) {
			cl := rig.New(t, rig.Options{Members: 3}).StartAll()
			defer cl.Close()
			a, b := cl.Client("a"), cl.Client("b")
			var held *dmutex.Lease
			if contended {
				held = rig.MustLock(t, b.Mutex("x"))
			}
			ctx, cancel := context.WithCancel(context.Background())
			after := time.Duration(rnd.Int64N(int64(2 * rig.OneWay)))
			if round%2 == 0 && (blackHole || contended) {
				after = time.Duration(rnd.Int64N(int64(2 * rig.TestTTL)))
			}
			if blackHole && round%4 == 0 {
				time.AfterFunc(after/2, func() { cl.Net.SetOffline("a", true) })
			} else if blackHole {
				cl.Net.SetOffline("a", true)
			}
			next := rig.LockLater(ctx, a.Mutex("x"))
			time.Sleep(after)
			canceled := time.Now()
			cancel()
			g := testutil.Receive(t, next)
			if g.Lease != nil { // The call succeeded before it was canceled.
				cl.Net.SetOffline("a", false)
				_ = g.Lease.Unlock()
				return
			}
			count++
			took := g.At.Sub(canceled)
			if !errors.Is(g.Err, context.Canceled) || took != 0 || errors.Is(g.Err, dmutex.ErrBusy) && !contended {
				t.Errorf("round %d, canceled after %v: %v after another %v, want canceled and at once", round, after, g.Err, took)
			}
			if late := after > rig.TestTTL/2; contended && late && !errors.Is(g.Err, dmutex.ErrBusy) || blackHole && late && !errors.Is(g.Err, dmutex.ErrNoQuorum) {
				t.Errorf("round %d: %v, want the reason for the wait", round, g.Err)
			}
			if !blackHole && !contended {
				time.Sleep(2 * rig.OneWay) // A Grant that was in flight is released.
				expectNoState(cl)
			}
			cl.Net.SetOffline("a", false)
			healed := time.Now()
			if held != nil {
				rig.MustUnlock(t, held)
			}
			rig.MustUnlock(t, rig.MustLock(t, b.Mutex("x")))
			worst = max(worst, time.Since(healed))
			if took := time.Since(healed); took > 2*time.Second {
				t.Errorf("round %d: the lock was acquired %v after the partition healed, want at most 2s", round, took)
			}
		})
	}
	t.Logf("%d canceled calls; the lock was free %v after the partition healed at the latest", count, worst)
	if count < 40 {
		t.Errorf("only %d calls of 60 were canceled before they had the lock, want 40", count)
	}
}

func TestErrorsMatchTheContextsErrorAndItsCause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl := rig.New(t, rig.Options{Members: 3}).StartAll()
		defer cl.Close()
		mine := errors.New("mine")
		ctx, cancel := context.WithCancelCause(t.Context())
		cancel(mine)
		if _, err := cl.Node(1).Mutex("x").Lock(ctx); !errors.Is(err, context.Canceled) || !errors.Is(err, mine) {
			t.Errorf("lock with an ended context: %v, want canceled and its cause", err)
		}
	})
}
