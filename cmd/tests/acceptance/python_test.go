//go:build acceptance && linux

package acceptance

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/node/lab/testseed"
)

var countFor = flag.Duration("count-for", 30*time.Second, "how long the callers of TestPythonCounter run")

// fencedCounter is a counter that refuses the reads and writes of a token below the highest so far.
type fencedCounter struct {
	// A Python caller that receives from delays stays between its read and its write until the
	// received channel is closed.
	delays chan chan struct{}

	mu           sync.Mutex
	highest      uint64
	count        int
	refused      int
	acknowledged map[string]int // The number of accepted writes of each caller.
}

// use calls f under the mutex, unless the token is stale.
func (c *fencedCounter) use(token uint64, f func()) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if token < c.highest {
		c.refused++
		return false
	}
	c.highest = token
	f()
	return true
}

func (c *fencedCounter) read(token uint64) (count int, ok bool) {
	ok = c.use(token, func() { count = c.count })
	return count, ok
}

func (c *fencedCounter) write(token uint64, count int, caller string) bool {
	return c.use(token, func() {
		c.count = count
		c.acknowledged[caller]++
	})
}

// handler serves the counter to the Python callers, which stop when running is done.
func (c *fencedCounter) handler(running context.Context) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		token, _ := strconv.ParseUint(r.FormValue("token"), 10, 64)
		count, _ := strconv.Atoi(r.FormValue("count"))
		var ok bool
		switch r.URL.Path {
		case "/running":
			fmt.Fprint(w, running.Err() == nil)
			return
		case "/read":
			count, ok = c.read(token)
			select {
			case resume := <-c.delays:
				<-resume
			default:
			}
		case "/write":
			ok = c.write(token, count, r.FormValue("caller"))
		}
		if !ok {
			w.WriteHeader(http.StatusConflict)
		}
		fmt.Fprint(w, count)
	}
}

// delayHolder waits for the next read of a Python caller, and delays the response by d.
func (c *fencedCounter) delayHolder(ctx context.Context, d time.Duration) {
	resume := make(chan struct{})
	select {
	case c.delays <- resume:
		time.AfterFunc(d, func() { close(resume) })
	case <-ctx.Done():
	}
}

// increment is a Go caller. It does what dmutex/contrib/python/tests/counter.py does.
func (c *fencedCounter) increment(running context.Context, api, caller string) {
	locks, _ := dmutex.Connect(dmutex.Remote{Addr: api}) // The fleet's addresses are valid.
	defer func() { _ = locks.Close(context.Background()) }()
	counter := locks.Mutex("counter", dmutex.WithMaxWait(5*time.Second), dmutex.WithToken())
	for running.Err() == nil {
		_ = counter.Do(running, func(ctx context.Context, lease *dmutex.Lease) error { // The faults cause errors.
			token, err := lease.Token(ctx)
			if err != nil {
				return err
			}
			if count, ok := c.read(token); ok {
				time.Sleep(10 * time.Millisecond)
				c.write(token, count+1, caller)
			}
			return nil
		})
	}
}

// TestPythonCounter lets eight Python processes and two Go callers increment a counter under one
// lock, while agents are killed, restarted and partitioned. No acknowledged increment may be lost.
func TestPythonCounter(t *testing.T) {
	if _, err := exec.LookPath("python3"); err != nil {
		t.Skipf("the Python package is not tested: %v", err)
	}
	t.Parallel()
	seed := cmp.Or(*firstSeed, testseed.New(t))
	t.Logf("     replay: .ci/acceptance -run PythonCounter -count-for %v -seed %d", *countFor, seed)
	c := startCluster(t, fleet.Config{Members: fleet.Names(3), Network: fleet.Relays, Seed: seed})
	api := strings.Join([]string{c.API("n1"), c.API("n2"), c.API("n3")}, ",")
	running, stop := context.WithTimeout(t.Context(), *countFor)
	defer stop()
	counter := &fencedCounter{delays: make(chan chan struct{}), acknowledged: map[string]int{}}
	server := httptest.NewServer(counter.handler(running))
	defer server.Close()

	var pythons []*program
	for i := range 8 {
		const dir = "../../../dmutex/contrib/python/"
		cmd := exec.Command("python3", dir+"tests/counter.py", server.URL, fmt.Sprint("python", i))
		cmd.Env = append(c.Command().Env, "DMUTEX_API="+api, "PYTHONPATH="+dir+"src")
		pythons = append(pythons, c.program(cmd, cmd.Args))
	}
	var callers sync.WaitGroup
	for i := range 2 {
		callers.Go(func() { counter.increment(running, api, fmt.Sprint("go", i)) })
	}
	faults := c.failAgents(running, counter, rand.New(rand.NewPCG(seed, 0)))
	callers.Wait()
	for _, p := range pythons {
		p.want(0)
	}

	counter.mu.Lock()
	defer counter.mu.Unlock()
	total := 0
	for _, n := range counter.acknowledged {
		total += n
	}
	expect(t, counter.refused > 0, "the faults %v have caused %d calls with stale tokens", faults, counter.refused)
	expect(t, len(counter.acknowledged) == 10, "all callers have incremented the counter: %v", counter.acknowledged)
	expect(t, counter.count == total, "the counter is %d after %d acknowledged increments", counter.count, total)
}

// failAgents injects one fault after another until ctx is done, and counts them. Each hits the
// agent of the holder. Every other fault delays that holder's write, often beyond its lease.
func (c *cluster) failAgents(ctx context.Context, counter *fencedCounter, random *rand.Rand) map[string]int {
	faults := map[string]int{}
	pause := func(limit time.Duration) { time.Sleep(time.Duration(random.Int64N(int64(limit)))) }
	for i := 0; ctx.Err() == nil; i++ {
		time.Sleep(time.Second)
		pause(ttl)
		if i%2 == 0 {
			counter.delayHolder(ctx, 2*ttl)
		}
		victim := c.Nodes()[random.IntN(len(c.Nodes()))]
		for holders := range c.Client(victim).Watch(ctx, "counter") {
			if len(holders) > 0 {
				victim = holders[0].Node
			}
			break
		}
		fault := []string{"kill", "restart", "partition"}[i%3]
		faults[fault]++
		switch fault {
		case "kill":
			c.kill(victim)
			pause(ttl)
			c.launch(victim)
		case "restart":
			c.must(c.Shutdown(c.t.Context(), victim))
			c.launch(victim)
		case "partition":
			c.Faults().Isolate(victim)
			pause(2 * ttl)
			c.Faults().Heal()
		}
		c.awaitReady()
	}
	return faults
}
