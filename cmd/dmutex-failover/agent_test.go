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

// world is five sites, 40 ms apart, that watch one service in virtual time.
type world struct {
	*dmutextest.Cluster
	t      *testing.T
	agents []*agent

	mu      sync.Mutex
	downFor map[netip.Addr][]string      // the sites whose checks fail
	addrs   []netip.Addr                 // in the record
	slow    time.Duration                // how long a write takes
	deaf    bool                         // writes succeed, and change nothing
	latency map[netip.Addr]time.Duration // how long a check of each server takes
	failure error                        // the error of a failed check
	reads   int
	writes  []string
	writer  string // the site that is at it
}

func server(n byte) netip.Addr { return netip.AddrFrom4([4]byte{192, 0, 2, n}) }

func servers(numbers ...byte) (addrs []netip.Addr) {
	for _, n := range numbers {
		addrs = append(addrs, server(n))
	}
	return addrs
}

// inWorld runs test with a service that consists of the servers 1 and 2.
func inWorld(t *testing.T, cfg config, test func(w *world)) {
	t.Helper()
	withService(t, cfg, service{Addresses: servers(1, 2)}, test)
}

// withService runs test after the sites have watched s for ten seconds. All servers are up at
// first, and the record contains s.Addresses.
func withService(t *testing.T, cfg config, s service, test func(w *world)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := &world{t: t, downFor: map[netip.Addr][]string{}, addrs: slices.Clone(s.Addresses)}
		w.latency = map[netip.Addr]time.Duration{}
		w.failure = errors.New(strings.Repeat("ü\n", 100)) // This text is not a valid lock label.
		w.Cluster = dmutextest.NewMemory(t, dmutextest.Options{Nodes: 5, Config: func(string) dmutex.Config { return dmutex.DefaultWANConfig() }})
		w.Links().SetAll(func(string, string) dmutextest.Link { return dmutextest.Link{Delay: 40 * time.Millisecond} })
		var wg sync.WaitGroup
		t.Cleanup(wg.Wait)
		for _, name := range w.Names() {
			own, www, here := cfg, s, site{w, name}
			www.Name, www.check, www.record = "www", here.check, here
			own.Services = []*service{&www}
			a := newAgent(&own, w.Node(name), slog.New(slog.NewTextHandler(t.Output(), nil)))
			w.agents = append(w.agents, a)
			wg.Go(func() { a.run(t.Context()) })
		}
		time.Sleep(10*time.Second + time.Millisecond) // just after a check: the worst moment
		test(w)
	})
}

func usual() config {
	return config{Interval: time.Second, Timeout: time.Second, Failures: 3, Successes: 3, Agree: 3}
}

func (w *world) do(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f()
}

// fail has so many sites find a server down, and the others up.
func (w *world) fail(n byte, sites int) { w.do(func() { w.downFor[server(n)] = w.Names()[:sites] }) }

// failAll makes the checks of the given servers fail at all sites.
func (w *world) failAll(numbers ...byte) {
	for _, n := range numbers {
		w.fail(n, len(w.Names()))
	}
}

// restore makes the checks of the given servers succeed at all sites.
func (w *world) restore(numbers ...byte) {
	for _, n := range numbers {
		w.fail(n, 0)
	}
}

// delay makes each check of the given servers report its result after latency.
func (w *world) delay(latency time.Duration, numbers ...byte) {
	for _, n := range numbers {
		w.do(func() { w.latency[server(n)] = latency })
	}
}

// want lets time pass, and compares the writes since its last call.
func (w *world) want(after time.Duration, writes string) {
	w.t.Helper()
	time.Sleep(after)
	w.mu.Lock()
	defer w.mu.Unlock()
	if got := strings.Join(w.writes, ", "); got != writes {
		w.t.Errorf("after %v the writes are %q, want %q", after, got, writes)
	}
	w.writes = nil
}

// stall lets server 1 die, and returns the site that is then stuck in its write.
func (w *world) stall() (writer string) {
	w.do(func() { w.slow = time.Hour })
	w.fail(1, 5)
	w.want(5*time.Second, "")
	w.do(func() { writer, w.slow = w.writer, 0 })
	return writer
}

func (w *world) decisions(decision string) (sum float64) {
	for _, a := range w.agents {
		sum += testutil.ToFloat64(a.metrics.decisions.WithLabelValues("www", decision))
	}
	return sum
}

// site is the servers and the record as one site reaches them.
type site struct {
	*world
	name string
}

func (s site) check(ctx context.Context, addr netip.Addr) (err error) {
	var latency time.Duration
	s.do(func() {
		latency = s.latency[addr]
		if slices.Contains(s.downFor[addr], s.name) {
			err = s.failure
		}
	})
	// Avoid zero-duration timers, which can crash the race detector (go.dev/issue/78156).
	if latency > 0 && !wait(ctx, time.After(latency)) {
		return ctx.Err()
	}
	return err
}

func (s site) read(context.Context) (now state, _ error) {
	s.do(func() { s.reads, now.addrs = s.reads+1, slices.Clone(s.addrs) })
	return now, nil
}

func (s site) write(ctx context.Context, _ state, c change, _ uint64) error {
	var slow time.Duration
	s.do(func() {
		if s.writer != "" {
			s.t.Errorf("%s and %s write at the same time", s.writer, s.name)
		}
		s.writer, slow = s.name, s.slow
	})
	defer s.do(func() { s.writer = "" })
	if !wait(ctx, time.After(slow+80*time.Millisecond)) {
		return ctx.Err()
	}
	s.do(func() {
		switch s.writes = append(s.writes, fmt.Sprint(c.action, " ", c.addr.As4()[3])); {
		case s.deaf:
		case c.action == add:
			s.addrs = append(s.addrs, c.addr)
		default:
			s.addrs = slices.DeleteFunc(s.addrs, func(addr netip.Addr) bool { return addr == c.addr })
		}
	})
	return nil
}

func TestOneSiteRemovesAndOneAdds(t *testing.T) {
	inWorld(t, usual(), func(w *world) {
		w.fail(1, 5)
		w.want(3*time.Second, "")
		w.want(time.Second, "remove 1")
		w.want(2*time.Minute, "")
		w.fail(1, 0)
		w.want(3*time.Second, "")
		w.want(time.Second, "add 1")
		w.want(2*time.Minute, "")
	})
}

func TestEnoughSitesMustAgree(t *testing.T) {
	inWorld(t, usual(), func(w *world) {
		w.Kill("n05") // so that too few find it up, too
		w.fail(1, 2)
		w.want(time.Minute, "")
		w.fail(1, 3)
		w.want(time.Minute, "remove 1")
		w.fail(1, 2)
		w.want(time.Minute, "")
		w.fail(1, 1)
		w.want(time.Minute, "add 1")
	})
}

func TestUpWinsWhenBothHaveEnough(t *testing.T) {
	cfg := usual()
	cfg.Agree = 2
	inWorld(t, cfg, func(w *world) {
		w.fail(1, 3)
		w.want(time.Minute, "")
		w.fail(1, 4)
		w.want(time.Minute, "remove 1")
	})
}

func TestFailuresCountOnlyInARow(t *testing.T) {
	inWorld(t, usual(), func(w *world) {
		for range 10 {
			w.fail(1, 5)
			w.want(2*time.Second, "")
			w.fail(1, 0)
			w.want(time.Second, "")
		}
	})
}

func TestTheLastAddressStays(t *testing.T) {
	inWorld(t, usual(), func(w *world) {
		w.fail(1, 5)
		w.want(time.Minute, "remove 1")
		w.fail(2, 5)
		w.want(time.Minute, "")
		w.fail(1, 0)
		w.want(time.Minute, "add 1, remove 2")
	})
}

// Or an address that the DNS refuses would keep a dead one in the record.
func TestRemovingDoesNotWaitForAdding(t *testing.T) {
	s := &service{Addresses: []netip.Addr{server(1), server(2), server(3)}}
	removal, addition := change{action: remove, addr: server(1)}, change{action: add, addr: server(3)}
	for second, want := range map[verdict]change{up: removal, unsure: addition, down: addition} {
		got, due := plan(s, verdicts{server(1): down, server(2): second, server(3): up}, state{addrs: s.Addresses[:2]})
		if got.action != want.action || got.addr != want.addr || !due {
			t.Errorf("the other address is %q: the plan is %v, due %v; want %v", second, got, due, want)
		}
	}
}

func TestTheNextSiteFinishes(t *testing.T) {
	for name, tt := range map[string]struct {
		hurt  func(w *world, writer string)
		after time.Duration
	}{
		"killed":  {func(w *world, writer string) { w.Kill(writer) }, 13 * time.Second},
		"cut off": {func(w *world, writer string) { w.Links().Isolate(writer) }, 13 * time.Second},
		"stuck":   {func(*world, string) {}, patience + time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, usual(), func(w *world) {
				tt.hurt(w, w.stall())
				w.want(tt.after, "remove 1")
				w.want(time.Minute, "")
			})
		})
	}
}

// Each of these happens while the sites wait for the lock.
func TestAllIsDecidedAgainUnderTheLock(t *testing.T) {
	for name, happen := range map[string]func(w *world){
		"it has become the last address": func(w *world) { w.fail(2, 5); w.do(func() { w.addrs = w.addrs[:1] }); time.Sleep(2 * time.Second) },
		"too few votes are left":         func(w *world) { w.fail(1, 2); time.Sleep(2 * time.Second) },
		"no site knows that it is back":  func(w *world) { w.fail(1, 0) },
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, usual(), func(w *world) {
				lease, err := w.Node("n05").Mutex("dns/www/A").Lock(w.t.Context())
				if err != nil {
					w.t.Fatal(err)
				}
				w.fail(1, 5)
				w.want(5*time.Second, "")
				happen(w)
				_ = lease.Unlock()
				w.want(time.Minute, "")
			})
		})
	}
}

func TestTheVoteOfADeadSiteDoesNotCount(t *testing.T) {
	inWorld(t, usual(), func(w *world) {
		w.fail(1, 2)
		w.want(10*time.Second, "")
		w.Kill("n01")
		w.fail(1, 3)
		w.want(time.Minute, "")
	})
}

func TestVotesComeBackAfterACut(t *testing.T) {
	inWorld(t, usual(), func(w *world) {
		w.fail(1, 2)
		w.want(10*time.Second, "")
		w.Links().Isolate("n01")
		w.fail(1, 3)
		w.want(time.Minute, "")
		w.Links().Heal()
		w.want(20*time.Second, "remove 1")
	})
}

func TestARecordIsReadAndRepairedOnceAMinute(t *testing.T) {
	inWorld(t, usual(), func(w *world) {
		w.do(func() { w.reads = 0 })
		w.want(time.Minute, "")
		w.do(func() {
			if w.addrs = w.addrs[:1]; w.reads != 5 {
				w.t.Errorf("%d reads in a minute, want one by each site", w.reads)
			}
		})
		w.want(time.Minute, "add 2")
	})
}

func TestWritesThatDoNothingAreNotRepeatedAtOnce(t *testing.T) {
	inWorld(t, usual(), func(w *world) {
		w.do(func() { w.deaf = true })
		w.fail(1, 5)
		time.Sleep(time.Minute)
		if failed, removed := w.decisions("failed"), w.decisions("removed"); failed == 0 || removed > 5*8 {
			w.t.Errorf("%v writes and %v failures in a minute, want 8 of each by a site at most", removed, failed)
		}
	})
}

func TestADryRunChangesNothing(t *testing.T) {
	cfg := usual()
	cfg.dryRun = true
	inWorld(t, cfg, func(w *world) {
		w.fail(1, 5)
		w.want(30*time.Second, "")
		if got := w.decisions("would remove"); got != 5 {
			w.t.Errorf("%v lines say what would be removed, want one of each site", got)
		}
	})
}
