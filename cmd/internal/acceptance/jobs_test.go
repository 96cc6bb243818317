//go:build acceptance && linux

package acceptance

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/chaos"
)

const (
	longestWait = time.Second           // for a lock while the members change
	moment      = 20 * time.Millisecond // how long a short job works once it has its token
	forGood     = time.Hour             // longer than any test
)

// job is one call for a lock over the API. Its times are those of the fleet's clock.
type job struct {
	agent, lock       string
	work              time.Duration
	asked, began, end time.Duration // began is 0 if it never held
	token             uint64
	failure           string
	excused           bool // its agent was stopped
}

// jobs takes locks at the agents of a cluster, and judges what became of them.
type jobs struct {
	c       *cluster
	over    context.Context // of all jobs
	end     func()          // ends them, and waits
	running sync.WaitGroup

	mu      sync.Mutex
	serving map[string]*atomic.Bool // set once that process is to be stopped
	began   map[string]int          // holds by agent
	done    []job
}

func newJobs(c *cluster) *jobs {
	over, cancel := context.WithCancel(c.t.Context())
	j := &jobs{c: c, over: over, serving: make(map[string]*atomic.Bool), began: make(map[string]int)}
	j.end = func() { cancel(); j.running.Wait() }
	c.t.Cleanup(j.end)
	return j
}

// run does one job.
func (j *jobs) run(agent, lock string, work time.Duration, stopped *atomic.Bool) {
	r := job{agent: agent, lock: lock, work: work, asked: j.c.Now()}
	lease, err := j.c.Acquire(j.over, agent, lock)
	r.end = j.c.Now()
	if err == nil {
		r.began = r.end
		j.mu.Lock()
		j.began[agent]++
		j.mu.Unlock()
		r.failure = j.work(lease, work)
		r.end, r.token = min(j.c.Now(), lease.Deadline()), lease.Token()
		defer lease.Release()
	} else if j.over.Err() == nil {
		r.failure = err.Error()
	}
	r.excused = stopped != nil && stopped.Load()
	j.mu.Lock()
	defer j.mu.Unlock()
	j.done = append(j.done, r)
}

// work waits for the token and then for so long; it returns what came between.
func (j *jobs) work(lease chaos.Lease, left time.Duration) (failure string) {
	for left > 0 && j.over.Err() == nil {
		if lease.Token() != 0 {
			left -= moment
		}
		select {
		case <-lease.Lost():
			return "lost"
		case <-time.After(moment):
		}
		if j.c.Now() > lease.Deadline() {
			return "past its deadline"
		}
	}
	return ""
}

// contend has agents take the same locks again and again, whenever they run. There are several,
// because it depends on a lock's tree whether the quorums of two lists meet.
func (j *jobs) contend(work time.Duration, agents ...string) {
	for _, agent := range agents {
		for _, lock := range []string{"money", "stock", "mail", "backup"} {
			j.running.Go(func() {
				for ; j.over.Err() == nil; time.Sleep(2 * moment) {
					j.run(agent, lock, work, nil)
				}
			})
		}
	}
}

// serve has an agent hold a lock of its own, wait for that of the client, and take part in the stream.
func (j *jobs) serve(agent string) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.serving[agent] != nil {
		return
	}
	stopped := new(atomic.Bool)
	j.serving[agent] = stopped
	j.running.Go(func() { j.run(agent, "of "+agent, forGood, stopped) })
	if agent != clientHost {
		j.running.Go(func() { j.run(agent, "of "+clientHost, forGood, stopped) })
	}
}

// excuse takes an agent out of the stream, and allows the jobs that it has to fail.
func (j *jobs) excuse(agent string) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if stopped := j.serving[agent]; stopped != nil {
		stopped.Store(true)
		delete(j.serving, agent)
	}
}

// stream starts 20 short jobs a second. Two agents ask for each lock at once, or nothing could overlap.
func (j *jobs) stream() {
	const locks = 23 // a prime, so that each comes to all agents
	for i, tick := 0, time.Tick(time.Second/10); j.over.Err() == nil; i++ {
		j.mu.Lock()
		agents := slices.Sorted(maps.Keys(j.serving))
		for _, n := range []int{i, i + len(agents)/2} {
			agent := agents[n%len(agents)]
			stopped := j.serving[agent]
			j.running.Go(func() { j.run(agent, fmt.Sprint("short ", i%locks), moment, stopped) })
		}
		j.mu.Unlock()
		<-tick
	}
}

// holds counts the locks that agents have got so far.
func (j *jobs) holds(agents ...string) (count int) {
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, agent := range agents {
		count += j.began[agent]
	}
	return count
}

// awaitMore waits until agents have got more than so many locks.
func (j *jobs) awaitMore(than int, agents ...string) {
	j.c.t.Helper()
	waitFor(j.c.t, fmt.Sprint("a lock at ", agents), func() bool { return j.holds(agents...) > than })
}

// describe has times of day, as the logs of agents do.
func (j *jobs) describe(r job) string {
	at := func(d time.Duration) string { return time.Now().Add(d - j.c.Now()).Format("15:04:05.000") }
	return fmt.Sprintf("%q at %s (asked %s, waited until %s, over %s, token %d)",
		r.lock, r.agent, at(r.asked), at(cmp.Or(r.began, r.end)), at(r.end), r.token)
}

// expectSafe ends all jobs, and expects one holder at a time and tokens that rise.
func (j *jobs) expectSafe() {
	j.c.t.Helper()
	j.end()
	held := slices.DeleteFunc(slices.Clone(j.done), func(r job) bool { return r.began == 0 || r.end < r.began })
	slices.SortFunc(held, func(a, b job) int { return cmp.Compare(a.began, b.began) })
	var overlaps, fallen int
	last, highest := make(map[string]job), make(map[string]uint64)
	for _, r := range held {
		faults := overlaps + fallen
		if r.began < last[r.lock].end {
			overlaps++
		}
		if r.token != 0 && r.token <= highest[r.lock] {
			fallen++
		}
		if faults == 0 && overlaps+fallen > 0 {
			j.c.t.Logf("     first of all %s after %s", j.describe(r), j.describe(last[r.lock]))
		}
		if highest[r.lock] = max(highest[r.lock], r.token); r.end > last[r.lock].end {
			last[r.lock] = r
		}
	}
	always(j.c.t, overlaps+fallen == 0, "%d holds: %d overlaps, %d tokens that did not rise", len(held), overlaps, fallen)
}

// expectUndisturbed is expectSafe, and expects that no job has noticed a change but those of stopped agents.
func (j *jobs) expectUndisturbed() {
	t := j.c.t
	t.Helper()
	j.expectSafe()
	var failed, excused int
	var short []job
	for _, r := range j.done {
		switch {
		case r.failure != "" && r.excused:
			excused++
			continue // a call to an agent that stops may run into the time limit of the API
		case r.failure != "":
			if failed++; failed <= 3 { // the rest mostly follows from these
				t.Logf("     %s: %s", j.describe(r), r.failure)
			}
		}
		if r.work == moment {
			short = append(short, r)
		}
	}
	expect(t, failed == 0, "%d locks lost or refused, beside %d jobs of agents that were stopped", failed, excused)
	slices.SortFunc(short, func(a, b job) int { return cmp.Compare(a.asked, b.asked) })
	rate := float64(len(short)) / (short[len(short)-1].asked - short[0].asked).Seconds()
	wait := func(r job) time.Duration { return cmp.Or(r.began, r.end) - r.asked }
	slices.SortFunc(short, func(a, b job) int { return cmp.Compare(wait(b), wait(a)) })
	expect(t, wait(short[0]) < longestWait, "%.1f locks a second; median wait %.3f s, longest %.3f s, bound %v: %s",
		rate, wait(short[len(short)/2]).Seconds(), wait(short[0]).Seconds(), longestWait, j.describe(short[0]))
}
