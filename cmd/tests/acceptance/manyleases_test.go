//go:build acceptance && linux

package acceptance

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/keygen"
	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
)

// The renewals of these leases name sets, which each of the changes ends.
func TestManyLocksOfAllAgentsOutlastChanges(t *testing.T) {
	const phase = 2 * time.Minute // The test has five.
	agents, callers := filepath.Join(t.TempDir(), "agents"), filepath.Join(t.TempDir(), "callers")
	admin, old, next := keygen.NewSecret(), keygen.NewSecret(), keygen.NewSecret()
	write := func(file string, tokens ...string) {
		if err := os.WriteFile(file, []byte(strings.Join(tokens, "\n")), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write(agents, admin, old)
	write(callers, old)
	c := startCluster(t, fleet.Config{
		Members: fleet.Names(3), TTL: proxy.DefaultLeaseTTL, APIToken: admin,
		Flags: func(string) []string { return []string{"--api-token-file", agents} },
	})
	reload := func(tokens ...string) {
		write(agents, tokens...)
		for _, name := range fleet.Names(3) {
			agent, err := c.Agent(name)
			c.must(err)
			c.must(agent.Signal(syscall.SIGHUP))
		}
	}
	ctx, stop := context.WithCancel(t.Context())
	var ready, holders sync.WaitGroup
	var replaced atomic.Int64
	for _, name := range fleet.Names(3) {
		locks, err := dmutex.Connect(dmutex.Remote{Addr: c.API(name), TokenFile: callers})
		c.must(err)
		ready.Add(1)
		holders.Go(func() { replaced.Add(holdAndReplace(ctx, t, locks, name, ready.Done)) })
	}
	ready.Wait()
	for _, change := range []func(){
		func() {},
		func() { c.must(c.Shutdown(ctx, "n1")); c.must(c.Start(ctx, "n1")) },
		func() { reload(admin, old, next) },
		func() { write(callers, next) },
		func() { reload(admin, next) },
	} {
		change()
		time.Sleep(phase)
	}
	stop()
	holders.Wait()
	expect(t, replaced.Load() > 1000, "%d leases have come and gone", replaced.Load())
}

// holdAndReplace holds maxLocks leases until ctx ends, and replaces some of them. It returns how many.
func holdAndReplace(ctx context.Context, t *testing.T, locks *dmutex.Locker, agent string, ready func()) (replaced int64) {
	leases := make([]*dmutex.Lease, maxLocks)
	serial := 0
	release := func(i int) {
		if leases[i] != nil {
			if err := leases[i].Unlock(); err != nil {
				t.Errorf("FAIL through %s: %v", agent, err)
			}
		}
	}
	acquire := func(i int) {
		serial++
		var err error
		if leases[i], err = locks.Mutex(fmt.Sprint(agent, "/", serial)).Lock(t.Context()); err != nil {
			t.Errorf("FAIL through %s: %v", agent, err)
		}
	}
	for i := range leases {
		acquire(i)
	}
	ready()
	for random := rand.New(rand.NewPCG(1, 2)); ctx.Err() == nil && !t.Failed(); replaced++ {
		i := random.IntN(maxLocks)
		release(i)
		acquire(i)
		time.Sleep(time.Second / 4)
	}
	for i := range leases {
		release(i)
	}
	if err := locks.Close(t.Context()); err != nil {
		t.Error(err)
	}
	return replaced
}
