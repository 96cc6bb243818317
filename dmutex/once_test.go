package dmutex_test

import (
	"context"
	"errors"
	"flag"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/dmutextest"
	"github.com/treequorum/dmutex/dmutex/metrics"
	"github.com/treequorum/dmutex/dmutex/status"
)

var nights = flag.Int("nights", 4, "how many nights TestOnceEachNight tries of each kind")

// night is one night on five hosts, all of which start the same job.
type night struct {
	t        *testing.T
	c        *dmutextest.Cluster
	rng      *rand.Rand
	job      time.Duration
	first    func(n *night, host string) error // what becomes of the first run; nil: success
	begun    atomic.Int32
	success  atomic.Int32
	done     chan string // the host that did it, once
	finished sync.WaitGroup
}

const onceTTL = 3 * time.Second

func newNight(t *testing.T, seed uint64) *night {
	n := &night{t: t, rng: rand.New(rand.NewPCG(seed, 1)), done: make(chan string, 10)}
	n.c = dmutextest.NewMemory(t, dmutextest.Options{Nodes: 5, Seed: seed, Config: func(string) dmutex.Config {
		cfg := dmutex.DefaultLANConfig()
		cfg.LeaseTTL = onceTTL
		return cfg
	}})
	n.c.Links().SetAll(func(string, string) dmutextest.Link {
		return dmutextest.Link{Delay: time.Millisecond, Jitter: 39 * time.Millisecond}
	})
	n.job = n.upTo(40 * time.Second)
	return n
}

func (n *night) upTo(most time.Duration) time.Duration {
	return time.Duration(n.rng.Int64N(int64(most)))
}

// start has a host ask for the job after a while. One that is restarted meanwhile asks again.
func (n *night) start(host string, after time.Duration) {
	n.finished.Go(func() {
		time.Sleep(after)
		for {
			_, err := n.c.Node(host).DoOnce(n.t.Context(), "nightly", 12*time.Hour, func(ctx context.Context) error { return n.work(ctx, host) })
			if !errors.Is(err, dmutex.ErrClosed) {
				return
			}
			time.Sleep(time.Second)
			if n.c.Node(host).Err() != nil {
				return // dead
			}
		}
	})
}

func (n *night) work(ctx context.Context, host string) error {
	if n.begun.Add(1) == 1 && n.first != nil {
		return n.first(n, host)
	}
	select {
	case <-time.After(n.job):
		n.success.Add(1)
		n.done <- host
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func TestOnceEachNight(t *testing.T) {
	first := map[string]func(n *night, host string) error{
		"the first host fails": func(*night, string) error { return errors.New("disk is full") },
		"the first host dies in the job": func(n *night, host string) error {
			time.Sleep(n.job / 2)
			n.c.Kill(host)
			return errors.New("dead")
		},
	}
	for name, then := range map[string]func(n *night, who string){
		"calm":                           func(*night, string) {},
		"the first host fails":           func(*night, string) {},
		"the first host dies in the job": func(*night, string) {},
		"all others restart": func(n *night, who string) { // one by one, as in an upgrade
			for _, host := range n.c.Names() {
				if host != who {
					_, err := n.c.Restart(host)
					if err = errors.Join(err, n.c.AwaitReady(n.t.Context())); err != nil {
						n.t.Error(err)
					}
				}
			}
		},
		"it dies after success": func(n *night, who string) {
			time.Sleep(200*time.Millisecond + n.upTo(800*time.Millisecond))
			n.c.Kill(who)
		},
		"it is cut off after success": func(n *night, who string) {
			time.Sleep(200*time.Millisecond + n.upTo(800*time.Millisecond))
			n.c.Links().Isolate(who)
			time.Sleep(n.upTo(3 * onceTTL))
			n.c.Links().Heal()
		},
	} {
		t.Run(name, func(t *testing.T) {
			for seed := range *nights {
				synctest.Test(t, func(t *testing.T) {
					n := newNight(t, uint64(seed))
					n.first = first[name]
					for _, host := range n.c.Names()[1:] {
						n.start(host, n.upTo(time.Second))
					}
					late := n.upTo(time.Minute)
					if strings.Contains(name, "after success") { // whoever asks later does it again
						late = min(late, n.job)
					}
					n.start("n01", late)
					then(n, <-n.done)
					n.finished.Wait()
					if got := n.success.Load(); got != 1 {
						t.Errorf("night %d: the job was done %d times (begun %d times, took %v), want once", seed, got, n.begun.Load(), n.job)
					}
				})
			}
		})
	}
}

// once runs a job on a host and reports whether it ran.
func once(t *testing.T, c *dmutextest.Cluster, host string, w time.Duration) bool {
	t.Helper()
	ran, err := c.Node(host).DoOnce(t.Context(), "job", w, func(context.Context) error { return nil })
	if err != nil {
		t.Errorf("%s: %v", host, err)
	}
	return ran
}

func TestDoneWorkIsRemembered(t *testing.T) {
	inCluster(t, func(t *testing.T, c *dmutextest.Cluster) {
		expect := func(when, host string, want bool) {
			t.Helper()
			if ran := once(t, c, host, time.Hour); ran != want {
				t.Errorf("%s: ran %v on %s, want %v", when, ran, host, want)
			}
		}
		expect("first", "n01", true)
		expect("at once", "n02", false)
		expect("on the same host", "n01", false)
		time.Sleep(59 * time.Minute)
		expect("before the hour is over", "n03", false)
		time.Sleep(2 * time.Minute)
		expect("after it", "n03", true)

		c.Links().Isolate("n03")
		time.Sleep(2 * clusterTTL)
		c.Links().Heal()
		time.Sleep(clusterTTL)
		expect("after a cut of 2 T", "n01", false)

		info, err := c.Node("n02").InspectLock(t.Context(), "job:done")
		if err != nil || info.Holder == nil || info.Holder.Node != "n03" || info.Holder.Label != "done" || time.Duration(info.Holder.Detached) < 55*time.Minute ||
			time.Duration(info.Holder.Since) < 2*clusterTTL {
			t.Errorf("job:done is %+v, %v, want it held by n03 since before the cut, for most of an hour", info.Holder, err)
		}
		for host, want := range map[string]int{"n01": 0, "n03": 1} {
			if got := testutil.CollectAndCount(metrics.NewCollector(c.Node(host)), "dmutex_done"); got != want {
				t.Errorf("%s has %d metrics dmutex_done, want %d", host, got, want)
			}
		}
		if _, err := c.Node("n02").ForceUnlock(t.Context(), "job:done", "", "again, please"); err != nil {
			t.Error(err)
		}
		expect("after it was ended by force", "n02", true)

		if err := c.Node("n02").Close(t.Context()); err != nil {
			t.Error(err)
		}
		expect("when its node was closed", "n03", false)
		c.Wipe("n02")
		if _, err := c.Restart("n02"); err != nil {
			t.Fatal(err)
		}
		expect("when its node was closed and started again without its state", "n02", false)
		time.Sleep(2 * clusterTTL)
		expect("2 T later", "n03", true)
	})
}

// A job that runs each minute runs each minute, if it is asked for once in less than that.
func TestOnceEachMinute(t *testing.T) {
	inCluster(t, func(t *testing.T, c *dmutextest.Cluster) {
		for minute := range 5 {
			ran := 0
			for _, host := range []string{"n01", "n02", "n03"} { // clocks differ
				if once(t, c, host, 30*time.Second) {
					ran++
				}
				time.Sleep(5 * time.Second)
			}
			if ran != 1 {
				t.Errorf("minute %d: it ran %d times, want once", minute, ran)
			}
			time.Sleep(45 * time.Second)
		}
	})
}

// Two nodes that both did the work, since one was cut off, remember it for as long as the one
// that began later.
func TestDoneTwiceIsRememberedForTheLater(t *testing.T) {
	inCluster(t, func(t *testing.T, c *dmutextest.Cluster) {
		once(t, c, "n01", time.Hour)
		c.Links().Isolate("n01")
		time.Sleep(10 * time.Minute)
		if !once(t, c, "n02", time.Hour) {
			t.Error("want it done again while nobody knows")
		}
		c.Links().Heal()
		time.Sleep(55 * time.Minute) // the first hour is over
		if once(t, c, "n03", time.Hour) {
			t.Error("the second time was forgotten with the first")
		}
	})
}

func TestDoneWithoutAQuorumSaysSo(t *testing.T) {
	inCluster(t, func(t *testing.T, c *dmutextest.Cluster) {
		began := time.Now()
		ran, err := c.Node("n01").DoOnce(t.Context(), "job", time.Hour, func(context.Context) error {
			c.Links().Isolate("n01")
			return nil
		})
		if !ran || !errors.Is(err, dmutex.ErrNotMarked) || !errors.Is(err, dmutex.ErrLost) {
			t.Errorf("ran %v, %v, want ErrNotMarked and ErrLost", ran, err)
		}
		wantBetween(t, "told after", time.Since(began), clusterTTL/2, clusterTTL)
		long := strings.Repeat("x", dmutex.MaxOnceNameBytes+1)
		if _, err := c.Node("n01").DoOnce(t.Context(), long, time.Hour, nil); !errors.Is(err, dmutex.ErrInvalidName) {
			t.Errorf("a name that leaves no room for the mark: %v, want ErrInvalidName", err)
		}
	})
}

// What goes on after the lock was lost may run beside the next one: it does not count as done.
func TestWorkThatLostItsLockIsNotDone(t *testing.T) {
	inCluster(t, func(t *testing.T, c *dmutextest.Cluster) {
		ran, err := c.Node("n01").DoOnce(t.Context(), "job", time.Hour, func(ctx context.Context) error {
			c.Links().Isolate("n01")
			<-ctx.Done()
			c.Links().Heal()
			return nil
		})
		if !ran || !errors.Is(err, dmutex.ErrNotMarked) {
			t.Errorf("ran %v, %v, want ErrNotMarked", ran, err)
		}
		time.Sleep(2 * clusterTTL)
		if !once(t, c, "n02", time.Hour) {
			t.Error("work that lost its lock was marked as done")
		}
	})
}

// Somebody else at the lock NAME:done decides nothing: only the label does.
func TestOnlyTheLabelMeansDone(t *testing.T) {
	inCluster(t, func(t *testing.T, c *dmutextest.Cluster) {
		hold := func(label string) *dmutex.Lease {
			lease, err := c.Node("n03").Mutex("job:done", dmutex.WithLabel(label)).Lock(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			return lease
		}
		notTonight := hold("done")
		if once(t, c, "n01", time.Hour) {
			t.Error("it ran though somebody said that it is done")
		}
		_ = notTonight.Unlock()
		curious := hold("curious")
		time.AfterFunc(time.Minute, func() { _ = curious.Unlock() })
		began := time.Now()
		var told status.Waiting
		ran, err := c.Node("n01").DoOnce(t.Context(), "job", time.Hour, func(context.Context) error { return nil },
			dmutex.OnWaiting(func(w status.Waiting) { told = w }))
		if !ran || err != nil {
			t.Errorf("ran %v, %v, though nobody said that it is done", ran, err)
		}
		wantBetween(t, "it ran after", time.Since(began), time.Minute, time.Minute+100*time.Millisecond)
		synctest.Wait()
		if told.Lock != "job:done" || told.Holder != "n03" || !told.Holds || told.Label != "curious" {
			t.Errorf("it was told that it waits for %s: %v; want job:done, which n03 has", told.Lock, told)
		}
	})
}
