//go:build acceptance && linux

package acceptance

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/lab"
)

// startNodes starts a cluster in this process, with real sockets and a short TTL. This measures the
// library alone, on one clock.
func startNodes(t testing.TB, options lab.Options) *lab.Cluster {
	t.Helper()
	options.Config = func(string) dmutex.Config { return dmutex.Config{LeaseTTL: ttl} }
	c := lab.New(t, options)
	time.Sleep(3 * ttl) // A new cluster requests majority votes at first.
	return c
}

// delay sets the round trip of all links, and waits until the nodes have measured it.
func delay(c *lab.Cluster, roundTrip time.Duration) {
	c.Links().SetAll(func(string, string) lab.Link { return lab.Link{Delay: roundTrip / 2} })
	time.Sleep(2 * ttl)
}

// timeLocks acquires and releases n different locks, and returns the sorted latencies.
func timeLocks(t testing.TB, c *lab.Cluster, nodes []string, prefix string, n int) []time.Duration {
	t.Helper()
	took := make([]time.Duration, 0, n)
	for i := range n {
		begin := time.Now()
		lease, err := c.Node(nodes[i%len(nodes)]).Mutex(fmt.Sprintf("%s-%d", prefix, i)).Lock(t.Context())
		took = append(took, time.Since(begin))
		if err != nil {
			t.Fatal(err)
		}
		err = lease.Unlock()
		if err != nil { // The lease was lost.
			stall.Timing(t).Fatal(err)
		}
	}
	slices.Sort(took)
	return took
}

// percentile returns the 99th percentile of sorted times.
func percentile(took []time.Duration) time.Duration { return took[len(took)*99/100] }

func ms(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }

// With five waiters, a handoff takes at most 2.5 one-way delays.
func TestHandoffLatency(t *testing.T) {
	check(t, func(t testing.TB) {
		c := startNodes(t, lab.Options{Nodes: 7})
		for _, roundTrip := range []time.Duration{0, 50 * time.Millisecond, 150 * time.Millisecond} {
			delay(c, roundTrip)
			nodes := c.Names()[:6]
			echo := timeLocks(t, c, nodes[:5], "echo", 20)[10]
			took := timeHandoffs(t, c, nodes, 60)
			median := took[len(took)/2]
			t.Logf("     round trip %v: handoff median %.2f ms, p99 %.2f ms of %d; request and grant without contention %.2f ms",
				roundTrip, ms(median), ms(percentile(took)), len(took), ms(echo))
			if roundTrip == 0 {
				within(t, "handoff without delay, in echoes (bound 3)", median, 3*echo)
			} else {
				within(t, fmt.Sprintf("handoff over %v", roundTrip), median, roundTrip/2*5/2)
			}
		}
	})
}

// timeHandoffs passes one lock among the nodes, and returns the sorted durations of n handoffs. A
// handoff lasts from Unlock on one node until Lock returns on the next.
func timeHandoffs(t testing.TB, c *lab.Cluster, nodes []string, n int) []time.Duration {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var mu sync.Mutex // Guards took and released.
	var took []time.Duration
	var released time.Time
	turn := func(context.Context, *dmutex.Lease) error {
		mu.Lock()
		defer mu.Unlock()
		took = append(took, time.Since(released))
		if len(took) > len(nodes)+n {
			cancel()
		}
		time.Sleep(2 * time.Millisecond)
		released = time.Now()
		return nil
	}
	var wg sync.WaitGroup
	for _, name := range nodes {
		wg.Go(func() {
			for ctx.Err() == nil {
				if err := c.Node(name).Mutex("baton").Do(ctx, turn); err != nil && ctx.Err() == nil {
					stall.Timing(t).Error(err) // The lease was lost.
					cancel()
				}
			}
		})
	}
	wg.Wait()
	if t.Failed() {
		stall.Timing(t).FailNow()
	}
	took = took[len(nodes):][:n] // In the first round, not all nodes are waiting yet.
	slices.Sort(took)
	return took
}

// Two seconds after a node is silently partitioned, it no longer slows down the others.
func TestBlackHole(t *testing.T) {
	const roundTrip, locks = 20 * time.Millisecond, 600
	check(t, func(t testing.TB) {
		c := startNodes(t, lab.Options{Nodes: 7})
		delay(c, roundTrip)
		const lost = "n04" // the root of a lock without rotation
		others := slices.DeleteFunc(c.Names(), func(name string) bool { return name == lost })
		before := percentile(timeLocks(t, c, others, "before", locks))
		c.Links().Isolate(lost)
		time.Sleep(2 * time.Second)
		after := percentile(timeLocks(t, c, others, "after", locks))
		t.Logf("     p99 of a lock at the others, round trip %v: %.1f ms before, %.1f ms from 2 s after the partition", roundTrip, ms(before), ms(after))
		within(t, "p99 after the partition (bound: twice as before)", after, 2*before)
	})
}

const callers = 1000

// A thousand callers wait for 100 locks on a node without a quorum. Their cost must not grow over
// time, canceled calls must return, and the others must be served after the partition heals. The
// test measures this process, so it does not run in parallel.
func TestBlocked(t *testing.T) {
	stall.Try(t, func(t testing.TB) {
		c := startNodes(t, lab.Options{Nodes: 3, Clients: 1})
		const client = "c01"
		c.Links().Isolate(client)
		time.Sleep(ttl)
		all, cancelAll := context.WithCancel(t.Context())
		defer cancelAll()
		half, cancelHalf := context.WithCancel(all)
		defer cancelHalf()
		cancelled, others := wait(half, c.Node(client)), wait(all, c.Node(client))
		flat(t, c.Node(client))

		at, without := time.Now(), 0
		cancelHalf()
		for range callers / 2 {
			if err := <-cancelled; !errors.Is(err, context.Canceled) {
				without++
			}
		}
		slowest := time.Since(at)
		expect(t, without == 0, "%d of %d cancelled calls ended without an error", without, callers/2)
		within(t, "cancelled calls return, the slowest", slowest, 100*time.Millisecond)

		c.Links().Heal()
		healed, timer := time.Now(), time.After(patience)
		for i := range callers / 2 {
			select {
			case err := <-others:
				if err != nil {
					t.Fatalf("after %d of the others had the lock: %v", i, err)
				}
			case <-timer:
				t.Fatalf("%d of the %d others had the lock within %v after healing", i, callers/2, patience)
			}
		}
		t.Logf("ok   all %d others served %.2f s after healing", callers/2, time.Since(healed).Seconds())
	})
}

// wait starts half of the callers on 100 locks, and returns a channel of their results.
func wait(ctx context.Context, n *dmutex.Node) <-chan error {
	results := make(chan error, callers/2)
	for i := range callers / 2 {
		go func() {
			lease, err := n.Mutex(fmt.Sprintf("lock-%d", i%100)).Lock(ctx)
			results <- err
			if err == nil {
				_ = lease.Unlock()
			}
		}()
	}
	return results
}

// flat checks that the memory, goroutines and message rate of a node without a quorum do not grow.
func flat(t testing.TB, n *dmutex.Node) {
	t.Helper()
	const parts = 6
	var heaps, goroutines, messages []int // Messages are counted per second.
	for range parts {
		before, begin := lab.Traffic(n), time.Now()
		time.Sleep(*blockedFor / parts)
		after, took := lab.Traffic(n), time.Since(begin)
		runtime.GC()
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		sent := after.LockMessages + after.KeepAlives - before.LockMessages - before.KeepAlives
		heaps, goroutines = append(heaps, int(m.HeapAlloc)), append(goroutines, runtime.NumGoroutine())
		messages = append(messages, int(float64(sent)/took.Seconds()))
	}
	for i := range parts {
		t.Logf("     heap %.1f MiB, %d goroutines, %d messages a second", float64(heaps[i])/(1<<20), goroutines[i], messages[i])
	}
	const half = parts / 2
	grown := slices.Max(heaps[half:]) - slices.Min(heaps[half:])
	expect(t, grown < 4<<20, "heap of the second half within 4 MiB: %.1f", float64(grown)/(1<<20))
	expect(t, goroutines[parts-1] <= goroutines[half]+8, "goroutines: %d, then %d", goroutines[half], goroutines[parts-1])
	expect(stall.Timing(t), messages[parts-1] <= messages[half]*3/2+10, "messages a second: %d, then %d", messages[half], messages[parts-1])
}
