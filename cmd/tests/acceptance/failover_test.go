//go:build acceptance && linux

package acceptance

import (
	"cmp"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/node/lab/testseed"
)

const (
	siteCount = 5
	majority  = 3 // How many sites must agree that a server is down or up.
	failures  = 3 // How many health checks in a row must fail before a site considers a server down.

	interval = 500 * time.Millisecond
	oneWay   = 40 * time.Millisecond
	// tooRecent is how long a server must have been up before its recovery can prevent a removal.
	// The server's response travels to a site, that site's vote travels to the site that updates
	// DNS, and the update takes three one-way trips including the TCP handshake. The remaining 100
	// ms allow for scheduling delays.
	tooRecent = 5*oneWay + 100*time.Millisecond

	failoverConfig = `
peers = ["%s"]
keys = %q
state = %q
ttl = "%v"
interval = "%v"
failures = %d
metrics = "127.0.0.1:9100"
dns = {server = %q, secret-file = "tsig"}
service = [{name = "www.example.com", zone = "example.com", addresses = ["%s"], check = "http://:80/"}]
`
)

// TestFailoverRemoves checks that the address of a failed web server is removed from the DNS record
// promptly, and by exactly one update.
func TestFailoverRemoves(t *testing.T) {
	withFailover(t, func(t testing.TB, f *failover) {
		var took []time.Duration
		for i := range *deaths {
			if i > 0 {
				f.recoverFirstServer()
			}
			failed := f.failFirstServer()
			took = append(took, f.awaitRecord(f.addrs[1:]).answered.Sub(failed))
			time.Sleep(2 * time.Second) // Give the sites that wait for the lock time to send a duplicate update.
			f.expectUpdates(2*i+1, 0)
		}
		within(t, "time until the address was removed", slices.Max(took), failures*interval+time.Second)
		expect(t, slices.Min(took) > (failures-1)*interval, "the address was not removed before %d health checks had failed", failures)
		expect(stall.Timing(t), slices.Min(took) <= failures*interval+time.Second,
			"%d server failures: the address was removed after %s (minimum, median, maximum)", len(took), span(took))
	})
}

// TestFailoverCompletesAnInterruptedRemoval checks that an address is removed exactly once if the
// site that removes it is killed or partitioned while its DNS update is in flight.
func TestFailoverCompletesAnInterruptedRemoval(t *testing.T) {
	for name, inject := range map[string]func(*failover, string){"killed": (*failover).killSite, "partitioned": (*failover).partitionSite} {
		t.Run(name+", and its update arrives late", func(t *testing.T) {
			withFailover(t, func(t testing.TB, f *failover) {
				first := f.interceptRemoval()
				inject(f, first.from)
				next := f.awaitRecord(f.addrs[1:])
				within(t, "time until the address was removed", next.answered.Sub(first.received), *cutTTL*11/10+3*time.Second)
				expect(t, next.from != first.from, "site %s began the removal, and site %s completed it", first.from, next.from)
				expect(t, len(first.abandoned) > 0 && next.received.After(<-first.abandoned), "the first site abandoned its update before the second site sent one")
				f.deliver(first)
				f.expectUpdates(1, 1)
				// Restore the addresses that the first site read. Its stale update must still be
				// refused.
				f.recoverFirstServer()
				f.deliver(first)
				f.expectUpdates(2, 2)
			})
		})
		t.Run(name+", and its update arrives in time", func(t *testing.T) {
			withFailover(t, func(_ testing.TB, f *failover) {
				first := f.interceptRemoval()
				inject(f, first.from)
				f.deliver(first)
				// Give the other sites time to acquire the lock and send a duplicate update.
				time.Sleep(*cutTTL*11/10 + 5*time.Second)
				f.expectUpdates(1, 0)
				f.recoverFirstServer()
				f.expectUpdates(2, 0)
			})
		})
	}
}

// TestFailoverFlaps makes the web servers fail and recover at random. DNS updates must never
// overlap, empty the record, or remove a server that enough sites have known to be up.
func TestFailoverFlaps(t *testing.T) {
	seed := cmp.Or(*firstSeed, testseed.New(t))
	withFailover(t, func(t testing.TB, f *failover) {
		t.Logf("     replay: .ci/acceptance -run FailoverFlaps -flap-for %v -seed %d", *flapFor, seed)
		var wg sync.WaitGroup
		for i, addr := range f.addrs {
			wg.Go(func() { f.flap(f.servers[addr], rand.New(rand.NewPCG(seed, uint64(i)))) })
		}
		wg.Wait()
		f.awaitAllUp()
		time.Sleep(tooRecent)
		f.awaitRecord(f.addrs)
		updates, gap, fewest := f.ns.forwarded(), patience, len(f.addrs)
		for i, u := range updates {
			if fewest = min(fewest, len(u.addrs)); i > 0 {
				gap = min(gap, u.received.Sub(updates[i-1].answered))
			}
		}
		f.expectUpdates(len(updates), 0)
		// A gap of less than a round trip means that an update was sent before the response to the
		// previous update had arrived.
		expect(t, gap > 2*oneWay, "updates do not overlap: the shortest gap between two updates was %.3f s", gap.Seconds())
		expect(t, fewest > 0, "the record always contained at least %d addresses", fewest)
		f.checkRemovals(updates)
	})
}

// flap makes a web server fail and recover repeatedly. It usually fails the health checks of all
// sites. Each state lasts about as long as the removal of an address takes, so that the two race.
func (f *failover) flap(w *webserver, r *rand.Rand) {
	pause := func() { time.Sleep(interval + time.Duration(r.Int64N(int64(10*interval)))) }
	for began := time.Now(); time.Since(began) < *flapFor; {
		sites := slices.Clone(f.sites)
		r.Shuffle(siteCount, func(i, j int) { sites[i], sites[j] = sites[j], sites[i] })
		w.failFor(sites[:min(siteCount, 1+r.IntN(2*siteCount))])
		pause()
		// The server recovers, except for a minority of sites, which must accept the majority's
		// verdict.
		w.failFor(sites[:r.IntN(majority)])
		pause()
	}
	w.failFor(nil)
}

// checkRemovals fails the test if an address was removed although enough sites had seen its server
// up in time. It relies only on the responses of the web servers, not on what the sites report.
func (f *failover) checkRemovals(updates []update) {
	var removals, raced, wrong int
	var late []time.Duration
	before := f.addrs
	for _, u := range updates {
		for _, addr := range without(before, u.addrs) {
			removals++
			w := f.servers[addr]
			if healthy := w.recoveredFor(u.answered); healthy > 0 {
				late = append(late, healthy.Round(time.Millisecond))
			}
			if arrived := u.answered.Add(-oneWay); w.reportedUp(u.received.Add(-tooRecent), u.received) >= majority {
				wrong++
			} else if w.reportedUp(arrived, arrived) >= majority {
				raced++
			}
		}
		before = u.addrs
	}
	slices.Sort(late)
	// This is a bound on time: a site that stalls between its last check and its update exceeds it.
	expect(stall.Timing(f.cluster.t), removals > 0 && wrong == 0, "%d removals, of which %d removed a server that %d sites had seen up for %v", removals, wrong, majority, tooRecent)
	f.cluster.t.Logf("     %d removals raced with a recovery that %d sites had seen for a shorter time", raced, majority)
	f.cluster.t.Logf("     %d removals were applied after the server had recovered, with delays of %v", len(late), late)
}

// failover runs five dmutex-failover processes (the sites), two web servers and a name server, each
// on its own host of a cluster without agents.
type failover struct {
	cluster *cluster

	sites, addrs []string // The IP addresses of the sites and of the web servers.
	processes    map[string]*fleet.Process
	servers      map[string]*webserver
	ns           *nameserver
}

// withFailover builds dmutex-failover and runs a test with it. It skips the test if the machine
// lacks knotd or simulated hosts.
func withFailover(t *testing.T, test func(t testing.TB, f *failover)) {
	if _, err := os.Stat(fleet.TapDevice); err != nil {
		t.Skip(err)
	}
	if _, err := exec.LookPath("knotd"); err != nil {
		t.Skip("the program knotd is missing: install knot")
	}
	path := filepath.Join(t.TempDir(), "dmutex-failover")
	if output, err := exec.Command("go", "build", "-C", "../../dmutex-failover", "-o", path).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, output)
	}
	alone(t, func(t testing.TB) { test(t, startFailover(newFailoverHosts(t, path))) })
}

// newFailoverHosts returns the hosts of a [failover], whose program is dmutex-failover.
func newFailoverHosts(t testing.TB, program string) *cluster {
	return newCluster(t, fleet.Config{
		Members: append(hosts(siteCount), "web1", "web2", "ns"), Network: fleet.Hosts, Delay: oneWay,
		ProgramOn: func(string) []string { return []string{program} },
	})
}

func startFailover(c *cluster) *failover {
	f := &failover{cluster: c, processes: map[string]*fleet.Process{}, servers: map[string]*webserver{}}
	t, dir, names, webs := c.t, c.dir, hosts(siteCount), []string{"web1", "web2"}
	for _, host := range webs {
		addr := ipOf(f.cluster.address(host))
		f.addrs, f.servers[addr] = append(f.addrs, addr), f.cluster.startWebserver(host)
	}
	f.ns = f.cluster.startNameserver("ns", f.addrs)
	if p := f.cluster.dmutex("", "keygen", "--keys", filepath.Join(dir, "keys")); p.wait() != 0 {
		t.Fatalf("%v: %s", p, p.output())
	}
	f.cluster.must(os.WriteFile(filepath.Join(dir, "tsig"), []byte("hmac-sha256:failover:"+tsigSecret), 0o600))
	var peers []string
	for _, name := range names {
		f.sites, peers = append(f.sites, ipOf(f.cluster.address(name))), append(peers, name+"="+f.cluster.address(name))
	}
	for _, name := range names {
		config := fmt.Appendf(nil, failoverConfig,
			strings.Join(peers, `", "`), "keys/member", f.cluster.StateDir(name),
			*cutTTL, interval, failures, ipOf(f.cluster.address("ns")), strings.Join(f.addrs, `", "`))
		f.cluster.must(os.WriteFile(filepath.Join(dir, name+".toml"), config, 0o600))
	}
	start := func(name string) *fleet.Process {
		cmd := f.cluster.On(name, "--config", name+".toml")
		cmd.Dir = dir
		return f.cluster.daemon(name, cmd)
	}
	for i, name := range names[1:] {
		f.processes[f.sites[i+1]] = start(name)
	}
	found := f.cluster.On(names[0], "-init", "--config", names[0]+".toml")
	found.Dir = dir
	if output, err := found.CombinedOutput(); err != nil {
		t.Fatalf("-init: %v: %s", err, output)
	}
	f.processes[f.sites[0]] = start(names[0])
	f.awaitAllUp()
	return f
}

// awaitAllUp waits until the metrics show that every site considers every web server up.
func (f *failover) awaitAllUp() {
	all := regexp.MustCompile(fmt.Sprintf(`dmutex_failover_votes.*"up"} %d`, siteCount))
	poll.Until(f.cluster.t, patience, "all sites vote that all servers are up", func() bool {
		time.Sleep(interval / 5)
		resp, err := f.cluster.HTTP("h1").Get("http://127.0.0.1:9100/metrics")
		if err != nil {
			return false
		}
		defer resp.Body.Close()
		text, _ := io.ReadAll(resp.Body)
		return len(all.FindAll(text, -1)) == len(f.addrs)
	})
}

// failFirstServer makes the first web server fail, and returns the time of the failure. It chooses
// the moment just after most sites have checked the server, so that detection takes longest. Such a
// moment exists because most sites started together.
func (f *failover) failFirstServer() time.Time {
	w := f.servers[f.addrs[0]]
	most := func() bool { return w.checksSince(time.Now().Add(-interval/2)) >= majority }
	poll.Until(f.cluster.t, patience, "a pause between health checks begins", func() bool { return !most() })
	poll.Until(f.cluster.t, patience, "most sites check the server", most)
	w.failFor(f.sites)
	return time.Now()
}

// recoverFirstServer makes the first web server healthy again, and waits until its address is back
// in the DNS record.
func (f *failover) recoverFirstServer() {
	f.servers[f.addrs[0]].failFor(nil)
	f.awaitRecord(f.addrs)
	time.Sleep(2 * time.Second) // Let the sites that wait for the lock finish their turns.
}

// interceptRemoval makes the first web server fail, and intercepts the DNS update that removes its
// address. It returns the update, which the name server (knotd) has not received.
func (f *failover) interceptRemoval() *message {
	f.ns.interceptNext <- struct{}{}
	f.failFirstServer()
	poll.Until(f.cluster.t, patience, "a site sends an update", func() bool { return len(f.ns.intercepted) > 0 })
	return <-f.ns.intercepted
}

// deliver passes an intercepted DNS update to the name server.
func (f *failover) deliver(m *message) {
	_, err := f.ns.forward(m)
	f.cluster.must(err)
}

func (f *failover) killSite(site string) { f.cluster.must(f.processes[site].Kill()) }

// partitionSite partitions a site from the other sites. The site can still reach the web servers
// and the name server.
func (f *failover) partitionSite(site string) {
	f.cluster.Faults().SetAll(func(from, to string) lab.Link {
		ends := []string{ipOf(f.cluster.address(from)), ipOf(f.cluster.address(to))}
		return lab.Link{Cut: slices.Contains(ends, site) && len(without(ends, f.sites)) == 0}
	})
}

// awaitRecord waits until the DNS record contains exactly these addresses after an update, and
// returns that update.
func (f *failover) awaitRecord(addrs []string) (last update) {
	poll.UntilFinal(f.cluster.t, patience, fmt.Sprint("the record contains exactly ", addrs), func() bool {
		if all := f.ns.forwarded(); len(all) > 0 {
			last = all[len(all)-1]
		}
		return slices.Equal(last.addrs, addrs)
	})
	return last
}

// expectUpdates checks how many DNS updates the name server has applied and refused, and that it
// has received no others. A refusal counts only if its reason is that the record had changed since
// the site read it.
func (f *failover) expectUpdates(applied, refused int) {
	f.cluster.t.Helper()
	all, serial, got := f.ns.forwarded(), f.ns.serial(), map[int]int{}
	for _, u := range all {
		got[u.rcode]++
	}
	stale := got[dns.RcodeNXRrset] + got[dns.RcodeYXRrset]
	expect(f.cluster.t, serial == fmt.Sprint(applied) && stale == refused && len(all) == applied+refused,
		"%d updates: %s applied and %d refused as stale, want %d applied and %d refused", len(all), serial, stale, applied, refused)
}
