package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/dmutextest"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

// All services share the server that fails, and the fake does not report the rest of its quota.
func TestManyServicesStayWithinTheRateLimit(t *testing.T) {
	testsize.SkipUnlessFull(t)
	const services = 50
	synctest.Test(t, func(t *testing.T) {
		api := &fakeCloudflare{latency: 150 * time.Millisecond, entries: foreignEntries(5000 - 2*services)}
		var isDown atomic.Bool
		runSites(t, api, services, func(_ context.Context, addr netip.Addr) error {
			if addr == server(1) && isDown.Load() {
				return errors.New("down")
			}
			return nil
		})
		for _, quiet := range []time.Duration{time.Minute, 30 * time.Second, 5 * time.Minute} {
			time.Sleep(quiet + time.Millisecond)
			isDown.Store(!isDown.Load())
			began, want := time.Now(), map[bool]int{false: services}[isDown.Load()]
			for api.count(server(1)) != want && time.Since(began) < 30*time.Second {
				time.Sleep(time.Second)
			}
			if got := api.count(server(1)); got != want {
				t.Errorf("after 30 s, %d records have the address, want %d", got, want)
			}
			api.mu.Lock()
			t.Logf("the change took %v, with %d requests in the last five minutes", time.Since(began), len(api.recent))
			if api.refused > 0 {
				t.Errorf("Cloudflare has refused %d requests", api.refused)
			}
			api.mu.Unlock()
		}
	})
}

// runSites runs five sites with the default settings until the test ends.
func runSites(t *testing.T, api *fakeCloudflare, services int, check check) {
	cluster := dmutextest.NewMemory(t, dmutextest.Options{Nodes: 5, Config: func(string) dmutex.Config { return dmutex.Config{} }})
	cluster.SetLink(dmutextest.Link{Delay: 75 * time.Millisecond})
	var wg sync.WaitGroup
	t.Cleanup(wg.Wait)
	for n, name := range cluster.Names() {
		cfg := config{Interval: 5 * time.Second, Timeout: 3 * time.Second, Failures: 3, Successes: 3, Agree: 3}
		cfg.node.Peers = make([]dmutex.Peer, 5)
		cfg.provider = api.provider(t, "good")
		for i := range services {
			s := testService(fmt.Sprint("s", i, ".example.com"), server(1))
			s.check, s.record = check, &providerRecord{s, cfg.provider}
			cfg.Services = append(cfg.Services, s)
			if n == 0 {
				api.entries = append(api.entries, addressEntry(s, server(1)), addressEntry(s, server(2)))
			}
		}
		wg.Go(func() { newSite(&cfg, cluster.Node(name), slog.New(slog.DiscardHandler)).run(t.Context()) })
	}
}
