//go:build slow

package stories

import (
	"context"
	"errors"
	"flag"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/dmutextest"
)

var nights = flag.Int("nights", 4, "how many nights TestOnceEachNight tries of each kind")

// night is one night on five hosts, all of which start the same job.
type night struct {
	t        *testing.T
	c        *dmutextest.Cluster
	rng      *rand.Rand
	job      time.Duration
	first    func(n *night, host string) error // replaces the first run of the job, unless it is nil
	begun    atomic.Int32
	success  atomic.Int32
	done     chan string // receives the host whose success was recorded
	finished sync.WaitGroup
}

const onceTTL = 3 * time.Second

// startHosts starts five members whose links have much jitter.
func startHosts(t *testing.T, seed uint64) *dmutextest.Cluster {
	c := dmutextest.NewMemory(t, dmutextest.Options{Nodes: 5, Seed: seed, Config: withLeaseTTL(onceTTL)})
	c.SetLink(dmutextest.Link{Delay: time.Millisecond, Jitter: 39 * time.Millisecond})
	return c
}

func newNight(t *testing.T, c *dmutextest.Cluster, seed uint64) *night {
	n := &night{t: t, c: c, rng: rand.New(rand.NewPCG(seed, 1)), done: make(chan string, 10)}
	n.job = n.upTo(40 * time.Second)
	return n
}

func (n *night) upTo(most time.Duration) time.Duration {
	return time.Duration(n.rng.Int64N(int64(most)))
}

// start makes a host ask for the job after a delay. A host that is restarted meanwhile asks again.
func (n *night) start(host string, after time.Duration) {
	n.finished.Go(func() {
		time.Sleep(after)
		work := func(ctx context.Context, _ *dmutex.Lease) error { return n.work(ctx, host) }
		for {
			ran, err := n.c.Node(host).Mutex("nightly").DoOnce(n.t.Context(), dmutex.Schedule{Period: "daily"}, work)
			if ran && err == nil {
				n.done <- host
			}
			if !errors.Is(err, dmutex.ErrClosed) {
				return
			}
			time.Sleep(time.Second)
			if n.c.Node(host).Err() != nil {
				return // The host stays down.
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
		"no fault":                       func(*night, string) {},
		"the first host fails":           func(*night, string) {},
		"the first host dies in the job": func(*night, string) {},
		"all others restart": func(n *night, who string) { // They restart one by one, as in an upgrade.
			for _, host := range n.c.Names() {
				if host != who {
					_, err := n.c.Restart(host)
					if err = errors.Join(err, n.c.WaitReady(n.t.Context())); err != nil {
						n.t.Error(err)
					}
				}
			}
		},
		"the host dies after its success": func(n *night, who string) { n.c.Kill(who) },
		"the host is partitioned after its success": func(n *night, who string) {
			n.c.Isolate(who)
			time.Sleep(n.upTo(3 * onceTTL))
			n.c.Heal()
		},
	} {
		t.Run(name, func(t *testing.T) {
			for seed := range *nights {
				synctest.Test(t, func(t *testing.T) {
					n := newNight(t, startHosts(t, uint64(seed)), uint64(seed))
					n.first = first[name]
					for _, host := range n.c.Names()[1:] {
						n.start(host, n.upTo(time.Second))
					}
					n.start("n01", n.upTo(time.Minute))
					then(n, <-n.done)
					n.finished.Wait()
					if got := n.success.Load(); got != 1 {
						t.Errorf("seed %d: the job succeeded %d times (begun %d times, took %v), want once; replay: go test -tags slow ./dmutex/stories -run '%s' -nights %d",
							seed, got, n.begun.Load(), n.job, t.Name(), seed+1)
					}
				})
			}
		})
	}
}
