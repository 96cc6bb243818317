//go:build slow

package lab_test

import (
	"context"
	"flag"
	"sync"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/dmutex/lab/testutil"
)

var (
	flips   = flag.Float64("flips", 0.05, "fraction of chunks in which TestFlippedBitsCauseNoOverlap flips a bit")
	flipFor = flag.Duration("flipfor", 3*time.Second, "how long TestFlippedBitsCauseNoOverlap flips bits")
)

// Without TLS, flipped bits must neither stop a node nor cause two holders. All nodes must be
// served within two lease TTLs after the last flip.
func TestFlippedBitsCauseNoOverlap(t *testing.T) {
	t.Parallel()
	c := lab.New(t, lab.Options{Nodes: 3, Clients: 1, Config: withTestTTL})

	ctx, cancel := context.WithTimeout(t.Context(), *flipFor)
	defer cancel()
	c.Links().SetAll(func(_, _ string) lab.Link { return lab.Link{Flip: *flips} })
	resource := testutil.NewResource(t)
	var all sync.WaitGroup
	for _, name := range c.Names() {
		all.Go(func() {
			for ctx.Err() == nil {
				err := c.Node(name).Mutex("x").Do(ctx, func(context.Context, *dmutex.Lease) error {
					leave := resource.Enter(name)
					leave()
					return nil
				})
				_ = err // The call may lose the lock or time out.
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
		t.Errorf("all nodes had the lock %v after the last flipped bit, want at most %v", longest, 2*ttl)
	}
	var flipped uint64
	for _, from := range c.Names() {
		for _, to := range c.Names() {
			if from != to {
				flipped += c.Links().Counters(from, to).Flipped
			}
		}
	}
	t.Logf("%d bits flipped, the lock was acquired %d times meanwhile; served within %v", flipped, resource.Total(), longest)
}
