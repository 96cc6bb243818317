//go:build linux

package stack

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/period"
	"github.com/treequorum/dmutex/dmutex/x/wire"
)

// twoPeriodJob is the job whose callers disagree on its period.
const twoPeriodJob = "job with two periods"

// jobChecker remembers the runs of each job.
type jobChecker struct {
	mu   sync.Mutex
	runs map[string][]*jobRun
}

type jobRun struct {
	asked     time.Time   // When the run was requested, by the wall clock of its caller.
	end       time.Time   // The end of its own period, or zero.
	succeeded atomic.Bool // Its caller has learned that the success is recorded.
}

// runJob asks for a job several times. The job succeeds, fails, hangs or crashes its caller.
func runJob(c *caller) {
	attempts := pick(c.random, 1, 2, 3)
	text := []string{1: "6s", 2: "ever", 3: "10s"}[attempts]
	if attempts == 3 && c.enables(timeZones) {
		text = "daily"
	}
	for range 1 + c.IntN(3) {
		c.askForJob(fmt.Sprint("job", attempts), text, attempts)
	}
}

// twoPeriods returns a long and a short period.
func (w *world) twoPeriods() []string {
	d := w.random("two periods")
	return []string{pick(d, "ever", "ever", "monthly", "daily"), pick(d, "2s", "6s", "hourly")}
}

func runJobWithTwoPeriods(c *caller) {
	for range 1 + c.IntN(3) {
		c.askForJob(twoPeriodJob, pick(c.random, c.twoPeriods()...), 2)
	}
}

// askForJob asks for a job once, with the caller's wall clock and time zone.
func (c *caller) askForJob(name, length string, attempts int) {
	request := wire.BeginRequest{Period: length + " " + c.zone, Attempts: attempts, Asked: c.machine.Wall()}
	run := &jobRun{asked: request.Asked}
	work := func(ctx context.Context, lease *dmutex.Lease) error {
		c.checkAttempt(name, request, run)
		return c.doJob(ctx, lease)
	}
	_ = c.call(fmt.Sprintf("runs %s (%s)", name, request.Period), func(ctx context.Context) error {
		m := c.locks.Mutex(name, dmutex.WithLabel(c.unique()), dmutex.WithTTL(c.anyTTL()))
		ran, err := m.DoOnce(ctx, dmutex.Schedule{Period: request.Period, Attempts: attempts}, work)
		run.succeeded.Store(ran && err == nil)
		return err
	})
}

// checkAttempt compares a run that has just begun with the earlier runs in its period, whatever
// their own periods were. The record must last for 7 days after the period of each run.
func (c *caller) checkAttempt(name string, request wire.BeginRequest, run *jobRun) {
	p, _ := period.Parse(request.Period)
	start, end := p.Bounds(run.asked)
	run.end = end
	k := &c.jobs
	k.mu.Lock()
	defer k.mu.Unlock()
	attempts := 1
	for _, earlier := range k.runs[name] {
		outside := earlier.asked.Before(start) || !end.IsZero() && !earlier.asked.Before(end)
		expired := !earlier.end.IsZero() && run.asked.Sub(earlier.end) > wire.MaxJobWait
		if outside || expired {
			continue
		}
		attempts++
		if earlier.succeeded.Load() {
			c.foundf("jobs: an attempt follows a recorded success", "%s (%s) of %v", name, request.Period, earlier.asked)
		}
	}
	c.notef("%s begins attempt %d of %s (%s), requested at %v", c.name, attempts, name, request.Period, run.asked)
	if attempts > request.Attempts {
		c.foundf("jobs: a period has more attempts than allowed", "%s (%s): %d", name, request.Period, attempts)
	}
	if k.runs == nil {
		k.runs = make(map[string][]*jobRun)
	}
	k.runs[name] = append(k.runs[name], run)
}

// doJob is the work of a job.
func (c *caller) doJob(ctx context.Context, lease *dmutex.Lease) error {
	name := lease.Name()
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
		ran, err := c.locks.Mutex(name).DoOnce(ctx, dmutex.Schedule{Period: "ever"}, func(context.Context, *dmutex.Lease) error { return nil })
		if forgotten && !ran && (err == nil || errors.Is(err, dmutex.ErrNoAttemptsLeft)) {
			c.foundf("jobs: a forgotten job does not run", "%s: %v", name, err)
		}
		return err
	})
}
