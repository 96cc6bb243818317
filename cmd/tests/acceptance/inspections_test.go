//go:build acceptance && linux

package acceptance

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
)

// BenchmarkInspections times the commands that read the whole cluster. It alternates between a usual cluster and one
// with ten times as much, and logs the medians.
func BenchmarkInspections(b *testing.B) {
	const rounds = 5
	clusters := []*cluster{filledCluster(b, 1), filledCluster(b, 10)}
	for _, rtt := range []time.Duration{0, 100 * time.Millisecond} {
		for _, c := range clusters {
			c.Faults().SetAll(func(_, _ string) lab.Link { return lab.Link{Delay: rtt / 2} })
		}
		for _, call := range []string{"jobs", "jobs job/7", "locks", "locks lock/7", "locks team/", "values", "status", "drain --ok-to-stop", "/metrics"} {
			b.Run(fmt.Sprint(rtt, " ", call), func(b *testing.B) {
				var times [2][]time.Duration
				for i := range 2 * rounds {
					time.Sleep(2 * time.Second) // An agent shares its latest inspection with later calls.
					began := time.Now()
					clusters[i%2].inspect(call)
					times[i%2] = append(times[i%2], time.Since(began))
				}
				for i, unit := range []string{"ms/usual", "ms/tenfold"} {
					b.ReportMetric(slices.Sorted(slices.Values(times[i]))[rounds/2].Seconds()*1000, unit)
				}
				b.ReportMetric(0, "ns/op")
			})
		}
	}
}

func (c *cluster) inspect(call string) {
	if call != "/metrics" {
		c.must(c.On("n1", strings.Fields(call)...).Run())
		return
	}
	_, err := c.Metric(c.t.Context(), "n1", func(string) bool { return false })
	c.must(err)
}

// filledCluster starts three agents with 100 jobs, 300 held locks and 1,000 values for each unit of scale.
func filledCluster(b *testing.B, scale int) *cluster {
	c := startCluster(b, fleet.Config{Members: fleet.Names(3), TTL: proxy.DefaultLeaseTTL, Network: fleet.Relays})
	locks, err := dmutex.Connect(dmutex.Remote{Addr: c.API("n2")})
	c.must(err)
	ctx := b.Context()
	b.Cleanup(func() { _ = locks.Close(ctx) }) // The context has ended by then, so Close does not wait for the leases.
	fill := func(kind string, count int, use func(*dmutex.Mutex) error) {
		const workers = 20
		var all sync.WaitGroup
		for worker := range workers {
			all.Go(func() {
				for i := worker; i < count*scale; i += workers {
					if err := use(locks.Mutex(fmt.Sprint(kind, "/", i))); err != nil {
						b.Error(err)
						return
					}
				}
			})
		}
		all.Wait()
	}
	fill("job", 100, func(m *dmutex.Mutex) error {
		_, err := m.DoOnce(ctx, dmutex.Schedule{Period: "daily UTC"}, func(context.Context, *dmutex.Lease) error { return nil })
		return err
	})
	fill("value", 1000, func(m *dmutex.Mutex) error {
		return m.Update(ctx, func(dmutex.Value) dmutex.Value { return dmutex.Value{Data: []byte("v")} })
	})
	hold := func(m *dmutex.Mutex) error {
		_, err := m.Lock(ctx)
		return err
	}
	fill("lock", 300, hold)
	c.must(hold(locks.Mutex("team/1")))
	return c
}
