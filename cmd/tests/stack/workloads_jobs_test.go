//go:build linux

package stack

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
	"github.com/treequorum/dmutex/dmutex/x/period"
)

// twoPeriodJob is the job whose callers disagree on its period.
const twoPeriodJob = "job with two periods"

// jobChecker remembers the runs of each job.
type jobChecker struct {
	mu   sync.Mutex
	runs map[string][]*jobRun
}

type jobRun struct {
	asked     time.Time // When the run was requested, by the wall clock of its caller.
	end       time.Time // The end of its own period, or zero.
	began     atomic.Bool
	succeeded atomic.Bool // Its caller has learned that the success is recorded.
}

// runJob asks for a job several times. The job succeeds, fails, hangs or crashes its caller.
func runJob(c *caller) {
	attempts := pick(c.random, 1, 2, 3)
	text := []string{1: "6s", 2: "ever", 3: "10s"}[attempts]
	if attempts == 3 && c.enables(timeZones) {
		text = pick(c.random, "daily", "0 0 * * *")
	}
	for range 1 + c.IntN(3) {
		c.askForJob(fmt.Sprint("job", attempts), text, attempts)
	}
}

// twoPeriods returns a long and a short period.
func (sim *simulation) twoPeriods() []string {
	d := sim.random("two periods")
	return []string{pick(d, "ever", "ever", "monthly", "daily"), pick(d, "2s", "6s", "hourly", "* * * * *")}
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
		if run.began.Swap(true) {
			c.foundf("jobs: a caller makes two attempts", "%s", name)
		}
		c.checkAttempt(name, request, run)
		return c.doJob(ctx, lease)
	}
	schedule := dmutex.Schedule{Period: request.Period, Attempts: attempts, RetryDelay: pick(c.random, -1, 0, ttl/30, ttl/3)}
	_ = c.call(fmt.Sprintf("runs %s (%+v)", name, schedule), func(ctx context.Context) error {
		m := c.locks.Mutex(name, dmutex.WithLabel(c.unique()), dmutex.WithTTL(c.anyTTL()))
		ran, err := m.DoOnce(ctx, schedule, work)
		run.succeeded.Store(ran && err == nil)
		if c.hasRightClock() && strings.Contains(fmt.Sprint(err), "the clock of this host") {
			c.foundf("jobs: a clock within the bound is blamed", "%s: %v", c.name, err)
		}
		return err
	})
}

// The job failingJob never succeeds. Its callers leave some attempts for retryWithoutFaults.
const (
	failingJob      = "failing job"
	failingAttempts = 3
	firstRetryDelay = ttl / 20
)

// runFailingJob makes an attempt that fails, unless a fault ends it in another way.
func runFailingJob(c *caller) {
	_ = c.call("runs "+failingJob, func(ctx context.Context) error {
		_, err := c.attemptFailingJob(ctx, failingAttempts, func(ctx context.Context, lease *dmutex.Lease) { _ = c.doJob(ctx, lease) })
		return err
	})
}

func (c *caller) attemptFailingJob(ctx context.Context, attempts int, work func(context.Context, *dmutex.Lease)) (bool, error) {
	schedule := dmutex.Schedule{Period: "ever", Attempts: attempts, RetryDelay: firstRetryDelay}
	request := wire.BeginRequest{Period: schedule.Period, Attempts: attempts}
	return c.locks.Mutex(failingJob).DoOnce(ctx, schedule, func(ctx context.Context, lease *dmutex.Lease) error {
		c.checkAttempt(failingJob, request, &jobRun{asked: c.machine.Wall()})
		work(ctx, lease)
		return errors.New("the job has failed")
	})
}

// retryWithoutFaults checks that each waiting caller of a job gets one of the remaining attempts,
// whatever the faults have left in the record. One of the hosts has two callers.
func (sim *simulation) retryWithoutFaults() {
	sim.notef("PHASE a failing job is retried")
	hosts := []string{"retry1", "retry1", "retry2"}
	attempts := failingAttempts + len(hosts)
	allDelays := firstRetryDelay << attempts
	var callers sync.WaitGroup
	for i, host := range hosts {
		callers.Go(func() {
			c := sim.agents[i].newLocalCaller(host)
			defer c.client.Close()
			ran := false
			err := c.callWithin("runs "+failingJob, allDelays+2*ttl, func(ctx context.Context) (err error) {
				ran, err = c.attemptFailingJob(ctx, attempts, func(context.Context, *dmutex.Lease) {})
				return err
			})
			if !ran {
				sim.foundf("jobs: a waiting caller does not get an attempt", "%s: %v", host, err)
			}
		})
	}
	callers.Wait()
}

// succeedWithoutFaults checks that a job which succeeds in its second attempt gets no third one.
func (sim *simulation) succeedWithoutFaults() {
	const name = "recovering job"
	sim.notef("PHASE a job succeeds after a failure")
	c := sim.agents[0].newLocalCaller("recovering")
	defer c.client.Close()
	schedule := dmutex.Schedule{Period: "ever", Attempts: 3, RetryDelay: -1}
	attempts := 0
	for range schedule.Attempts {
		_ = c.callWithin("runs "+name, 2*ttl, func(ctx context.Context) error {
			_, err := c.locks.Mutex(name).DoOnce(ctx, schedule, func(context.Context, *dmutex.Lease) error {
				if attempts++; attempts == 1 {
					return errors.New("the job has failed")
				}
				return nil
			})
			return err
		})
	}
	if attempts != 2 {
		sim.foundf("jobs: the attempts do not end with the first success", "%s has had %d", name, attempts)
	}
}

// endAttemptsWithoutFaults checks that only a caller with its own limit follows a final failure,
// which "dmutex lock" records at --max-hold.
func (sim *simulation) endAttemptsWithoutFaults() {
	const name = "overdue job"
	sim.notef("PHASE a failure is final")
	for i, step := range []struct {
		attempts int
		runs     bool
	}{{0, true}, {0, false}, {2, true}} {
		c := sim.agents[i].newLocalCaller(fmt.Sprint("overdue", i))
		ran := false
		err := c.callWithin("runs "+name, 2*ttl, func(ctx context.Context) (err error) {
			schedule := dmutex.Schedule{Period: "ever", Attempts: step.attempts, RetryDelay: -1}
			ran, err = c.locks.Mutex(name).DoOnce(ctx, schedule, func(context.Context, *dmutex.Lease) error {
				return wire.FinalError("overdue")
			})
			return err
		})
		if ran != step.runs || errors.Is(err, dmutex.ErrNoAttemptsLeft) == ran {
			sim.foundf("jobs: a final failure has the wrong effect", "%+v: %v", step, err)
		}
		c.client.Close()
	}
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
