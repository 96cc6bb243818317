//go:build acceptance && linux

package acceptance

import (
	"cmp"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"os"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
	"github.com/treequorum/dmutex/node/lab/testseed"
)

const (
	requestEvery = 20 * time.Millisecond
	// proxyInterval is the time between two checks of HAProxy, as docs/recipes/LEADER.md configures
	// it.
	proxyInterval = 500 * time.Millisecond
)

// proxied is an election behind HAProxy, with a client that sends requests all the time.
type proxied struct {
	*election

	random *rand.Rand
	leader string
	term   int                        // The position in the journal at which the leader's term began.
	gaps   map[string][]time.Duration // The gaps in service for each cause.

	mu      sync.Mutex
	cause   string  // The cause of the latest change.
	replies []reply // The results of all requests, in the order of their ends.
}

// reply is the result of one request to HAProxy.
type reply struct {
	at    time.Time
	host  string // The host that has served the request. It is empty if the request has failed.
	cause string // The cause of the latest change before the request.
}

// startProxy puts HAProxy before the candidates, and sends requests through it.
func startProxy(e *election) *proxied {
	t := e.cluster.t
	t.Helper()
	p := &proxied{election: e, leader: h1, gaps: map[string][]time.Duration{}}
	p.cluster.must(os.WriteFile(p.cluster.path("haproxy.cfg"), []byte(guideBlocks(t, "recipes/LEADER.md", "haproxy")), 0o600))
	p.cluster.daemon("HAProxy", p.cluster.On(balancer, "-db", "-f", p.cluster.path("haproxy.cfg")))
	// No request waits for an earlier one, so a request that hangs does not lengthen a gap.
	var requests sync.WaitGroup
	stop := make(chan struct{})
	requests.Go(func() {
		for tick := time.Tick(requestEvery); ; {
			select {
			case <-tick:
				requests.Go(p.request)
			case <-stop:
				return
			}
		}
	})
	t.Cleanup(func() {
		close(stop)
		requests.Wait()
	})
	p.awaitServed()
	return p
}

func (p *proxied) request() {
	p.mu.Lock()
	cause := p.cause
	p.mu.Unlock()
	var host []byte
	if response, err := p.cluster.HTTP(balancer).Get("http://127.0.0.1/"); err == nil {
		if response.StatusCode == http.StatusOK {
			host, _ = io.ReadAll(response.Body)
		}
		_ = response.Body.Close()
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.replies = append(p.replies, reply{time.Now(), string(host), cause})
}

// repliesFrom returns the replies from an index onward.
func (p *proxied) repliesFrom(first int) []reply {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.replies[first:])
}

// awaitServed waits until HAProxy sends all requests to the leader. It returns the index of a reply
// from that leader.
func (p *proxied) awaitServed() (last int) {
	p.cluster.t.Helper()
	const streak = 10 // HAProxy would rotate among several servers.
	first := len(p.repliesFrom(0))
	poll.UntilFinal(p.cluster.t, patience, "HAProxy to use only "+p.leader, func() bool {
		replies := p.repliesFrom(first)
		last = first + len(replies) - 1
		elsewhere := func(r reply) bool { return r.host != p.leader }
		return len(replies) >= streak && !slices.ContainsFunc(replies[len(replies)-streak:], elsewhere)
	})
	return last
}

// longestGap returns the longest time between two successful requests.
func longestGap(replies []reply) (gap time.Duration) {
	served := slices.DeleteFunc(slices.Clone(replies), func(r reply) bool { return r.host == "" })
	for i := 1; i < len(served); i++ {
		gap = max(gap, served[i].at.Sub(served[i-1].at))
	}
	return gap
}

// change is one change of the leader.
type change struct {
	cause  string
	status int           // The exit status of the previous leader's "dmutex lock".
	limit  time.Duration // The longest time without a working service.
	starts []string      // The hosts on which the service starts, in order.
	do     func()
}

// play changes the leader, and checks that HAProxy follows.
func (p *proxied) play(c change) {
	p.cluster.t.Helper()
	previous := p.candidates[p.leader]
	exits, first, mark := len(previous.exits()), p.awaitServed(), p.mark()
	p.mu.Lock()
	p.cause = c.cause
	p.mu.Unlock()
	c.do()
	poll.Until(p.cluster.t, patience, "the next leader", func() bool { return len(p.said("in", mark)) >= len(c.starts) })
	p.expectStarts(mark, c.starts...)
	p.leader, p.term = c.starts[len(c.starts)-1], mark
	p.awaitServed()
	p.awaitStandbys(2)
	p.expectStarts(mark, c.starts...)
	if got := previous.exits()[exits:]; !slices.Equal(got, []int{c.status}) {
		p.reporter().Errorf("FAIL %s: the previous leader has exited with %v, want %d", c.cause, got, c.status)
	}
	gap := longestGap(p.repliesFrom(first))
	limit := c.limit + proxyInterval + overhead
	p.gaps[c.cause] = append(p.gaps[c.cause], gap)
	expect(stall.Timing(p.cluster.t), gap <= limit, "%s: %s serves after a gap of %.2f s, bound %.2f s",
		c.cause, p.leader, gap.Seconds(), limit.Seconds())
}

// awaitChecked waits until the leader has passed a health check, which ends its start period.
func (p *proxied) awaitChecked() {
	poll.Until(p.cluster.t, patience, "a health check", func() bool { return len(by(p.said("checked", p.term), p.leader)) > 0 })
}

// hang breaks the leader's service, and expects the first standby to take over.
func (p *proxied) hang(cause string, do func(host string)) {
	host := p.leader
	p.awaitChecked()
	p.play(change{
		cause: cause, status: 72, limit: p.unit.detection() + cleanupTime,
		starts: p.awaitStandbys(2)[:1], do: func() { do(host) },
	})
	p.repair(host, silent, failing)
}

// handOff runs "dmutex unlock" on a random member, and expects the service to start only on next.
func (p *proxied) handOff(cause, next string, args ...string) {
	p.play(change{cause: cause, status: 71, starts: []string{next}, do: func() {
		on := p.hosts[p.random.IntN(len(p.hosts))]
		p.unlock(on, args...).want(0)
		lock, err := p.cluster.Client(on).InspectLock(p.cluster.t.Context(), "billing")
		p.cluster.must(err)
		if len(lock.Holders) != 1 || lock.Holders[0].Host != next {
			p.reporter().Errorf("FAIL after dmutex unlock on %s, the holders are %+v, want %s", on, lock.Holders, next)
		}
	}})
}

// handOffTo hands the lock to the standby at a position in the queue.
func (p *proxied) handOffTo(cause string, position int) {
	next := p.awaitStandbys(2)[position]
	p.handOff(cause, next, "--to", next)
}

// shuffledChanges returns each kind of hang and of handoff once.
func (p *proxied) shuffledChanges() []func() {
	all := []func(){
		func() { p.hang("hang by SIGSTOP", func(host string) { p.signalService(host, syscall.SIGSTOP) }) },
		func() { p.hang("hang without answers", func(host string) { p.inject(host, silent) }) },
		func() { p.hang("hang with status 500", func(host string) { p.inject(host, failing) }) },
		func() { p.handOff("handoff", p.awaitStandbys(2)[0]) },
		func() { p.handOffTo("handoff to the first standby", 0) },
		func() { p.handOffTo("handoff to the last standby", 1) },
	}
	p.random.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	return all
}

// maintain moves the leader away, restarts everything on its host, and brings the leader back with
// one handoff, although its candidate is then the last in the queue.
func (p *proxied) maintain() {
	host := p.leader
	p.handOff("handoff", p.awaitStandbys(2)[0])
	mark := p.mark()
	p.candidates[host].stop(syscall.SIGTERM)
	<-p.candidates[host].done
	p.cluster.must(p.cluster.StopForGood(p.cluster.t.Context(), host))
	p.cluster.launch(host)
	p.startCandidate(host)
	p.cluster.awaitReady(host)
	standbys := p.awaitStandbys(2)
	p.expectStarts(mark)
	expect(p.cluster.t, standbys[1] == host, "after its maintenance, %s is the last standby: %v", host, standbys)
	p.handOff("handoff after maintenance", host, "--to", host)
}

// breakTwo breaks the service on the leader's host and on that of the first standby. The third host
// takes over, and keeps the lock while the others wait again.
func (p *proxied) breakTwo() {
	p.awaitChecked()
	standbys := p.awaitStandbys(2)
	p.inject(standbys[0], failing)
	limit := 2*(p.unit.detection()+cleanupTime) + p.unit.startPeriod
	p.play(change{cause: "two broken hosts", status: 72, limit: limit, starts: standbys, do: func() { p.inject(p.leader, failing) }})
	mark := p.mark()
	stall.Sleep(p.unit.detection())
	p.expectStarts(mark)
	p.awaitServed()
}

func (p *proxied) printGaps() {
	failed := map[string]int{}
	for _, r := range p.repliesFrom(0) {
		if r.host == "" {
			failed[r.cause]++
		}
	}
	for _, cause := range slices.Sorted(maps.Keys(p.gaps)) {
		gaps := p.gaps[cause]
		p.cluster.t.Logf("     %d x %s: gaps of %.2f to %.2f s, %d failed requests in total",
			len(gaps), cause, slices.Min(gaps).Seconds(), slices.Max(gaps).Seconds(), failed[cause])
	}
}

// TestLeaderBehindProxy moves the leader of docs/recipes/LEADER.md by hangs and by planned
// handoffs, while a client uses the service through HAProxy.
func TestLeaderBehindProxy(t *testing.T) {
	needsElection(t, "haproxy")
	seed := cmp.Or(*firstSeed, testseed.New(t))
	check(t, func(t testing.TB) {
		t.Logf("     replay: .ci/acceptance -run '^TestLeaderBehindProxy$' -leader-changes %d -seed %d", *leaderChanges, seed)
		unit := readLeaderUnit(t)
		p := startProxy(startElection(startLeaderHosts(t, unit), unit))
		p.random = rand.New(rand.NewPCG(seed, 0))
		first := p.awaitServed()
		var changes []func()
		for len(changes) < *leaderChanges {
			changes = append(changes, p.shuffledChanges()...)
		}
		for _, change := range changes[:*leaderChanges] {
			change()
		}
		gap := longestGap(p.repliesFrom(first))
		p.maintain()
		p.breakTwo()
		p.printGaps()
		t.Logf("     the longest gap in service in %d hangs and handoffs: %.2f s", *leaderChanges, gap.Seconds())
	})
}
