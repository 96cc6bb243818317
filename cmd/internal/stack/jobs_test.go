//go:build linux

package stack

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/treequorum/dmutex/dmutex/client"
	"github.com/treequorum/dmutex/dmutex/period"
	"github.com/treequorum/dmutex/dmutex/status"
)

// jobChecker counts the runs of each job in each period.
type jobChecker struct {
	mu      sync.Mutex
	periods map[jobPeriod]*periodRuns
}

type jobPeriod struct {
	name  string
	start int64
}

type periodRuns struct {
	attempts  int
	succeeded bool // A caller has learned that a success is recorded.
}

// update calls f with the runs of a period.
func (k *jobChecker) update(key jobPeriod, f func(*periodRuns)) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.periods == nil {
		k.periods = make(map[jobPeriod]*periodRuns)
	}
	if k.periods[key] == nil {
		k.periods[key] = new(periodRuns)
	}
	f(k.periods[key])
}

// runJob asks for a job several times. The job succeeds, fails, hangs or crashes its caller.
func runJob(c *caller) {
	attempts := pick(c.random, 1, 2, 3)
	name := fmt.Sprint("job", attempts)
	text := []string{1: "6s UTC", 2: "ever", 3: "10s UTC"}[attempts]
	p, _ := period.Parse(text)
	for range 1 + c.IntN(3) {
		start, _ := p.Bounds(time.Now())
		key := jobPeriod{name, start.Unix()}
		_ = c.call("runs "+name, func(ctx context.Context) error {
			ran, err := c.client.DoOnce(ctx, name, text, func(ctx context.Context) error {
				c.checkAttempt(key, attempts)
				return c.doJob(ctx, name)
			}, client.Options{Attempts: attempts, Label: c.unique()})
			c.jobs.update(key, func(runs *periodRuns) { runs.succeeded = runs.succeeded || ran && err == nil })
			return err
		})
	}
}

// checkAttempt counts a run that has just begun.
func (c *caller) checkAttempt(key jobPeriod, allowed int) {
	c.jobs.update(key, func(runs *periodRuns) {
		runs.attempts++
		c.notef("%s begins attempt %d of %v", c.name, runs.attempts, key)
		if runs.attempts > allowed {
			c.foundf("jobs: a period has more attempts than allowed", "%v: %d", key, runs.attempts)
		}
		if runs.succeeded {
			c.foundf("jobs: an attempt follows a recorded success", "%v", key)
		}
	})
}

// doJob is the work of a job.
func (c *caller) doJob(ctx context.Context, name string) error {
	lease, _ := client.LeaseFrom(ctx)
	switch c.IntN(8) {
	case 0:
		<-ctx.Done()
	case 1:
		c.notef("%s crashes", c.name)
		c.process.Kill()
	case 2, 3:
		job, err := c.client.Job(ctx, name)
		if run := job.Latest(); err == nil && lease.Remaining() > 0 && run.State != status.JobRunning {
			c.foundf("jobs: a running job is not listed as running", "%s: %+v", name, job)
		}
	}
	if c.oneIn(2) {
		return errors.New("the job has failed")
	}
	return nil
}

// forgetJob checks that a job of this caller alone runs again after it was forgotten.
func forgetJob(c *caller) {
	name := "job/" + c.name
	forgotten := c.call("forgets "+name, func(ctx context.Context) error { return c.client.ForgetJob(ctx, name, ttl) }) == nil
	_ = c.call("runs "+name, func(ctx context.Context) error {
		ran, err := c.client.DoOnce(ctx, name, "ever", func(context.Context) error { return nil })
		if forgotten && !ran && (err == nil || errors.Is(err, client.ErrNoAttemptsLeft)) {
			c.foundf("jobs: a forgotten job does not run", "%s: %v", name, err)
		}
		return err
	})
}
