package server

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
)

// asJob returns the options of a job that has one attempt in each minute.
func asJob() client.Options {
	return client.Options{Job: &wire.JobRequest{Period: "1m", Attempts: 1, Asked: time.Now()}}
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
		ctx, lease := t.Context(), c.lock(asJob())
		c.restart()
		c.wantJob("x", status.JobRunning)
		c.stop()
		recorded := inBackground(func() error { return lease.FinishJob(ctx, nil) })
		c.start()
		if err := errors.Join(<-recorded, lease.FinishJob(ctx, errors.New("too late"))); err != nil {
			t.Errorf("FinishJob during a restart: %v", err)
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

func TestBeginCallIsRepeatedAcrossARestart(t *testing.T) {
	withJobs(t, func(_ *testing.T, c *cluster) {
		lease := c.want("200", "x/acquire", "{}")
		begin := storageCall{"POST", "begin", beginBody}
		c.wantStorage(`"run":true`, begin, lease.Secret, 1)
		c.restart()
		c.wantStorage(`"run":true`, begin, lease.Secret, 2) // The caller has missed the response.
		c.wantStorage("200 ", storageCall{"POST", "finish", finishBody}, lease.Secret, 3)
		c.wantStorage(`"run":false`, begin, lease.Secret, 4)
		begin.body = strings.Replace(beginBody, `"now":"2000-01-01`, `"now":"2000-01-02`, 1)
		c.wantStorage("clocks_disagree", begin, lease.Secret, 5)
		c.wantRuns(1, "at the end")
		c.want("200", "x/release", lease.body())
	})
}
