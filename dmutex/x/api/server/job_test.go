package server

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
)

// beginNow returns the request of a job that has one attempt in each minute.
func beginNow() wire.BeginRequest {
	return wire.BeginRequest{Period: "1m", Attempts: 1, Asked: time.Now(), Now: time.Now()}
}

// runJob records a successful run under a lease.
func runJob(ctx context.Context, lease *client.Lease) error {
	if response, err := lease.BeginJob(ctx, beginNow()); !response.Run {
		return err
	}
	return lease.FinishJob(ctx, nil)
}

func (c *cluster) wantJob(name string, want status.JobState) status.Job {
	c.t.Helper()
	job, err := c.client.Job(c.t.Context(), name)
	if err != nil || job.State != want {
		c.t.Errorf("job %q: got %+v and %v, want the state %q", name, job, err, want)
	}
	return job
}

func TestJobIsRecordedAcrossARestart(t *testing.T) {
	inCluster(t, clusterOptions{members: 3, state: onDisk}, func(t *testing.T, c *cluster) {
		ctx, lease, request := t.Context(), c.lock(client.Options{}), beginNow()
		wantRun := func(want bool) {
			t.Helper()
			if response, err := lease.BeginJob(ctx, request); err != nil || response.Run != want {
				t.Errorf("got %+v and %v, want a run: %t", response, err, want)
			}
		}
		wantRun(true)
		c.stop()
		c.start()
		wantRun(true) // A caller that has missed the response repeats its call, and has the same attempt.
		c.wantJob("x", status.JobRunning)
		c.stop()
		recorded := inBackground(func() error { return lease.FinishJob(ctx, nil) })
		c.start()
		if err := errors.Join(<-recorded, lease.FinishJob(ctx, errors.New("too late"))); err != nil {
			t.Errorf("FinishJob during a restart: %v", err)
		}
		wantRun(false)
		request.Now = request.Now.Add(time.Hour)
		if _, err := lease.BeginJob(ctx, request); status.CodeOf(err) != status.CodeClocksDisagree {
			t.Errorf("with a clock that is an hour ahead: got %v, want the code %s", err, status.CodeClocksDisagree)
		}
		c.wantValue("", nil)(lease.SetValue(ctx, client.Write{})) // The value is separate from the record.
		if err := c.client.ForgetJob(ctx, "x", time.Second); !errors.Is(err, status.CodeBusy) {
			t.Errorf("ForgetJob while the lock is held: got %v, want busy", err)
		}
		c.unlock(lease)
		for prefix, want := range map[string]int{"": 1, "x": 1, "y": 0} {
			if list, err := c.client.Jobs(ctx, prefix); err != nil || len(list.Jobs) != want {
				t.Errorf("prefix %q: got %+v and %v, want %d jobs", prefix, list, err, want)
			}
		}
		if job := c.wantJob("x", status.JobSucceeded); len(job.Runs) != 1 {
			t.Errorf("got the runs %+v, want one", job.Runs)
		}
		c.wantJob("w", "")
		if _, err := c.client.Job(ctx, ""); status.CodeOf(err) != status.CodeBadRequest {
			t.Errorf("a job without a name: got %v, want the code %s", err, status.CodeBadRequest)
		}
		if err := c.client.ForgetJob(ctx, "x", time.Second); err != nil {
			t.Error(err)
		}
		c.wantJob("x", "")
	})
}
