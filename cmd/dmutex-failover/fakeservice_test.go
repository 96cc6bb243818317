package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/dmutextest"
)

// fakeService is a service with its servers and its DNS record, which a site on each node of a
// cluster monitors.
type fakeService struct {
	cluster *dmutextest.Cluster
	t       *testing.T
	sites   []*site

	mu           sync.Mutex
	failingSites map[netip.Addr][]string      // The sites at which each server fails its check.
	addrs        []netip.Addr                 // The addresses in the record.
	writeDelay   time.Duration                // The additional duration of a write.
	ignoreWrites bool                         // Writes succeed but have no effect.
	latency      map[netip.Addr]time.Duration // The duration of each server's check.
	failure      error                        // The error of a failed check.
	blind        string                       // The site that cannot read the record.
	silent       []string                     // The sites whose reads hang.
	reads        int
	writes       []string
	writer       string // The site that is writing now.
}

func server(n byte) netip.Addr { return netip.AddrFrom4([4]byte{192, 0, 2, n}) }

func servers(numbers ...byte) (addrs []netip.Addr) {
	for _, n := range numbers {
		addrs = append(addrs, server(n))
	}
	return addrs
}

// withTwoServers runs test with a service that consists of the servers 1 and 2.
func withTwoServers(t *testing.T, cfg config, test func(fake *fakeService)) {
	t.Helper()
	withService(t, cfg, service{Addresses: servers(1, 2)}, test)
}

// withService runs test in virtual time, after five sites have monitored s for ten seconds. The
// sites are 40 ms apart. All servers are up at first, and the record contains s.Addresses.
func withService(t *testing.T, cfg config, s service, test func(fake *fakeService)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		cluster := dmutextest.NewMemory(t, dmutextest.Options{Nodes: 5, Config: func(string) dmutex.Config { return dmutex.Config{} }})
		cluster.SetLink(dmutextest.Link{Delay: 40 * time.Millisecond})
		fake := monitorFakeService(t, cluster, cfg, s)
		time.Sleep(10*time.Second + time.Millisecond) // Begin just after a check, which is the worst case.
		test(fake)
	})
}

// monitorFakeService runs a site on each node until the test ends.
func monitorFakeService(t *testing.T, cluster *dmutextest.Cluster, cfg config, s service) *fakeService {
	fake := &fakeService{cluster: cluster, t: t, failingSites: map[netip.Addr][]string{}, addrs: slices.Clone(s.Addresses)}
	fake.latency = map[netip.Addr]time.Duration{}
	fake.failure = errors.New(strings.Repeat("ü\n", 100)) // This text is not a valid lock label.
	var wg sync.WaitGroup
	t.Cleanup(wg.Wait)
	for _, name := range cluster.Names() {
		siteConfig, www, backend := cfg, s, fakeBackend{fake, name}
		www.Name, www.check, www.record = "www", backend.check, backend
		siteConfig.Services = []*service{&www}
		st := newSite(&siteConfig, cluster.Node(name), slog.New(slog.NewTextHandler(t.Output(), nil)))
		fake.sites = append(fake.sites, st)
		wg.Go(func() { st.run(t.Context()) })
	}
	return fake
}

func testConfig() config {
	return config{Interval: time.Second, Timeout: time.Second, Failures: 3, Successes: 3, Agree: 3}
}

// locked calls f while it holds the mutex.
func (fake *fakeService) locked(f func()) {
	fake.mu.Lock()
	defer fake.mu.Unlock()
	f()
}

// atSites is the number of sites at which a check fails.
type atSites int

// fail makes a server fail its check at the given number of sites, and pass it at the other sites.
func (fake *fakeService) fail(addr netip.Addr, sites atSites) {
	fake.locked(func() { fake.failingSites[addr] = fake.cluster.Names()[:sites] })
}

// failEverywhere makes the checks of the given servers fail at all sites.
func (fake *fakeService) failEverywhere(numbers ...byte) {
	for _, n := range numbers {
		fake.fail(server(n), atSites(len(fake.cluster.Names())))
	}
}

// restore makes the checks of the given servers succeed at all sites.
func (fake *fakeService) restore(numbers ...byte) {
	for _, n := range numbers {
		fake.fail(server(n), atSites(0))
	}
}

// delay makes each check of the given servers report its result after latency.
func (fake *fakeService) delay(latency time.Duration, numbers ...byte) {
	for _, n := range numbers {
		fake.locked(func() { fake.latency[server(n)] = latency })
	}
}

// expectWrites advances the time, and checks the writes that have happened since its previous call.
func (fake *fakeService) expectWrites(after time.Duration, writes string) {
	fake.t.Helper()
	time.Sleep(after)
	fake.mu.Lock()
	defer fake.mu.Unlock()
	if got := strings.Join(fake.writes, ", "); got != writes {
		fake.t.Errorf("after %v the writes are %q, want %q", after, got, writes)
	}
	fake.writes = nil
}

// stallWriter makes server 1 fail, and returns the site whose write then blocks.
func (fake *fakeService) stallWriter() (writer string) {
	fake.locked(func() { fake.writeDelay = time.Hour })
	fake.failEverywhere(1)
	fake.expectWrites(5*time.Second, "")
	fake.locked(func() { writer, fake.writeDelay = fake.writer, 0 })
	return writer
}

// decisions returns how often all sites together have made a decision.
func (fake *fakeService) decisions(decision string) (sum float64) {
	for _, st := range fake.sites {
		sum += testutil.ToFloat64(st.metrics.decisions.WithLabelValues("www", decision))
	}
	return sum
}

// fakeBackend simulates the servers and the record from the point of view of one site.
type fakeBackend struct {
	*fakeService
	name string
}

func (b fakeBackend) check(ctx context.Context, addr netip.Addr) (err error) {
	var latency time.Duration
	b.locked(func() {
		latency = b.latency[addr]
		if slices.Contains(b.failingSites[addr], b.name) {
			err = b.failure
		}
	})
	// Avoid zero-duration timers, which can crash the race detector (go.dev/issue/78156).
	if latency > 0 && !wait(ctx, time.After(latency)) {
		return ctx.Err()
	}
	return err
}

func (b fakeBackend) read(ctx context.Context) (current recordContents, err error) {
	var hangs bool
	if b.locked(func() { hangs = slices.Contains(b.silent, b.name) }); hangs {
		<-ctx.Done()
		return current, ctx.Err()
	}
	b.locked(func() {
		if b.name == b.blind {
			err = errors.New("the DNS server does not answer")
			return
		}
		b.reads, current.addrs = b.reads+1, slices.Clone(b.addrs)
	})
	return current, err
}

func (b fakeBackend) write(ctx context.Context, _ recordContents, c change, _ uint64) error {
	var writeDelay time.Duration
	b.locked(func() {
		if b.writer != "" {
			b.t.Errorf("%s and %s write at the same time", b.writer, b.name)
		}
		b.writer, writeDelay = b.name, b.writeDelay
	})
	defer b.locked(func() { b.writer = "" })
	if !wait(ctx, time.After(writeDelay+80*time.Millisecond)) {
		return ctx.Err()
	}
	b.locked(func() {
		switch b.writes = append(b.writes, fmt.Sprint(c.action, " ", c.addr.As4()[3])); {
		case b.ignoreWrites:
		case c.action == add:
			b.addrs = append(b.addrs, c.addr)
		default:
			b.addrs = slices.DeleteFunc(b.addrs, func(addr netip.Addr) bool { return addr == c.addr })
		}
	})
	return nil
}
