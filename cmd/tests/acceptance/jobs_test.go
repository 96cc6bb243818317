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

	"github.com/treequorum/dmutex/cmd/internal/lab/chaos"
	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
)

const (
	longestWait = time.Second           // The longest allowed wait during a membership change.
	moment      = 20 * time.Millisecond // How long a short job works after it has its token.
	forever     = time.Hour             // This is longer than any test.
)

// job is one request for a lock through the API. Its times are on the fleet's clock.
type job struct {
	agent, lock       string
	work              time.Duration
	asked, began, end time.Duration // began is zero if the lock was never acquired.
	token             uint64
	failure           string
	excused           bool // The job's agent was stopped, so the job may fail.
}

// jobs runs jobs on the agents of a cluster, and checks their outcomes.
type jobs struct {
	c       *cluster
	over    context.Context // Canceled to end all jobs.
	end     func()          // Ends all jobs and waits for them.
	running sync.WaitGroup

	mu      sync.Mutex
	serving map[string]*atomic.Bool // The flag is set when the agent is about to be stopped.
	began   map[string]int          // The number of leases of each agent.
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

// work waits for the token, and then works for the given time. It returns what interrupted it.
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

// contend makes the agents acquire the same locks repeatedly, whenever they are running. It uses
// several locks, because a lock's tree determines whether the quorums of two configurations
// intersect.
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

// serve makes an agent hold a lock of its own, wait for the client's lock, and join the stream.
func (j *jobs) serve(agent string) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.serving[agent] != nil {
		return
	}
	stopped := new(atomic.Bool)
	j.serving[agent] = stopped
	j.running.Go(func() { j.run(agent, "of "+agent, forever, stopped) })
	if agent != clientHost {
		j.running.Go(func() { j.run(agent, "of "+clientHost, forever, stopped) })
	}
}

// excuse removes an agent from the stream, and allows its current jobs to fail.
func (j *jobs) excuse(agent string) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if stopped := j.serving[agent]; stopped != nil {
		stopped.Store(true)
		delete(j.serving, agent)
	}
}

// stream starts 20 short jobs per second. Two agents request each lock at the same time, because
// otherwise nothing could overlap.
func (j *jobs) stream() {
	const locks = 23 // A prime, so that every agent gets every lock.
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

// holds returns the number of leases that the agents have acquired so far.
func (j *jobs) holds(agents ...string) (count int) {
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, agent := range agents {
		count += j.began[agent]
	}
	return count
}

// awaitMore waits until the agents have acquired more than the given number of leases.
func (j *jobs) awaitMore(than int, agents ...string) {
	j.c.t.Helper()
	poll.Until(j.c.t, patience, fmt.Sprint("a lock at ", agents), func() bool { return j.holds(agents...) > than })
}

// describe formats a job with times of day, to match the logs of the agents.
func (j *jobs) describe(r job) string {
	at := func(d time.Duration) string { return time.Now().Add(d - j.c.Now()).Format("15:04:05.000") }
	return fmt.Sprintf("%q at %s (asked %s, waited until %s, over %s, token %d)",
		r.lock, r.agent, at(r.asked), at(cmp.Or(r.began, r.end)), at(r.end), r.token)
}

// expectSafe ends all jobs, and checks mutual exclusion and the order of the tokens.
func (j *jobs) expectSafe() {
	j.c.t.Helper()
	j.end()
	held := slices.DeleteFunc(slices.Clone(j.done), func(r job) bool { return r.began == 0 || r.end < r.began })
	slices.SortFunc(held, func(a, b job) int { return cmp.Compare(a.began, b.began) })
	byLock := make(map[string][]job)
	for _, r := range held {
		byLock[r.lock] = append(byLock[r.lock], r)
	}
	var violations int
	for _, ofLock := range byLock {
		violations += j.countViolations(ofLock)
	}
	expect(j.c.t, violations == 0, "%d leases: %d with an overlap or a token that did not rise", len(held), violations)
}

// countViolations checks the sorted jobs of one lock, and logs the first violation.
func (j *jobs) countViolations(held []job) int {
	leases := make([]chaos.Finished, len(held))
	for i, r := range held {
		leases[i] = chaos.Finished{Acquired: r.began, Ended: r.end, Token: r.token}
	}
	violations := chaos.Check(leases)
	if len(violations) > 0 {
		first := violations[0]
		j.c.t.Logf("     first violation: %s after %s", j.describe(held[first]), j.describe(held[first-1]))
	}
	return len(violations)
}

// expectUndisturbed calls expectSafe. It also checks that no job failed or waited long, except on
// agents that were stopped.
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
			continue // A call to a stopping agent may time out.
		case r.failure != "":
			if failed++; failed <= 3 { // Later failures usually follow from the first ones.
				t.Logf("     %s: %s", j.describe(r), r.failure)
			}
		}
		if r.work == moment {
			short = append(short, r)
		}
	}
	expect(stall.Timing(t), failed == 0, "%d locks lost or refused, beside %d jobs of agents that were stopped", failed, excused)
	slices.SortFunc(short, func(a, b job) int { return cmp.Compare(a.asked, b.asked) })
	rate := float64(len(short)) / (short[len(short)-1].asked - short[0].asked).Seconds()
	wait := func(r job) time.Duration { return cmp.Or(r.began, r.end) - r.asked }
	slices.SortFunc(short, func(a, b job) int { return cmp.Compare(wait(b), wait(a)) })
	expect(stall.Timing(t), wait(short[0]) < longestWait, "%.1f locks a second; median wait %.3f s, longest %.3f s, bound %v: %s",
		rate, wait(short[len(short)/2]).Seconds(), wait(short[0]).Seconds(), longestWait, j.describe(short[0]))
}
