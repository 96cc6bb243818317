//go:build acceptance && linux

package acceptance

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
)

// A service locks a new name for each order, so the members' tables of high-water marks turn over.
func TestManyNamesDelayNoOtherLock(t *testing.T) {
	const names, perSecond, roundTrip = 150_000, 200, 80 * time.Millisecond
	c := startCluster(t, fleet.Config{
		Members: fleet.Names(3), Network: fleet.Relays,
		TTL: proxy.DefaultLeaseTTL,
	})
	leader, err := c.Client("n2").Lock(t.Context(), "leader", client.Options{PrefetchToken: true})
	c.must(err)
	var count atomic.Int64
	order := func(ctx context.Context, agent string, early bool) error {
		lease, err := c.Client(agent).Lock(ctx, fmt.Sprint("order-", count.Add(1)), client.Options{PrefetchToken: early})
		if err != nil {
			return err
		}
		_, err = lease.Token(ctx)
		return cmp.Or(err, lease.Unlock(ctx))
	}
	placeOrder := func() {
		if err := order(t.Context(), "n1", true); err != nil {
			t.Error(err)
		}
	}
	var orders sync.WaitGroup
	for range 16 {
		orders.Go(func() {
			for count.Load() < names && !t.Failed() {
				placeOrder()
			}
		})
	}
	orders.Wait()

	c.Faults().SetAll(func(string, string) lab.Link { return lab.Link{Delay: roundTrip / 2} })
	ctx, stop := context.WithTimeout(t.Context(), time.Minute)
	defer orders.Wait()
	defer stop()
	orders.Go(func() {
		for tick := time.Tick(time.Second / perSecond); ctx.Err() == nil; <-tick {
			orders.Go(placeOrder)
		}
	})
	for what, call := range map[string]func() error{
		"a lock with an early token": func() error { return order(ctx, "n3", true) },
		"a lock and then its token":  func() error { return order(ctx, "n3", false) },
		"a leader's write": func() error {
			_, err := leader.SetValue(ctx, client.Write{Data: []byte(time.Now().String())})
			return err
		},
	} {
		took := make([]time.Duration, 51)
		for i := range took {
			began := time.Now()
			c.must(call())
			took[i] = time.Since(began)
		}
		slices.Sort(took)
		trips := float64(took[len(took)/2]) / float64(roundTrip)
		t.Logf("     %s after %d names: %.2f round trips (median), at most %v", what, count.Load(), trips, took[len(took)-1])
		if trips > 4 {
			t.Errorf("%s takes over 4 round trips", what)
		}
	}
	c.must(leader.Unlock(t.Context()))
}
