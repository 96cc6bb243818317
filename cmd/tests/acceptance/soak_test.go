//go:build acceptance && linux

package acceptance

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
)

const (
	soakTTL = 15 * time.Second
	// soakNames is the number of names whose values last or expire, and bounds the number of jobs.
	// Their records outlast most of a run, so fresh names would fill the store, as LIMITS.md says.
	soakNames = 500
	// soakMarks is the size of a member's table of token high-water marks.
	soakMarks = 100_000
	// soakTokens is the number of fresh names that fill that table, and then replace it twice.
	soakTokens = 3 * soakMarks
	// soakTolerance is how much the memory of the last third may differ from that of the second.
	soakTolerance = 0.1
	// samplesPerLine is the number of samples, one in each second, that a line of output sums up.
	samplesPerLine = 15
)

// soak is a steady load of all kinds on a cluster.
type soak struct {
	cluster *cluster

	leases, names atomic.Int64
	tokens        atomic.Int64 // The fresh names that have received a fencing token.
	late          atomic.Int64 // The releases that an agent has not answered in time.

	mu        sync.Mutex
	latencies []time.Duration // The times to acquire a free lock since the last line of output.
}

// TestSoak checks that the memory of agents does not grow with the number of leases and names, and
// that leaders keep their locks, write values and receive fencing tokens meanwhile.
func TestSoak(t *testing.T) {
	if *soakFor == 0 {
		t.Skip(`this test needs -soak-for; ".ci/long soak" runs it at full length`)
	}
	program, limit := buildWith(t), chartMemoryLimit(t)
	s := &soak{cluster: startCluster(t, fleet.Config{
		Members: fleet.Names(3), ProgramOn: func(string) []string { return []string{program} },
		TTL: soakTTL,
	})}
	for _, name := range s.cluster.Nodes() {
		limitMemory(t, s.pid(name), limit)
	}
	leader := s.cluster.lock("n1", "leader", "--", "sleep", "infinity")
	leaseID := s.awaitLease("leader")
	standby := s.cluster.lock("n2", "leader", "--", "true")

	began := time.Now()
	stop := s.startWork()
	defer stop()
	memory := s.sample()
	stop()
	expect(t, s.late.Load() < s.leases.Load()/100, "%d leases in %.0f s, and %d late answers", s.leases.Load(), time.Since(began).Seconds(), s.late.Load())
	leader.holds(began)
	expect(t, s.awaitLease("leader") == leaseID, "the leader still has its first lease")
	s.cluster.must(leader.Kill())
	standby.want(0)
	expect(t, s.tokens.Load() >= soakTokens, "%d fresh names have received a token, of %d that are needed", s.tokens.Load(), soakTokens)
	for _, name := range s.cluster.Nodes() {
		third := len(memory[name]) / 3
		second, last := mean(memory[name][third:2*third]), mean(memory[name][2*third:])
		expect(t, math.Abs(last-second) <= second*soakTolerance, "%s has used %.1f MiB in the second third, and %.1f MiB in the last", name, second, last)
		expect(t, s.cluster.peakMemory(name) <= limit, "%s has used at most %d of %d MiB", name, s.cluster.peakMemory(name), limit)
	}
}

func (s *soak) pid(name string) int {
	agent, err := s.cluster.Agent(name)
	s.cluster.must(err)
	return agent.PID()
}

// awaitLease returns the ID of the lease that holds a lock.
func (s *soak) awaitLease(lock string) (id string) {
	poll.Until(s.cluster.t, patience, "a holder of "+lock, func() bool {
		id = s.leaseOf(s.cluster.t.Context(), lock)
		return id != ""
	})
	return id
}

// leaseOf returns the ID of the lease that holds a lock, or "".
func (s *soak) leaseOf(ctx context.Context, lock string) string {
	if l, _ := s.cluster.Client("n1").InspectLock(ctx, lock); len(l.Holders) > 0 && l.Holders[0].Confirmed && l.Holders[0].Holds {
		return l.Holders[0].LeaseID
	}
	return ""
}

// sample returns the resident MiB of each agent in each second, from when the table of token
// high-water marks is full until the soak is over.
func (s *soak) sample() map[string][]float64 {
	memory := make(map[string][]float64)
	began := time.Now()
	s.cluster.t.Log("      time   leases   tokens | for each agent: MiB of memory, descriptors, MiB on disk | latency: median, 99 %")
	for i := 1; time.Since(began) < *soakFor && (s.leases.Load() < *soakLeases || s.tokens.Load() < soakTokens); i++ {
		time.Sleep(time.Second)
		line := fmt.Sprintf("%8.0f s %8d %8d", time.Since(began).Seconds(), s.leases.Load(), s.tokens.Load())
		for _, name := range s.cluster.Nodes() {
			resident, descriptors, disk := s.usage(name)
			if s.tokens.Load() >= soakMarks {
				memory[name] = append(memory[name], resident)
			}
			line += fmt.Sprintf(" | %6.1f %4d %5.1f", resident, descriptors, disk)
		}
		if i%samplesPerLine == 0 {
			s.cluster.t.Log(line, "|", s.takeLatency())
		}
		if s.cluster.t.Failed() {
			s.cluster.t.FailNow()
		}
	}
	return memory
}

// usage returns the resident MiB of an agent, its descriptors, and the MiB in its state directory.
func (s *soak) usage(name string) (resident float64, descriptors int, disk float64) {
	proc := fmt.Sprint("/proc/", s.pid(name))
	text, err := os.ReadFile(proc + "/statm")
	s.cluster.must(err)
	pages, _ := strconv.Atoi(strings.Fields(string(text))[1])
	open, _ := os.ReadDir(proc + "/fd")
	files, _ := os.ReadDir(s.cluster.StateDir(name))
	for _, file := range files {
		if info, err := file.Info(); err == nil { // A temporary file may be gone.
			disk += float64(info.Size()) / (1 << 20)
		}
	}
	return float64(pages*os.Getpagesize()) / (1 << 20), len(open), disk
}

func (s *soak) takeLatency() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := s.latencies
	s.latencies = nil
	if len(all) == 0 {
		return "no lock was acquired"
	}
	slices.Sort(all)
	return fmt.Sprintf("%.1f ms, %.1f ms", all[len(all)/2].Seconds()*1000, all[len(all)*99/100].Seconds()*1000)
}

func mean(values []float64) (sum float64) {
	for _, v := range values {
		sum += v
	}
	return sum / float64(len(values))
}

// startWork repeats each kind of work at each agent, until the result is called.
func (s *soak) startWork() (stop func()) {
	kinds := map[string]struct {
		pause time.Duration
		run   func(ctx context.Context, agent string) error
	}{
		"a free lock": {0, s.lockFree}, "contended locks": {0, s.contend}, "several locks": {10 * time.Millisecond, s.lockSeveral},
		"a value": {20 * time.Millisecond, s.writeValue}, "a job": {50 * time.Millisecond, s.runJob}, "a watch": {time.Second / 4, s.watch},
		"a handoff": {time.Second, s.handOff}, "a silent caller": {time.Second / 10, s.abandon}, "a killed command": {time.Second, s.killCommand},
		"a scrape": {5 * time.Second, s.scrape}, "a leader": {0, s.lead}, "a deleted value": {time.Second / 10, s.deleteValue},
	}
	for i := range 4 { // Most of the load goes into filling the table of token high-water marks.
		kinds[fmt.Sprint("free lock ", i+2)] = kinds["a free lock"]
	}
	var stopped atomic.Bool
	var workers sync.WaitGroup
	for what, kind := range kinds {
		for _, agent := range s.cluster.Nodes() {
			workers.Go(func() {
				for ; !stopped.Load() && !s.cluster.t.Failed(); time.Sleep(kind.pause) {
					ctx, cancel := context.WithTimeout(s.cluster.t.Context(), patience)
					s.check(what+" at "+agent, kind.run(ctx, agent))
					cancel()
				}
			})
		}
	}
	return func() {
		stopped.Store(true)
		workers.Wait()
	}
}

// check fails the test for an error of some work. It only counts a late answer to a release, which
// waits for just one second, which a busy machine can exceed.
func (s *soak) check(what string, err error) {
	switch unreachable, ok := errors.AsType[*client.UnreachableError](err); {
	case ok && unreachable.Timeout == time.Second:
		s.late.Add(1)
	case err != nil:
		s.cluster.t.Errorf("FAIL %s: %v", what, err)
	}
}

func (s *soak) freshName() string { return fmt.Sprintf("fresh/%09d", s.names.Add(1)) }

func oneOf(prefix string, count int) string { return prefix + strconv.Itoa(rand.IntN(count)) }

// count is the work under a lease.
func (s *soak) count(context.Context) error {
	s.leases.Add(1)
	return nil
}

func (s *soak) lockFree(ctx context.Context, agent string) error {
	began := time.Now()
	m := lab.Connect(s.cluster.Client(agent)).Mutex(s.freshName(), dmutex.WithToken())
	return m.Do(ctx, func(ctx context.Context, lease *dmutex.Lease) error {
		if _, err := lease.Token(ctx); err != nil {
			return err
		}
		s.tokens.Add(1)
		s.mu.Lock()
		defer s.mu.Unlock()
		s.latencies = append(s.latencies, time.Since(began))
		return s.count(ctx)
	})
}

// lead serves one term of a leader whose lock no other work uses. It requests its token only after
// the lock, and then writes the token several times. All of that must work within a lease TTL.
func (s *soak) lead(ctx context.Context, agent string) error {
	ctx, cancel := context.WithTimeout(ctx, soakTTL)
	defer cancel()
	return lab.Connect(s.cluster.Client(agent)).Mutex("leader/"+agent).Do(ctx, func(ctx context.Context, lease *dmutex.Lease) error {
		token, err := lease.Token(ctx)
		for i := 0; i < 3 && err == nil; i++ {
			time.Sleep(time.Second)
			err = s.writeToken(ctx, lease, token)
		}
		return errors.Join(err, s.count(ctx))
	})
}

// writeToken stores a token in the value of a lock, which must not contain a higher one.
func (s *soak) writeToken(ctx context.Context, lease *dmutex.Lease, token uint64) error {
	return lease.Update(ctx, func(old dmutex.Value) dmutex.Value {
		var previous uint64
		if _, _ = fmt.Sscan(string(old.Data), &previous); previous > token {
			s.cluster.t.Errorf("FAIL the token of %s has fallen from %d to %d", lease.Name(), previous, token)
		}
		return dmutex.Value{Data: fmt.Appendln(nil, token, time.Now())}
	})
}

// contend acquires one of a few locks in any way. Some of its attempts give up.
func (s *soak) contend(ctx context.Context, agent string) error {
	ways := []client.Options{{}, {PrefetchToken: true}, {Brief: true}, {Shared: true}, {Limit: 2}}
	wait, cancel := context.WithCancel(ctx)
	defer cancel()
	if rand.IntN(10) == 0 {
		defer time.AfterFunc(time.Millisecond, cancel).Stop()
	}
	lease, err := s.cluster.Client(agent).Lock(wait, oneOf("contended/", 4), ways[rand.IntN(len(ways))])
	switch {
	case errors.Is(err, context.Canceled):
		return nil
	case err != nil:
		return err
	}
	return errors.Join(s.count(ctx), lease.Unlock(ctx))
}

func (s *soak) lockSeveral(ctx context.Context, agent string) error {
	leases, err := s.cluster.Client(agent).LockAll(ctx, map[string]client.Options{oneOf("from/", soakNames): {}, s.freshName(): {PrefetchToken: true}})
	s.leases.Add(int64(len(leases)))
	return errors.Join(err, leases.Unlock(ctx))
}

// writeValue writes, deletes or lets expire a value, and reads it.
func (s *soak) writeValue(ctx context.Context, agent string) error {
	data := make([]byte, dmutex.MaxValueBytes)
	writes := []client.Write{{Data: data}, {Data: data, TTL: time.Second}, {}}
	name := oneOf("value/", soakNames)
	_, err := s.cluster.Client(agent).SetValue(ctx, name, writes[rand.IntN(len(writes))], 0)
	_, peekErr := s.cluster.Client(agent).PeekValue(ctx, name)
	return errors.Join(err, peekErr, s.count(ctx))
}

// deleteValue writes a value under a fresh name and deletes it, so that the store turns over.
func (s *soak) deleteValue(ctx context.Context, agent string) error {
	name := s.freshName()
	_, err := s.cluster.Client(agent).SetValue(ctx, name, client.Write{Data: []byte(name)}, 0)
	_, deleteErr := s.cluster.Client(agent).SetValue(ctx, name, client.Write{}, 0)
	return errors.Join(err, deleteErr, s.count(ctx))
}

func (s *soak) runJob(ctx context.Context, agent string) error {
	m := lab.Connect(s.cluster.Client(agent)).Mutex(oneOf("job/", soakNames/10))
	_, err := m.DoOnce(ctx, dmutex.Schedule{Period: "1s"}, func(context.Context, *dmutex.Lease) error { return nil })
	return errors.Join(err, s.count(ctx))
}

// watch follows a contended lock for a moment, and looks at a fresh one.
func (s *soak) watch(ctx context.Context, agent string) error {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	for _, err := range s.cluster.Client(agent).Watch(ctx, s.freshName()) {
		if err != nil {
			return err
		}
		break
	}
	for _, err := range s.cluster.Client(agent).Watch(ctx, oneOf("contended/", 4)) {
		if err != nil {
			return err
		}
	}
	return nil
}

// handOff moves a long lease to a waiter at another agent, and then forces that waiter's lease.
func (s *soak) handOff(ctx context.Context, agent string) error {
	name, own := s.freshName(), s.cluster.Client(agent)
	other := s.cluster.Nodes()[(slices.Index(s.cluster.Nodes(), agent)+1)%len(s.cluster.Nodes())]
	waiter := client.New(client.Config{Addr: s.cluster.API(other), Host: "successor"})
	defer waiter.Close()
	lease, err := own.Lock(ctx, name, client.Options{})
	if err != nil {
		return err
	}
	queued, result := make(chan struct{}), make(chan error, 1)
	notify := sync.OnceFunc(func() { close(queued) })
	go func() {
		defer notify()
		m := lab.Connect(waiter).Mutex(name, dmutex.WithProgress(func(status.Waiting) { notify() }))
		result <- m.Do(ctx, func(ctx context.Context, next *dmutex.Lease) error {
			_, err := own.ForceUnlock(ctx, name, next.ID(), "the soak")
			return err
		})
	}()
	<-queued
	time.Sleep(2 * time.Second)
	err = own.RequestStepDown(ctx, name, lease.ID(), "the soak", "successor")
	err = errors.Join(err, lease.Unlock(ctx))
	s.leases.Add(2)
	if forced := <-result; !errors.Is(forced, dmutex.ErrLost) {
		return errors.Join(err, fmt.Errorf("the successor's lease was not forced: %w", forced))
	}
	return err
}

// abandon acquires a lock, and neither renews nor releases it.
func (s *soak) abandon(ctx context.Context, agent string) error {
	return errors.Join(s.request(ctx, agent, http.MethodPost, "/v1/locks/"+url.PathEscape(s.freshName())+"/acquire", `{"wait_ms": 60000}`), s.count(ctx))
}

func (s *soak) scrape(ctx context.Context, agent string) error {
	return errors.Join(s.request(ctx, agent, http.MethodGet, "/metrics", ""), s.request(ctx, agent, http.MethodGet, "/v1/events", ""))
}

// request makes a request over a new connection.
func (s *soak) request(ctx context.Context, agent, method, path, body string) error {
	request, err := http.NewRequestWithContext(ctx, method, "http://"+s.cluster.API(agent)+path, strings.NewReader(body))
	if err != nil {
		return err
	}
	response, err := s.cluster.HTTP(agent).Transport.RoundTrip(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s", response.Status, text)
	}
	return err
}

// killCommand kills a "dmutex lock" whose command is running, and waits until its lock is free.
func (s *soak) killCommand(ctx context.Context, agent string) error {
	name := s.freshName()
	p, err := s.cluster.Run(s.cluster.On(agent, "lock", name, "--", "sleep", "infinity"))
	if err != nil {
		return err
	}
	for s.leaseOf(ctx, name) == "" && ctx.Err() == nil {
		time.Sleep(time.Second / 2)
	}
	s.leases.Add(1)
	count := func(ctx context.Context, _ *dmutex.Lease) error { return s.count(ctx) }
	return errors.Join(p.Kill(), lab.Connect(s.cluster.Client(agent)).Mutex(name).Do(ctx, count))
}
