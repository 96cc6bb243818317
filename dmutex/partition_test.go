package dmutex

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex/lab/testbed"
	"github.com/treequorum/dmutex/dmutex/lab/testutil"
	"github.com/treequorum/dmutex/node"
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
				w := newWorld(t, 7).startAll()
				defer w.close()
				a := w.client("a")
				for _, m := range cut {
					w.net.SetConnected("b", m, false)
				}
				b := w.client("b")
				r := testutil.NewResource(t)
				done := make(chan struct{})
				go func() {
					defer close(done)
					for range visits {
						if err := visit(context.Background(), r, a.Mutex(testutil.Unrotated("x")), time.Millisecond); err != nil {
							t.Errorf("a: %v", err)
						}
					}
				}()
				byMajority := 0
				for range visits {
					lease := mustLock(t, b.Mutex(testutil.Unrotated("x")))
					leave := r.Enter("b")
					var by quorum.Set
					for _, m := range w.tap.Granters("b", testutil.Unrotated("x")) {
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
				w := newWorld(t, c.members).startAll()
				defer w.close()
				set := func(see func(a, b, n int) bool) {
					for a := range c.members {
						for b := range a {
							w.net.SetConnected(w.peers[a].Name, w.peers[b].Name, see(a, b, c.members))
						}
					}
				}
				var nodes []*Node
				for i := range c.members {
					nodes = append(nodes, w.node(i+1))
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

// In hazelcast/hazelcast#8647, lock requests blocked forever after members had been paused for
// minutes.
// https://github.com/hazelcast/hazelcast/issues/8647
func TestPausedMembersLeaveNoCallBlocked(t *testing.T) {
	testsize.SkipUnlessFull(t)
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 7).startAll()
		defer w.close()
		const names = 5
		away := 5 * time.Minute
		if !fullSize {
			away = time.Minute
		}
		var resources [names]*testutil.Resource
		var stops []func()
		for i := range names {
			resources[i] = testutil.NewResource(t)
			stops = append(stops, visitors(t, resources[i], fmt.Sprint(i), 250*time.Millisecond, 30*time.Second,
				w.node(1), w.node(i%3+2), w.node(5), w.node(6), w.node(7)))
		}
		time.Sleep(5 * time.Second)
		paused := w.peers[4:]
		began := time.Now()
		var resumed []<-chan struct{}
		hanging := make(chan lockResult, len(paused))
		for _, p := range paused {
			resumed = append(resumed, pause(w.hosts.Node(p.Name), away))
			ctx, cancel := context.WithTimeout(context.Background(), 2*away)
			defer cancel()
			go func() { hanging <- <-lockLater(ctx, w.hosts.Node(p.Name).Mutex("other")) }()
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
			if gap > testTTL*11/10+2*time.Second {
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
			if g := <-hanging; g.err != nil {
				t.Errorf("a call made while its node was paused: %v", g.err)
			} else {
				t.Logf("a call on a paused node acquired the lock %v after the node resumed", g.at.Sub(began.Add(away)))
				mustUnlock(t, g.lease)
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
			mustUnlock(t, mustLock(t, w.node(1).Mutex(fmt.Sprint(i))))
		}
		time.Sleep(10 * time.Second)
		w.expectNoState()
	})
}

// In minio/minio#5092, one machine that was powered off stalled all others for minutes.
// https://github.com/minio/minio/issues/5092
func TestSilentMemberCostsOneTimeout(t *testing.T) {
	testsize.LeaveToCI(t)
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 7).startAll()
		defer w.close()
		n := w.node(3) // This leaf requests grants from n02 and from the root n04.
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
			w.net.SetOffline(gone, true)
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
			w.net.SetOffline(gone, false)
			time.Sleep(3 * testTTL)
		}
	})
}

// The bound applies from two seconds after the member was partitioned.
func TestAnySilentMemberAtMostDoublesTheLockTime(t *testing.T) {
	testsize.LeaveToCI(t)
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
			w.net.SetOffline(w.peers[gone-1].Name, true)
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
		w := newWorld(t, 7)
		defer w.close()
		var reads atomic.Int64 // Each step of the loop reads the clock once.
		for _, p := range w.peers {
			w.start(p.Name, func(c *Config) {
				if now := c.inputs().Now; p.Name == "n01" {
					c.inputs().Now = func() time.Duration { reads.Add(1); return now() }
				}
			})
		}
		time.Sleep(4 * time.Second)
		for _, p := range w.peers[3:] {
			w.net.SetOffline(p.Name, true)
		}
		time.Sleep(testTTL) // Wait until the votes of the missing members have expired.
		n := w.node(1)
		const callers = 100
		var wg sync.WaitGroup
		for i := range callers {
			wg.Go(func() {
				ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
				defer cancel()
				begin := time.Now()
				_, err := n.Mutex(fmt.Sprint(i % 4)).Lock(ctx)
				if took := time.Since(begin); !errors.Is(err, ErrNoQuorum) || took != time.Minute {
					t.Errorf("lock: %v after %v, want ErrNoQuorum at its deadline", err, took)
				}
			})
		}
		time.Sleep(10 * time.Second)
		sent, read := traffic(n), reads.Load()
		time.Sleep(40 * time.Second)
		now := traffic(n)
		perSecond := float64(now.LockMessages+now.KeepAlives-sent.LockMessages-sent.KeepAlives) / 40
		turns := float64(reads.Load()-read) / 40
		t.Logf("%d callers wait: %.1f messages a second sent by their node, %.1f readings of its clock", callers, perSecond, turns)
		if perSecond > 50 || turns > 500 {
			t.Errorf("%.1f messages and %.1f readings of the clock a second, want at most 50 and 500", perSecond, turns)
		}
		wg.Wait()
	})
}

// The cost of a thousand waiting callers does not grow over time. Canceled callers return at once,
// and all other callers are served after the partition has healed.
func TestManyCallersOutlastTheLossOfTheQuorum(t *testing.T) {
	const callers = 1000
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 7).startAll()
		defer w.close()
		for _, p := range w.peers[3:] {
			w.net.SetOffline(p.Name, true)
		}
		time.Sleep(testTTL)
		ctx, cancel := context.WithCancel(t.Context())
		var canceled, served sync.WaitGroup
		var late time.Duration
		var at time.Time
		var mu sync.Mutex
		for i := range callers {
			m := w.node(i%3 + 1).Mutex(fmt.Sprint(i % 10))
			if i%20 >= 10 {
				served.Go(func() { mustUnlock(t, mustLockWithin(t, m, 10*time.Minute)) })
				continue
			}
			canceled.Go(func() {
				_, err := m.Lock(ctx)
				if !errors.Is(err, context.Canceled) || !errors.Is(err, ErrNoQuorum) {
					t.Errorf("canceled call: %v, want canceled, and no quorum", err)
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
		for _, p := range w.peers[3:] {
			w.net.SetOffline(p.Name, false)
		}
		served.Wait()
		took := time.Since(healed)
		t.Logf("the other %d were all served %v after healing", callers/2, took)
		if took > time.Minute {
			t.Errorf("served %v after healing, want within a minute", took)
		}
		time.Sleep(time.Second)
		w.expectNoState()
	})
}

// In docker/libkv#186, a client repeated a request whose response was lost, and two clients then
// held the lock.
// https://github.com/docker/libkv/issues/186
func TestLostGrantsDoNotCauseTwoHolders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 3).startAll()
		defer w.close()
		a, b := w.client("a"), w.client("b")
		lost := make(map[string]node.Message) // the first Grant of each member for each request of client a
		w.tap.Set(func(m *node.Message) bool {
			key := fmt.Sprint(m.From, m.ID)
			if m.To != "a" || m.Type != node.MsgGrant || lost[key].Type == m.Type {
				return false
			}
			lost[key] = *m
			return true
		}, nil)
		again := 0
		w.tap.Observe(func(m *node.Message) {
			if first := lost[fmt.Sprint(m.From, m.ID)]; m.To == "a" && m.Type == node.MsgGrant && m.Number == first.Number {
				again++
			}
		})
		r := testutil.NewResource(t)
		stop := visitors(t, r, "x", 5*time.Millisecond, testTTL/2, b)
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
		w.tap.Set(nil, nil)
		w.tap.Observe(nil)
		t.Logf("%d Grants lost, %d sent again, a in %d times of 200 calls, b %d times", len(lost), again, visits, r.Visits()["b"])
		if len(lost) < 200 || again < 50 || visits < 50 || r.Visits()["b"] < 50 {
			t.Error("want at least 200 lost, 50 of them sent again, and both in 50 times")
		}
		time.Sleep(time.Second)
		w.expectNoState()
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
				w := newWorld(t, members)
				w.net.SetAll(testbed.Link{Jitter: most})
				w.net.SetDisorder(testbed.Disorder{Duplicate: 1, Reorder: true})
				// With this TTL, a round trip of 2 seconds does not count as late.
				w.startEach(func(c *Config) { c.LeaseTTL = 50 * time.Second })
				defer w.close()
				released := make(map[string]bool)
				overtaken := 0
				w.tap.Observe(func(m *node.Message) {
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
					wg.Go(func() { slowest[lock] = w.passOn(t, fmt.Sprint(lock), max(1, handoffs/len(slowest))) })
				}
				wg.Wait()
				w.tap.Observe(nil)
				worst := time.Duration(0)
				for _, s := range slowest {
					worst = max(worst, s)
				}
				t.Logf("%d handoffs, the slowest %v; %d Requests arrived after their own Release", handoffs, worst, overtaken)
				if worst > 10*most {
					t.Errorf("a handoff took %v, want at most ten one-way delays", worst)
				}
				if overtaken == 0 && fullSize {
					t.Error("no Request arrived after its own Release, want some")
				}
				time.Sleep(5 * most)
				w.expectNoState()
			})
		})
	}
}

// giveUp requests a held lock, and cancels the request while its messages are in flight.
func (w *world) giveUp(t *testing.T, n *Node, lock string) {
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if _, err := n.Mutex(lock).Lock(ctx); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("the lock that is held: %v, want an error when the context ends", err)
	}
}

// passOn hands a lock from member to member. Each member requests the lock before the previous one
// releases it, while a third member requests it and cancels. It returns the slowest handoff.
func (w *world) passOn(t *testing.T, lock string, times int) (slowest time.Duration) {
	held := mustLock(t, w.node(1).Mutex(lock))
	for i := range times {
		next := lockLater(t.Context(), w.node((i+1)%len(w.peers)+1).Mutex(lock))
		w.giveUp(t, w.node((i+2)%len(w.peers)+1), lock)
		// This is often shorter than the delay of a message.
		time.Sleep(time.Duration(1+i%2*19) * 100 * time.Millisecond)
		expectWaiting(t, next, "it is held")
		freed := time.Now()
		mustUnlock(t, held)
		g := testutil.Receive(t, next)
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
