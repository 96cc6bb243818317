package cli

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/treequorum/dmutex/cmd/internal/console"
	"github.com/treequorum/dmutex/cmd/internal/runner"
	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/client"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/transport/advice"
)

// defineJob defines the flags for jobs that are started by a clock, on many machines.
func (o *lockOptions) defineJob(flags *pflag.FlagSet) {
	flags.DurationVar(&o.once, "once", 0, "run CMD on one of all the machines that ask within this time, like 12h; "+
		"the others exit with 0 once it has succeeded")
	flags.DurationVar(&o.maxHold, "max-hold", 0, "terminate CMD after this time, such as 2h, and exit with 124; SIGKILL follows SIGTERM after --grace")
	flags.IntVar(&o.busyStatus, "busy-status", exitBusy, "exit status if another caller holds the lock, in case CMD itself uses 75; 0 also suppresses the message")
}

// checkJob refuses what these flags cannot mean.
func (o *lockOptions) checkJob(flags *pflag.FlagSet) error {
	for name, value := range map[string]time.Duration{"once": o.once, "max-hold": o.maxHold} {
		switch {
		case !flags.Changed(name):
		case value <= 0:
			return usageErrorf("--%s %v: it must be more than 0", name, value)
		case len(o.command) == 0:
			return usageErrorf("--%s needs a command: dmutex lock %s --%s %v -- CMD", name, o.name, name, value)
		}
	}
	if o.busyStatus < 0 || o.busyStatus > 255 {
		return usageErrorf("--busy-status %d: a status is 0 to 255", o.busyStatus)
	}
	if o.once > 0 {
		return checkName("lock name with --once", o.name, 1, dmutex.MaxOnceNameBytes)
	}
	return nil
}

// whenBusy gives the error of a lock that was busy the status that was asked for.
func (o *lockOptions) whenBusy(err error) error {
	failure, ok := errors.AsType[*client.Error](err)
	switch {
	case !ok || failure.Code != client.CodeBusy:
		return err
	case o.busyStatus == exitOK:
		return &exitError{status: exitOK}
	}
	return &exitError{status: o.busyStatus, err: failure}
}

// finish releases the lock after a command that has succeeded. With --once the agent first
// takes care that others know.
func (r *lockRun) finish(ctx context.Context, lease *commandLease) {
	err := lease.Finish(ctx)
	switch {
	case err == nil:
	case client.CodeOf(err) == client.CodeNoQuorum:
		r.printf("%s", advice.TrimPrefixes(console.Escape(err.Error())))
	default:
		r.printf("%s is done, but another host may run it again: %s", r.opts.name, console.Escape(err.Error()))
	}
}

// limit is when a command that begins now is to end, whatever its lease; 0: never.
func (r *lockRun) limit() time.Duration {
	if r.opts.maxHold == 0 {
		return 0
	}
	return runner.Now() + min(r.opts.maxHold, math.MaxInt64/2)
}

// doneBefore ends a call whose work is done. People are told why nothing runs; cron is not.
func (r *lockRun) doneBefore(ctx context.Context) error {
	if console.IsTerminal(r.files.err) {
		if mark, err := r.opts.agent.client().InspectLock(ctx, r.opts.name+dmutex.DoneSuffix); err == nil {
			r.printf("nothing to do: %s", console.Escape(doneText(&mark, time.Now())))
		}
	}
	return &exitError{status: exitOK}
}

// doneJob is the job that a lock says to be done; empty for all other locks.
func doneJob(l *status.Lock) string {
	job, mark := strings.CutSuffix(l.Name, dmutex.DoneSuffix)
	if !mark || l.Holder == nil || l.Holder.Label != dmutex.DoneLabel {
		return ""
	}
	return job
}

// doneRow says in a list what is done.
func doneRow(job string, h *status.Holder) []string {
	row := []string{job, "done by " + h.Node, h.Since.String() + " ago"}
	if h.Detached > 0 {
		row = append(row, "counts for another "+h.Detached.String())
	}
	return row
}

// doneText says what the lock NAME:done means for a job that runs once; nothing of other locks.
func doneText(l *status.Lock, now time.Time) string {
	job := strings.TrimSuffix(l.Name, dmutex.DoneSuffix)
	h := l.Holder
	switch {
	case job == l.Name, l.Holder == nil && !l.Available:
		return ""
	case doneJob(l) == "":
		return job + " is not known to be done: the next lock --once runs it"
	case !h.Confirmed:
		return job + " was done by " + h.Node + ", which does not answer now; unless it comes back, the others soon forget that"
	case h.Detached == 0:
		return job + " counts as done while " + h.Node + " has the lock " + l.Name
	}
	const day = "Mon 2 Jan 15:04:05"
	since, left := time.Duration(h.Since), time.Duration(h.Detached)
	return fmt.Sprintf("%s was done by %s on %s, %s ago; it counts as done until %s",
		job, h.Node, now.Add(-since).Format(day), h.Since.String(), now.Add(left).Format(day))
}
