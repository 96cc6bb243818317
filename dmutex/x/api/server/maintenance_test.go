package server

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
)

func (c *cluster) wantDrain(jobs ...string) {
	c.t.Helper()
	if got, err := c.client.Drain(c.t.Context(), time.Hour); err != nil || !slices.Equal(got.Jobs, jobs) {
		c.t.Errorf("the drain is %+v, want the jobs %v: %v", got, jobs, err)
	}
}

func TestPlainHTTPObeysAPause(t *testing.T) {
	withJobs(t, func(t *testing.T, c *cluster) {
		c.want("400 bad_request", "x/pause", `{"for_ms":-1}`)
		c.want("400 bad_request", "x/pause", `{"for_ms":315360000001}`)
		c.want("200", "x/pause", "")
		if got := c.jobRun("a", "").want("409 skipped", ""); !strings.Contains(got.Message, "--resume x") {
			t.Errorf("the reason is %q", got.Message)
		}
		holder := c.hold("n02", "x")
		c.jobRun("b", "").want("409 skipped", "")
		c.jobRun("waiter", "").want("409 skipped", `"wait_ms":2000,`)
		_ = holder.Unlock()
		c.want("200", "x/resume", "")
		c.finish(c.jobRun("c", "").want("200", `"wait_ms":1000,`), status.JobSucceeded)
	})
}

func TestPlainHTTPObeysADrainAndReportsAMiss(t *testing.T) {
	withJobs(t, func(t *testing.T, c *cluster) {
		c.jobRun("a", `"cannot_run":"no program",`).want("409 skipped", "")
		if job := c.wantJob("x", status.JobFailed); job.Miss.Detail != "no program" {
			t.Errorf("the miss is %+v", job.Miss)
		}
		c.wantDrain()
		if code, text := c.send("", "POST /v1/drain", "{}"); code != 400 {
			t.Errorf("a drain without a time: %s", text)
		}
		c.jobRun("b", "").want("409 busy", "")
		if job := c.wantJob("x", status.JobFailed); !strings.Contains(job.Miss.Detail, "drained") {
			t.Errorf("the miss is %+v", job.Miss)
		}
		lease := c.want("200", "x/acquire", "")
		c.wantStorage(`409 {"code":"busy"`, storageCall{"POST", "begin", beginBody}, lease.Secret, 1)
		c.wantDrain()
		c.wantRuns(0, "in the drain")
	})
}

func TestDrainAndItsJobsSurviveARestart(t *testing.T) {
	for name, begin := range map[string]func(*cluster) *reply{
		"acquire": func(c *cluster) *reply { return c.jobRun("a", "").want("200", "") },
		"begin": func(c *cluster) *reply {
			lease := c.want("200", "x/acquire", "")
			c.wantStorage("200 ", storageCall{"POST", "begin", beginBody}, lease.Secret, 1)
			return lease
		},
	} {
		t.Run(name, func(t *testing.T) {
			withJobs(t, func(t *testing.T, c *cluster) {
				lease := begin(c)
				c.wantDrain("x")
				c.restart()
				if node, err := c.client.Status(t.Context()); !slices.ContainsFunc(node.Warnings, func(p status.Problem) bool { return p.Code == "drained" }) {
					t.Errorf("after a restart, the warnings are %v: %v", node.Warnings, err)
				}
				c.wantDrain("x")
				c.want("200", "x/release", lease.body())
				c.wantDrain()
			})
		})
	}
}

func TestDrainOfAnEarlierBootHasEnded(t *testing.T) {
	withJobs(t, func(t *testing.T, c *cluster) {
		c.server.cfg.BootID = "an-earlier-boot"
		c.wantDrain()
		c.restart()
		c.jobRun("a", "").want("200", `"wait_ms":10000,`)
	})
}

func TestRemoteCallerLeavesADrainedAgent(t *testing.T) {
	withLossyCaller(t, func(t *testing.T, caller *lossyCaller) {
		caller.agents["n01"].cfg.Node.Drain(time.Hour)
		remote := client.New(client.Config{
			Addr: "http://" + firstAgent + ",http://" + secondAgent, Token: testToken, Dial: caller.listen("web", apiPort).process.Dial,
		})
		defer remote.Close()
		caller.agents["n02"].cfg.Node.Drain(time.Hour)
		job := client.Options{Job: &wire.JobRequest{Period: "ever", Asked: time.Now()}}
		if _, err := remote.TryLock(t.Context(), "x", job); status.CodeOf(err) != status.CodeClosed || time.Since(job.Job.Asked) < 4*time.Second {
			t.Errorf("after %v at two drained agents: %v", time.Since(job.Job.Asked), err)
		}
		caller.agents["n02"].cfg.Node.Drain(0)
		lease, err := remote.TryLock(t.Context(), "x", job)
		if err != nil {
			t.Fatal(err)
		}
		if got := caller.agents["n02"].cfg.Node.Drain(time.Second); !slices.Equal(got.Jobs, []string{"x"}) {
			t.Errorf("the other agent runs the jobs %v", got.Jobs)
		}
		caller.unlock(lease)
	})
}
