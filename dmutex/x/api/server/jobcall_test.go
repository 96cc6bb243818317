package server

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

// jobRun is one call of the job x over plain HTTP.
type jobRun struct {
	c     *cluster
	id    string
	asked time.Time
	ahead time.Duration // By how much the caller's clock is ahead.
	job   string        // Further fields of the job, each followed by a comma.
}

func (c *cluster) jobRun(id, fields string) *jobRun {
	return &jobRun{c: c, id: id, asked: time.Now(), job: fields}
}

// body returns an acquire call with further fields, each followed by a comma.
func (j *jobRun) body(fields string) string {
	return fmt.Sprintf(`{%s"job":{%s"period":"daily UTC","id":%q,"asked":%q,"now":%q}}`,
		fields, j.job, j.id, j.asked.Format(time.RFC3339Nano), time.Now().Add(j.ahead).Format(time.RFC3339Nano))
}

func (j *jobRun) want(outcome, fields string) *reply {
	j.c.t.Helper()
	return j.c.want(outcome, "x/acquire", j.body(fields))
}

// poll makes one call of a caller that polls.
func (j *jobRun) poll(ctx context.Context) *reply {
	return j.c.call(ctx, "x/acquire", j.body(fmt.Sprintf(`"secret":"%s-0123456789abcdef","wait_ms":600000,"poll_ms":2000,`, j.id)))
}

// pollUntilDecided repeats the call while it is queued.
func (j *jobRun) pollUntilDecided() *reply {
	for {
		if got := j.poll(j.c.t.Context()); got.Code != status.CodeWaiting {
			return got
		}
	}
}

func (c *cluster) finish(lease *reply, state status.JobState) {
	c.t.Helper()
	c.wantStorage("200 ", storageCall{"POST", "finish", fmt.Sprintf(`{"state":%q,"now":%q}`, state, time.Now().Format(time.RFC3339))}, lease.Secret, 1)
	c.want("200", "x/release", lease.body())
}

func (c *cluster) wantRuns(want int, when string) {
	c.t.Helper()
	if job, err := c.client.Job(c.t.Context(), "x"); err != nil || len(job.Runs) != want {
		c.t.Errorf("%s: got %+v and %v, want %d runs", when, job, err, want)
	}
}

func withJobs(t *testing.T, f func(t *testing.T, c *cluster)) {
	t.Helper()
	inCluster(t, clusterOptions{members: 3, state: onDisk}, f)
}

func TestAgentRunsThePolicyOfAJob(t *testing.T) {
	withJobs(t, func(t *testing.T, c *cluster) {
		first := c.jobRun("a", "").want("200", "")
		if got := c.jobRun("b", "").want("409 skipped", ""); !got.Holds {
			t.Errorf("a try behind the running job: got %s, want its holder", got.text)
		}
		c.finish(first, status.JobFailed)
		failed := time.Now()
		if got := c.jobRun("c", "").want("409 busy", `"wait_ms":1000,`); !got.Deferred {
			t.Errorf("a wait that ends in the delay: got %s", got.text)
		}
		if job := c.wantJob("x", status.JobFailed); job.Deferred != nil {
			t.Errorf("a caller that cannot wait is listed: %v", job.Deferred)
		}
		retry := inBackground(func() *reply {
			return c.call(t.Context(), "x/acquire", c.jobRun("d", "").body(`"wait_ms":60000,"host":"web",`))
		})
		synctest.Sleep(time.Second)
		c.wantHeld(false, "during the delay")
		if job := c.wantJob("x", status.JobFailed); !slices.Equal(job.Deferred, []string{"web"}) {
			t.Errorf("got the deferred hosts %v, want web", job.Deferred)
		}
		second := <-retry
		if waited := time.Since(failed); second.outcome != "200" || waited.Round(time.Second) != 30*time.Second {
			t.Fatalf("got %s after %v, want the lease after the default delay", second.text, waited)
		}
		c.finish(second, status.JobSucceeded)
		if got := c.jobRun("e", "").want("409 skipped", `"wait_ms":1000,`); !strings.Contains(got.Message, "began on web") {
			t.Errorf("the reason is %q", got.Message)
		}
		c.wantHeld(false, "after the skip")
	})
}

// Each caller fails to start the only attempt of the job, which must remain for the next one.
func TestNoAttemptIsSpentOnACallerThatNeverStarts(t *testing.T) {
	testsize.LeaveToCI(t)
	const once = `"attempts":1,`
	behindHolder := func(c *cluster, wait func(ctx context.Context), lasts time.Duration) {
		holder := c.hold("n02", "x")
		ctx, leave := context.WithTimeout(c.t.Context(), lasts)
		defer leave()
		done := inBackground(func() bool { wait(ctx); return true })
		synctest.Sleep(time.Second)
		_ = holder.Unlock()
		<-done
	}
	for name, fail := range map[string]func(c *cluster, j *jobRun){
		"it is frozen in a poll": func(c *cluster, j *jobRun) {
			behindHolder(c, func(ctx context.Context) {
				if got := j.poll(ctx); !got.Beginning {
					c.t.Errorf("got %s, want to be asked for another call", got.text)
				}
			}, time.Minute)
		},
		"it is frozen in a short wait": func(c *cluster, j *jobRun) {
			holder := c.hold("n02", "x")
			time.AfterFunc(100*time.Millisecond, func() { _ = holder.Unlock() })
			j.poll(c.t.Context())
		},
		"it has left between two polls": func(c *cluster, j *jobRun) {
			behindHolder(c, func(ctx context.Context) { j.poll(ctx) }, 900*time.Millisecond)
		},
		"it leaves before the response": func(c *cluster, j *jobRun) {
			c.delays.Store("Lock", time.Second)
			defer c.delays.Delete("Lock")
			ctx, leave := context.WithTimeout(c.t.Context(), time.Second/2)
			defer leave()
			c.call(ctx, "x/acquire", j.body(""))
			c.wantRuns(1, "before the response")
		},
		"it leaves before the response to a poll": func(c *cluster, j *jobRun) {
			c.delays.Store("Lock", time.Second/4)
			defer c.delays.Delete("Lock")
			ctx, leave := context.WithTimeout(c.t.Context(), time.Second/8)
			defer leave()
			j.poll(ctx)
		},
		"it cannot start": func(c *cluster, j *jobRun) {
			c.want("200", "x/release", j.want("200", "").with(`"unstarted":true`))
		},
		"it cannot start after a restart": func(c *cluster, j *jobRun) {
			lease := j.want("200", "")
			c.restart()
			c.want("200", "x/release", lease.with(`"unstarted":true`))
		},
		"it cannot start, and its agent restarts": func(c *cluster, j *jobRun) {
			lease := j.want("200", "")
			c.nodes.Links().SetAll(func(_, _ string) lab.Link { return lab.Link{Delay: 50 * time.Millisecond} })
			c.want("200", "x/release", lease.with(`"unstarted":true`))
			c.restart()
			c.wantHeld(false, "after the restart")
		},
		"it cannot start because its agent stops": func(c *cluster, j *jobRun) {
			lease := j.want("200", "")
			c.nodes.Links().SetAll(func(_, _ string) lab.Link { return lab.Link{Delay: 50 * time.Millisecond} })
			c.server.Stop()
			c.want("200", "x/release", lease.with(`"unstarted":true`))
			c.restart()
			c.wantHeld(false, "after the restart")
		},
		"it cannot start after its lease has expired": func(c *cluster, j *jobRun) {
			lease := j.want("200", "")
			synctest.Sleep(2 * testTTL)
			c.call(c.t.Context(), "x/release", strings.Replace(lease.with(`"unstarted":true`), secretSeparator, secretSeparator+"0", 1))
			synctest.Sleep(time.Second)
			c.wantRuns(1, "after a release with the secret of another lease")
			c.call(c.t.Context(), "x/release", lease.with(`"unstarted":true`))
		},
		"it cannot start, and another holder has the lock": func(c *cluster, j *jobRun) {
			lease := j.want("200", "")
			synctest.Sleep(2 * testTTL)
			holder := c.hold("n02", "x")
			c.call(c.t.Context(), "x/release", lease.with(`"unstarted":true`))
			synctest.Sleep(time.Minute)
			_ = holder.Unlock()
		},
		"it cannot start under its second lease": func(c *cluster, j *jobRun) {
			j.want("200", "")
			synctest.Sleep(2 * testTTL)
			c.want("200", "x/release", j.want("200", "").with(`"unstarted":true`))
		},
		"it gives up": func(c *cluster, j *jobRun) {
			c.want("200", "x/release", j.want("200", "").with(`"unstarted":true,"gave_up":true`))
		},
	} {
		t.Run(name, func(t *testing.T) {
			withJobs(t, func(_ *testing.T, c *cluster) {
				fail(c, c.jobRun("a", once))
				synctest.Sleep(testTTL + time.Second/2)
				c.wantRuns(0, "afterwards")
				c.finish(c.jobRun("b", once).want("200", ""), status.JobSucceeded)
			})
		})
	}
}

// The job has started and lost its lease. A proxy then repeats its request, and the withdrawal of that request.
func TestLateCopyOfARequestGivesBackNoAttempt(t *testing.T) {
	withJobs(t, func(_ *testing.T, c *cluster) {
		const secret = `"secret":"a-0123456789abcdef"`
		a := c.jobRun("a", `"attempts":1,`)
		a.want("200", "")
		synctest.Sleep(2 * testTTL)
		a.want("200", secret+",")
		c.want("200", "x/release", `{`+secret+`,"unstarted":true}`)
		c.jobRun("b", `"attempts":1,`).want("409 no_attempts_left", `"wait_ms":60000,`)
	})
}

func TestOneCallMakesOneAttempt(t *testing.T) {
	withJobs(t, func(_ *testing.T, c *cluster) {
		a := c.jobRun("a", `"attempts":1,`)
		a.want("200", "") // The response is lost, so the lease expires.
		c.jobRun("b", `"attempts":1,`).want("409 no_attempts_left", `"wait_ms":60000,`)
		c.want("200", "x/release", a.want("200", "").body())
		holder := c.hold("n02", "x")
		a.want("409 busy", "") // Its own attempt does not make a try wait for another holder.
		_ = holder.Unlock()
		a.want("200", "")
		lease := a.want("200", "") // A try does not take its own attempt for a run.
		c.wantRuns(1, "after four leases")
		c.finish(lease, status.JobFailed)
		a.job = `"retry_delay_ms":0,"attempts":3,`
		a.want("409 skipped", "") // A proxy repeats the request.
		synctest.Sleep(24 * time.Hour / 8000)
		again := c.jobRun("a", a.job).want("200", "") // A new call has the same ID.
		c.wantStorage("200 ", storageCall{"POST", "finish", finishBody}, again.Secret, 1)
		c.want("200", "x/release", again.with(`"unstarted":true`))
		c.wantRuns(2, "after a release that denies a finished run")
	})
}

func TestJobIsJudgedByTheClockOfTheLatestPoll(t *testing.T) {
	withJobs(t, func(t *testing.T, c *cluster) {
		holder, j := c.hold("n02", "x"), c.jobRun("a", "")
		j.poll(t.Context())
		j.ahead = 48 * time.Hour
		time.AfterFunc(time.Second, func() { _ = holder.Unlock() })
		if got := j.pollUntilDecided(); got.Code != status.CodeClocksDisagree {
			t.Errorf("got %s, want the code %s", got.text, status.CodeClocksDisagree)
		}
	})
}

func TestLeaseWithoutAnAttemptIsNeverGivenToAJob(t *testing.T) {
	withJobs(t, func(t *testing.T, c *cluster) {
		const secret = `"secret":"a-0123456789abcdef",`
		plain := c.want("200", "x/acquire", "{"+secret+`"wait_ms":0}`)
		c.jobRun("a", "").want("400 bad_request", secret)
		c.want("200", "x/release", plain.body())
		for _, fields := range []string{`"shared":true,`, `"limit":2,`} {
			c.jobRun("a", "").want("400 bad_request", fields)
		}
		c.want("400 bad_request", "x/acquire", `{"job":{"period":"daily"}}`)

		holder, j := c.hold("n02", "x"), c.jobRun("b", "")
		time.AfterFunc(time.Second, func() { _ = holder.Unlock() })
		j.poll(t.Context()) // The agent holds the lock now, and awaits the caller.
		c.restart()
		c.wantRuns(0, "after the restart")
		lease := j.pollUntilDecided()
		c.restart()
		if repeated := j.pollUntilDecided(); repeated.ID != lease.ID || lease.ID == "" {
			t.Errorf("got %s after a restart, want the lease of %s", repeated.text, lease.text)
		}
		c.finish(lease, status.JobSucceeded)
	})
}

// The request has waited behind a holder, but that is no reason to end its polls any more.
func TestPollWaitsWhileTheJobBegins(t *testing.T) {
	withJobs(t, func(t *testing.T, c *cluster) {
		holder, j := c.hold("n02", "x"), c.jobRun("a", "")
		time.AfterFunc(time.Second, func() { _ = holder.Unlock() })
		j.poll(t.Context())
		c.finish(j.want("200", `"secret":"a-0123456789abcdef","wait_ms":9000,"poll_ms":2000,"until_queued":true,`), status.JobSucceeded)
	})
}

func TestJobKeepsThePromiseOfItsGrant(t *testing.T) {
	withJobs(t, func(_ *testing.T, c *cluster) {
		holder := c.hold("n02", "x")
		time.AfterFunc(testTTL, func() { _ = holder.Unlock() })
		c.jobRun("a", "").pollUntilDecided()
		synctest.Sleep(2 * testTTL) // The agent checks the promises as the lease expires.
		c.wantRuns(1, "after the grant")
	})
}
