package dmutextest_test

import (
	"context"
	"flag"
	"sync"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex/dmutextest"
)

var (
	flips   = flag.Float64("flips", 0.05, "the share of chunks in which TestTurnedBits turns a bit")
	flipFor = flag.Duration("flipfor", 3*time.Second, "for how long it does")
)

// Bits that are turned on the way, without TLS, stop no node, let nobody hold a lock beside
// another, and are forgotten 2T after the last.
func TestTurnedBits(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds of real time")
	}
	t.Parallel()
	c := dmutextest.New(t, dmutextest.Options{Nodes: 3, Clients: 1, Config: longer})

	ctx, cancel := context.WithTimeout(t.Context(), *flipFor)
	defer cancel()
	c.Links().SetAll(func(_, _ string) dmutextest.Link { return dmutextest.Link{Flip: *flips} })
	var inside sync.Mutex
	var passed int
	var all sync.WaitGroup
	for _, name := range c.Names() {
		all.Go(func() {
			for ctx.Err() == nil {
				err := c.Node(name).Do(ctx, "x", func(context.Context) error {
					if !inside.TryLock() {
						t.Error("two holders")
						return nil
					}
					defer inside.Unlock()
					passed++
					return nil
				})
				_ = err // it may lose the lock, or wait until the end
			}
		})
	}
	all.Wait()
	c.Links().Heal()
	healed := time.Now()
	var longest time.Duration
	for _, name := range c.Names() {
		ctx, cancel := context.WithTimeout(t.Context(), 20*ttl)
		lease, err := c.Node(name).Mutex("x").Lock(ctx)
		cancel()
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		_ = lease.Unlock()
		longest = time.Since(healed)
	}
	if longest > 2*ttl {
		t.Errorf("all nodes had the lock %v after the last turned bit, want at most 2T = %v", longest, 2*ttl)
	}
	var damaged uint64
	for _, from := range c.Names() {
		for _, to := range c.Names() {
			if from != to {
				damaged += c.Links().Counters(from, to).Flipped
			}
		}
	}
	t.Logf("%d bits turned, the lock was acquired %d times meanwhile; served within %v", damaged, passed, longest)
}
