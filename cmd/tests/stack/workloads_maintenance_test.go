//go:build linux

package stack

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/status"
)

// maxPausedJobs is half of the room that a full store keeps for jobs, and for their notes.
const maxPausedJobs = maxValues / 20

// pauseJob checks that a job of this caller alone does not run while it is paused, and runs afterward.
func pauseJob(c *caller) {
	if c.pausedJobs.Add(1) > maxPausedJobs {
		return
	}
	name := "paused/" + c.unique()
	run := func() (ran bool, err error) {
		err = c.call("runs "+name, func(ctx context.Context) (err error) {
			ran, err = c.locks.Mutex(name).DoOnce(ctx, dmutex.Schedule{Period: "monthly UTC"}, func(context.Context, *dmutex.Lease) error { return nil })
			return err
		})
		return ran, err
	}
	if c.call("pauses "+name, func(ctx context.Context) error { _, err := c.client.PauseJob(ctx, name, 0); return err }) != nil {
		return
	}
	if ran, _ := run(); ran {
		c.foundf("jobs: a paused job runs", "%s", name)
	}
	if c.call("resumes "+name, func(ctx context.Context) error { _, err := c.client.ResumeJob(ctx, name); return err }) != nil {
		return
	}
	if ran, err := run(); !ran && err == nil {
		c.foundf("jobs: a resumed job is skipped", "%s", name)
	}
}

// drainAgent puts the jobs of the other workloads into a drain, whose attempts must still be right.
func drainAgent(c *caller) {
	_ = c.call("drains its agent", func(ctx context.Context) error {
		_, err := c.client.Drain(ctx, c.between(0, ttl))
		return err
	})
}

// drainWithoutFaults checks that a drained agent starts no job, and that the job has a miss until it runs. It
// leaves no agent drained.
func (sim *simulation) drainWithoutFaults() {
	const name = "drained job"
	sim.notef("PHASE an agent is drained")
	drain := func(c *caller, lasts time.Duration) {
		_ = c.callWithin("drains its agent", ttl, func(ctx context.Context) error {
			_, err := c.client.Drain(ctx, lasts)
			return err
		})
	}
	for _, a := range sim.agents {
		c := a.newLocalCaller("undrain-" + a.name)
		drain(c, 0)
		c.client.Close()
	}
	c := sim.agents[0].newLocalCaller("drained")
	defer c.client.Close()
	drain(c, time.Hour)
	var ran atomic.Bool
	var waiter sync.WaitGroup
	waiter.Go(func() {
		_, _ = c.locks.Mutex(name, dmutex.WithMaxWait(time.Minute)).DoOnce(c.ctx, dmutex.Schedule{Period: "ever", Attempts: 1},
			func(context.Context, *dmutex.Lease) error { ran.Store(true); return nil })
	})
	time.Sleep(6 * time.Second)
	if job, err := c.client.Job(c.ctx, name); ran.Load() || job.State != status.JobFailed {
		sim.foundf("jobs: a drained agent starts a job, or records no miss", "%+v: %v", job, err)
	}
	drain(c, 0)
	if waiter.Wait(); !ran.Load() {
		sim.foundf("jobs: a job does not run after a drain", "%s", name)
	}
}
