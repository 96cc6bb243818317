//go:build slow

package conformance

import (
	"encoding/json"
	"slices"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
)

// This file has the cases for what a client leaves to its agent: the renewal of several leases, and jobs.

func (r *trial) holdSeveral() {
	r.expect("others 5", "ok")
	r.expect("lock 0", "ok")
	poll.Until(r.t, patience, "one call renews all six leases", func() bool {
		calls := r.seen("renew")
		return len(calls) > 0 && len(calls[len(calls)-1].leases) == 6
	})
}

func sharedRenewal(r *trial) {
	r.holdSeveral()
	before := len(r.seen("renew"))
	stall.Sleep(2 * time.Second)
	if calls := len(r.seen("renew")) - before; calls > 30 {
		stall.Timing(r.t).Errorf("the client made %d calls in 2 s", calls)
	}
	r.expectHeldFor(2 * time.Second)
	r.expect("check-others", "ok")
}

// refusedSet checks that a client names the set of its leases, and lists them again after a refusal.
func refusedSet(r *trial, refuse fault) {
	r.holdSeveral()
	r.inject("renew", func(c *call) {
		if c.namesSet {
			refuse(c)
		} else {
			r.pass(c)
		}
	})
	r.expectHeldFor(3 * time.Second)
	r.expect("check-others", "ok")
	if !slices.ContainsFunc(r.seen("renew"), func(c *call) bool { return c.namesSet }) {
		r.t.Error("the client has never named its set")
	}
}

// crashedAgent checks that a client does not hide the gap behind a new lease.
func crashedAgent(r *trial) {
	r.expect("lock 0", "ok")
	acquires := len(r.seen("acquire"))
	r.must(r.agents.Kill("n1"))
	r.must(r.agents.Start(r.t.Context(), "n1"))
	r.expect("await", "lost")
	if len(r.seen("acquire")) > acquires {
		r.t.Error("the client has repeated the acquire call of a lease that it held")
	}
}

// waitingJob checks that all polls of a job belong to one run, and carry the current time.
func waitingJob(r *trial) {
	rival := r.takeOver()
	r.send("job")
	poll.Until(r.t, patience, "the client polls again", func() bool { return len(r.seen("acquire")) > 1 })
	r.must(rival.Unlock(r.t.Context()))
	if got := r.answer(); got != "ok" {
		stall.Timing(r.t).Fatalf("the client answers %q", got)
	}
	var first, second wire.AcquireRequest
	r.must(json.Unmarshal(r.seen("acquire")[0].body, &first))
	r.must(json.Unmarshal(r.seen("acquire")[1].body, &second))
	a, b := first.Job, second.Job
	if a.ID == "" || a.ID != b.ID || !a.Asked.Equal(b.Asked) || !b.Now.After(a.Now) {
		r.t.Errorf("the polls have the jobs %+v and %+v", a, b)
	}
}

func (r *trial) expectRuns(want int) {
	r.t.Helper()
	if job, err := r.agents.Client("n1").Job(r.t.Context(), name); err != nil || len(job.Runs) != want {
		stall.Timing(r.t).Errorf("the job has the runs %+v, want %d: %v", job.Runs, want, err)
	}
}
