package cli

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/console"
	"github.com/treequorum/dmutex/dmutex/client"
	"github.com/treequorum/dmutex/dmutex/proxy"
	"github.com/treequorum/dmutex/dmutex/status"
)

// This file implements "dmutex lock --once". The agent's node decides whether the job is due, from
// the readings of this machine's wall clock.

// limitJobWait returns a context that ends the wait for the lock after 7 days. By then, the record
// of another machine's run may have expired.
func (r *lockRun) limitJobWait(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithDeadlineCause(ctx, r.asked.Add(proxy.MaxJobWait),
		fmt.Errorf(`%s was not run, because it has waited for its lock for 7 days: check "dmutex locks %[1]s"`, r.opts.subject()))
}

// warnOfLongWait warns once if a job has waited for its lock for longer than its window. Behind a
// hung job, each scheduled run would otherwise join the queue silently.
func (r *lockRun) warnOfLongWait(w *status.Waiting) {
	if r.opts.once == 0 || r.warned || time.Since(r.asked) <= r.opts.once {
		return
	}
	r.warned = true
	advice := ""
	if w.Holds {
		advice = "; if that run hangs, end it, and limit the job with --max-hold"
	}
	r.printf("%s has waited for longer than --once %v: %s%s", r.opts.subject(), r.opts.once, console.Escape(w.String()), advice)
}

// checkJob returns nil if the job must run. If the job is skipped, the error has the status exitOK.
func (r *lockRun) checkJob(ctx context.Context, lease *commandLease) error {
	check, err := lease.CheckJob(ctx, r.opts.once, r.asked, time.Now())
	lost := func() bool { return errors.Is(err, client.ErrLost) || lease.mustStop() }
	switch {
	case err != nil && ctx.Err() == nil && lost():
		return lease.notStarted()
	case err != nil:
		return agentError(fmt.Errorf("%s was not run, because it is unknown whether it is due: %w", r.opts.subject(), err))
	case check.Warning != "":
		r.printf("%s: %s", r.opts.subject(), console.Escape(check.Warning))
	}
	if check.Due {
		return nil
	}
	if console.IsTerminal(r.files.err) { // Cron would mail this message. The agent logs it too.
		r.printf(`skipped: %s; to run it again, use "dmutex jobs --forget %s"`, console.Escape(lastRunText(&check.Last, time.Now())), r.opts.subject())
	}
	return &exitError{status: exitOK}
}

// recordJob records that the job, which began at the given time, has just succeeded. A failure
// does not change the exit status, because a caller that retried would run the job again.
func (r *lockRun) recordJob(ctx context.Context, lease *commandLease, began time.Time) {
	if err := lease.RecordJob(ctx, r.opts.once, status.Job{Asked: r.asked, Began: began, Ended: time.Now()}); err != nil {
		r.printf("%s has succeeded, but may run again, because its success may not have been recorded: %s", r.opts.subject(), console.Escape(err.Error()))
	}
}
