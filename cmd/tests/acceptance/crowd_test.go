//go:build acceptance && linux

package acceptance

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
	"github.com/treequorum/dmutex/dmutex"
)

// A thousand nodes that wait for one lock cost each member about a tenth of a core, and all of
// them acquire the lock. The test does not run in parallel, because other tests would distort its
// results.
//
// The cost depends on the machine. On two shared cores, we have measured 6 to 12 % of a core.
func TestCrowd(t *testing.T) {
	stall.Try(t, func(t testing.TB) {
		const waiters = 1000
		c := startCluster(t, fleet.Config{Members: fleet.Names(3)})
		first, err := c.client("first").Mutex("crowded").Lock(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		// A thousand nodes in one process do not catch up again after that process has been starved.
		ctx, cancel := context.WithTimeout(t.Context(), 30*ttl)
		defer cancel()
		var served atomic.Int32
		var wg sync.WaitGroup
		var nodes []*dmutex.Node
		defer func() { closeAll(nodes) }()
		for i := range waiters {
			n := c.client(fmt.Sprint("w", i))
			nodes = append(nodes, n)
			wg.Go(func() {
				if err := n.Mutex("crowded").Do(ctx, func(context.Context, *dmutex.Lease) error { served.Add(1); return nil }); err != nil && ctx.Err() == nil {
					stall.Timing(t).Error(err)
				}
			})
			time.Sleep(ttl / waiters) // The waiters arrive one by one.
		}
		time.Sleep(2 * ttl)
		for i, busy := range c.busy(5 * ttl) {
			within(t, "CPU time per second of "+c.Nodes()[i], busy, time.Second/10)
		}
		began := time.Now()
		expect(stall.Timing(t), first.Unlock() == nil, "the holder had its lock all the time")
		wg.Wait()
		t.Logf("     a handoff took %.2f ms on average", ms(time.Since(began)/waiters))
		expect(stall.Timing(t), served.Load() == waiters, "%d of %d had the lock", served.Load(), waiters)
	})
}

// client starts a client node in this process.
func (c *cluster) client(name string) *dmutex.Node {
	c.t.Helper()
	cfg := dmutex.Config{Credentials: dmutex.Insecure()}
	cfg.LeaseTTL = 3 * time.Second
	cfg.Name, cfg.Peers, cfg.Role = name, c.Peers(c.Nodes()[0]), dmutex.RoleClient
	n, err := dmutex.Start(cfg)
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() { _ = n.Close(context.Background()) })
	return n
}

// closeAll closes nodes concurrently. On a starved machine, closing them one by one takes minutes.
func closeAll(nodes []*dmutex.Node) {
	var wg sync.WaitGroup
	for _, n := range nodes {
		wg.Go(func() { _ = n.Close(context.Background()) })
	}
	wg.Wait()
}

// busy returns the CPU time per second that each member uses during the next d.
func (c *cluster) busy(d time.Duration) []time.Duration {
	var used []time.Duration
	for _, name := range c.Nodes() {
		used = append(used, c.processorTime(name))
	}
	time.Sleep(d)
	for i, name := range c.Nodes() {
		used[i] = time.Duration(float64(c.processorTime(name)-used[i]) / d.Seconds())
	}
	return used
}

func (c *cluster) processorTime(name string) time.Duration {
	agent, err := c.Agent(name)
	c.must(err)
	return cpuTime(c.t, agent)
}

// cpuTime returns the CPU time that a process has used.
func cpuTime(t testing.TB, p *fleet.Process) time.Duration {
	var used unix.Timespec
	clock := int32(^p.PID()<<3 | 2) // This is the clock that clock_getcpuclockid(3) returns.
	if err := unix.ClockGettime(clock, &used); err != nil {
		t.Fatal(err)
	}
	return time.Duration(used.Nano())
}
