package dmutex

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
)

// Reports of members that stood still, were powered off, moved, or saw only a part of
// the others.

// Members that were frozen for minutes left lock requests hanging for ever once they
// went on.
func TestB16FrozenMembersLeaveNobodyHanging(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 7).startAll()
		defer w.close()
		const names = 5
		away := 5 * time.Minute
		if underRace {
			away = time.Minute
		}
		var resources [names]*resource
		var stops []func()
		for i := range names {
			resources[i] = newResource(t)
			stops = append(stops, resources[i].visitors(fmt.Sprint(i), 250*time.Millisecond, 30*time.Second,
				w.node(1), w.node(i%3+2), w.node(5), w.node(6), w.node(7)))
		}
		time.Sleep(5 * time.Second)
		frozen := w.peers[4:]
		began := time.Now()
		var resumed []<-chan struct{}
		hanging := make(chan got, len(frozen))
		for _, p := range frozen {
			resumed = append(resumed, pause(w.nodes[p.Name], away))
			ctx, cancel := context.WithTimeout(context.Background(), 2*away)
			defer cancel()
			go func() { hanging <- <-lockLater(ctx, w.nodes[p.Name].Mutex("other")) }()
		}
		var before [names]int
		for i, r := range resources {
			before[i] = r.count()
			r.gap()
		}
		time.Sleep(away * 4 / 5)
		for i, r := range resources {
			gap := r.gap()
			t.Logf("lock %d: %d visits while three were frozen, at most %v apart", i, r.count()-before[i], gap)
			if gap > lanTTL*11/10+2*time.Second {
				t.Errorf("lock %d: %v without a visit while a majority ran", i, gap)
			}
		}
		for _, c := range resumed {
			<-c
		}
		if took := time.Since(began); took < away {
			t.Errorf("frozen for %v only", took)
		}
		for range frozen {
			if g := <-hanging; g.err != nil {
				t.Errorf("a call made while its node was frozen: %v", g.err)
			} else {
				t.Logf("a call made while its node was frozen had the lock %v after", g.at.Sub(began.Add(away)))
				mustUnlock(t, g.lease)
			}
		}
		time.Sleep(20 * time.Second)
		for _, stop := range stops {
			stop() // waits for calls under way, which have 30 s
		}
		for i, r := range resources {
			if gap := r.gap(); gap > time.Minute {
				t.Errorf("lock %d was stuck for %v", i, gap)
			}
			mustUnlock(t, mustLock(t, w.node(1).Mutex(fmt.Sprint(i))))
		}
		time.Sleep(10 * time.Second)
		w.nothingLeft()
	})
}

// One machine that was powered off stalled all others for minutes.
func TestB22PoweredOffMemberStallsNobody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 7).startPlain()
		defer w.close()
		n := w.node(3) // a leaf, which asks n02 and the root n04
		locks := func(count int) (took []time.Duration) {
			for i := range count {
				begin := time.Now()
				mustUnlock(t, mustLock(t, n.Mutex(fmt.Sprint(i))))
				took = append(took, time.Since(begin))
				time.Sleep(oneWay)
			}
			slices.Sort(took)
			return took
		}
		before := locks(200)
		for _, gone := range []string{"n04", "n02"} {
			w.net.Isolate(gone, true)
			begin := time.Now()
			mustUnlock(t, mustLock(t, n.Mutex("first")))
			first := time.Since(begin)
			time.Sleep(max(0, 2*time.Second-time.Since(begin)))
			after := locks(1000)
			t.Logf("%s gone: first lock %v, then at most %v; %v before", gone, first, after[len(after)-1], before[len(before)-1])
			if limit := lanTTL/24 + 4*oneWay; first > limit {
				t.Errorf("first lock %v after %s was gone, want one time-out of T/24 and two round trips: %v", first, gone, limit)
			}
			if worst := after[len(after)-1]; worst > 2*before[len(before)-1] {
				t.Errorf("a lock took %v from 2s after %s was gone, want at most twice the %v before", worst, gone, before[len(before)-1])
			}
			w.net.Isolate(gone, false)
			time.Sleep(3 * lanTTL)
		}
	})
}

// Callers that wait without a quorum burnt the processor.
func TestB22WaitingWithoutQuorumIsIdle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 7)
		defer w.close()
		var reads atomic.Int64 // of the clock: each turn of the loop reads it
		for _, p := range w.peers {
			w.start(p.Name, func(c *Config) {
				if now := c.hooks.Now; p.Name == "n01" {
					c.hooks.Now = func() time.Duration { reads.Add(1); return now() }
				}
			})
		}
		time.Sleep(4 * time.Second)
		for _, p := range w.peers[3:] {
			w.net.Isolate(p.Name, true)
		}
		time.Sleep(lanTTL) // votes of those who are gone count for T/3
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
		sent, read := n.Status().Counters, reads.Load()
		time.Sleep(40 * time.Second)
		now := n.Status().Counters
		perSecond := float64(now.LockMessages+now.KeepAlives-sent.LockMessages-sent.KeepAlives) / 40
		turns := float64(reads.Load()-read) / 40
		t.Logf("%d callers wait: %.1f messages a second sent by their node, %.1f readings of its clock", callers, perSecond, turns)
		if perSecond > 50 || turns > 500 {
			t.Errorf("%.1f messages and %.1f readings of the clock a second, want at most 50 and 500", perSecond, turns)
		}
		wg.Wait()
	})
}

// A switch that was half broken had members see different parts of the others, and
// elect for hours.
func TestB25MembersThatSeeDifferentParts(t *testing.T) {
	ring := func(a, b, n int) bool { return (a-b+n)%n == 1 || (b-a+n)%n == 1 }
	bridge := func(a, b, n int) bool { return a == n/2 || b == n/2 || (a < n/2) == (b < n/2) }
	leaf := func(a, b, n int) bool { return a == 0 || b == 0 || (a <= n/2) == (b <= n/2) }
	for _, c := range []struct {
		name    string
		members int
		see     func(a, b, n int) bool
		grants  bool // some member sees a majority
	}{
		{"3, bridge", 3, bridge, true},
		{"7, the root is the bridge", 7, bridge, true},
		{"7, a leaf is the bridge", 7, leaf, true},
		{"7, ring", 7, ring, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, c.members).startPlain()
				defer w.close()
				set := func(see func(a, b, n int) bool) {
					for a := range c.members {
						for b := range a {
							w.link(w.peers[a].Name, w.peers[b].Name, see(a, b, c.members))
						}
					}
				}
				var nodes []*Node
				for i := range c.members {
					nodes = append(nodes, w.node(i+1))
				}
				r := newResource(t)
				stop := r.visitors("x", 300*time.Millisecond, 10*time.Second, nodes...)
				time.Sleep(5 * time.Second)
				var broken, whole time.Duration
				inBroken := 0
				for range howOften(10) { // half a minute broken, half a minute whole, for ten minutes
					r.gap()
					before := r.count()
					set(c.see)
					time.Sleep(30 * time.Second)
					broken = max(broken, r.gap())
					inBroken += r.count() - before
					set(func(int, int, int) bool { return true })
					time.Sleep(30 * time.Second)
					whole = max(whole, r.gap())
				}
				stop()
				t.Logf("%d visits, %d of them while broken; longest gap %v broken, %v whole; %v", r.count(), inBroken, broken, whole, r.entries)
				if limit := 2*lanTTL + lanTTL/2; whole > limit {
					t.Errorf("%v without a visit after healing, want at most 2.5 T = %v", whole, limit)
				}
				if c.grants && broken > 2*lanTTL+lanTTL/2 {
					t.Errorf("%v without a visit while a majority is connected, want at most 2.5 T", broken)
				}
				if !c.grants && broken < 20*time.Second {
					t.Errorf("%v without a visit while nobody sees a majority: want that there is none", broken)
				}
			})
		})
	}
}
