package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/console"
	"github.com/treequorum/dmutex/cmd/internal/runner"
	"github.com/treequorum/dmutex/dmutex/client"
	"github.com/treequorum/dmutex/dmutex/status"
)

const (
	// silentWait is how long "dmutex lock" waits for a lock before it prints why it is waiting.
	silentWait = 2 * time.Second
	// silentOutage is how long the agent may be unavailable before that is reported, if standard
	// error is not a terminal. Cron mails all output, and a restart is not worth a mail.
	silentOutage = 10 * time.Second
	// tokenAdvice explains why there can be a lease without a fencing token.
	tokenAdvice = `a majority of the members must record it, and "dmutex status" shows which are down or cannot write to their disks`
)

// acquire blocks until the lock is held and work can begin under the lease.
func (r *lockRun) acquire(ctx context.Context, lease *commandLease) error {
	agent := r.opts.agent.client()
	if err := r.checkNotNested(ctx); err != nil {
		return err
	}
	if r.opts.once > 0 {
		var cancel context.CancelFunc
		ctx, cancel = r.limitJobWait(ctx)
		defer cancel()
	}
	lock, opts := agent.Lock, client.Options{
		Label: r.opts.label, PrefetchToken: true,
		Process:   client.Process{PID: os.Getpid(), Start: runner.Processes{}.StartTime(os.Getpid())},
		OnWaiting: r.onWaiting, OnRetry: r.onRetry, OnRenewal: lease.onRenewal,
	}
	if r.opts.wait != nil {
		opts.MaxWait = r.waitLeft()
	}
	if r.opts.try || r.opts.wait != nil && opts.MaxWait == 0 {
		lock = agent.TryLock
	}
	held, err := lock(ctx, r.opts.name, opts)
	if err != nil {
		return agentError(err)
	}
	lease.attach(held)
	if limit := held.TTL() / 4; lease.grace > limit {
		return usageErrorf("--grace %v is too long for a lease TTL of %v: choose at most %v", lease.grace, held.TTL(), limit)
	}
	if r.opts.once > 0 {
		if err := r.checkJob(ctx, lease); err != nil {
			return err
		}
	}
	if err := r.awaitToken(ctx, lease); err != nil {
		return err
	}
	return lease.awaitUsable(ctx)
}

// waitLeft returns the remaining time of --wait.
func (r *lockRun) waitLeft() time.Duration { return max(0, *r.opts.wait-time.Since(r.asked)) }

// checkNotNested refuses a lock that an enclosing "dmutex lock" holds. The check takes at most half
// of the remaining --wait.
func (r *lockRun) checkNotNested(ctx context.Context) error {
	if r.opts.wait != nil {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, r.waitLeft()/2)
		defer cancel()
	}
	return checkNotNested(ctx, r.opts.agent.client(), r.opts.name)
}

// checkNotNested refuses to wait for a lock that an enclosing "dmutex lock" holds, which would
// deadlock. A process can inherit DMUTEX_LOCKS and outlive the lease, so the agent must confirm
// that the lease is still held.
func checkNotNested(ctx context.Context, agent *client.Client, lock string) error {
	var ids []string
	for line := range strings.Lines(os.Getenv(outerLocks)) {
		if id, name, _ := strings.Cut(strings.TrimSuffix(line, "\n"), " "); name == lock {
			ids = append(ids, id)
		}
	}
	if len(ids) == 0 {
		return nil
	}
	answer, err := agent.InspectLock(ctx, lock)
	if err != nil || answer.Holder == nil || !slices.Contains(ids, answer.Holder.LeaseID) {
		return nil // If the agent is unavailable, the next call reports that.
	}
	return usageErrorf("this process runs under the lock %s already and would wait for itself; use another name, or do this outside the lock", lock)
}

// awaitToken waits briefly for the fencing token. With --require-token it waits for as long as it
// would wait for the lock.
func (r *lockRun) awaitToken(ctx context.Context, lease *commandLease) error {
	patience := min(time.Second, lease.TTL()/4)
	acquired, reported := time.Now(), false
	for {
		limited, cancel := context.WithTimeout(ctx, patience)
		token, err := lease.Token(limited)
		cancel()
		switch {
		case err == nil:
			lease.token = token
			return nil
		case ctx.Err() != nil:
			return ctx.Err()
		case !errors.Is(err, context.DeadlineExceeded) || lease.mustStop():
			return lease.notStarted()
		case lease.agentWasAwayWithin(patience): // The agent was unavailable, so wait for the token once more.
		case !r.opts.requireToken:
			if console.IsTerminal(r.files.err) { // Cron would mail this warning, and most commands need no token.
				r.printf("no fencing token for %s yet: %s; DMUTEX_TOKEN is empty (--require-token waits for one)", r.opts.name, tokenAdvice)
			}
			return nil
		case r.opts.try || r.opts.wait != nil && r.waitLeft() == 0:
			return &exitError{status: exitUnavailable, err: fmt.Errorf("no fencing token for %s yet: %s", r.opts.name, tokenAdvice)}
		case !reported && time.Since(acquired) >= silentWait:
			reported = true
			r.printf("holding %s, waiting for its fencing token: %s", r.opts.name, tokenAdvice)
		}
	}
}

// onWaiting reports why the lock is not available. Without a terminal it reports only missing
// members, because waiting for another holder or for a startup is normal.
func (r *lockRun) onWaiting(w status.Waiting) {
	r.lastContact = time.Now()
	r.warnOfLongWait(&w)
	if console.IsTerminal(r.files.err) || w.Holder == "" && len(w.Missing) > 0 && len(w.Starting) == 0 {
		reason := status.Waiting{Holder: w.Holder, Holds: w.Holds, Label: w.Label, PID: w.PID, Missing: w.Missing, Starting: w.Starting}
		r.reportWaiting(cmp.Or(w.Lock, r.opts.name), console.Escape(reason.String()))
	}
}

func (r *lockRun) onRetry(err error) {
	if errors.Is(err, client.ErrLost) {
		r.reportRetry(err)
		return
	}
	if client.CodeOf(err) == client.CodeClosed && r.lastContact.IsZero() {
		r.lastContact = time.Now() // The agent has responded, and is probably restarting.
	}
	if console.IsTerminal(r.files.err) || time.Since(r.lastContact) >= silentOutage {
		r.reportWaiting(r.opts.name, agentError(err).Error())
	}
}

func (r *lockRun) reportRetry(err error) {
	r.printf("%s; nothing had started under the lock, so asking again", console.Escape(err.Error()))
}

// reportWaiting prints the reason for a long wait, unless it has not changed.
func (r *lockRun) reportWaiting(lock, reason string) {
	if reason != r.lastReport && time.Since(r.asked) >= silentWait {
		r.printf("waiting for %s: %s", lock, reason)
		r.lastReport = reason
	}
}
