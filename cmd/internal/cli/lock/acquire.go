package lock

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/cli/exit"
	"github.com/treequorum/dmutex/cmd/internal/console"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/client"
	"github.com/treequorum/dmutex/dmutex/x/wire"
	"github.com/treequorum/dmutex/transport/x/async"
)

const (
	// silentWait is how long "dmutex lock" waits for a lock before it prints why it is waiting.
	silentWait = 2 * time.Second
	// silentOutage is the shortest outage of the agent, and the shortest startup wait, that is
	// reported if standard error is not a terminal. Cron mails all output, and a restart is not worth
	// a mail.
	silentOutage = 10 * time.Second
	// longNestedWait is how long a nested "dmutex lock" waits before it warns of a deadlock.
	longNestedWait = 10 * time.Second
	// queryTime limits a query that delays the next poll for the lock.
	queryTime = 500 * time.Millisecond
	// tokenPatience is how long a command waits for a fencing token that it does not require.
	tokenPatience = 750 * time.Millisecond
	// tokenAdvice explains why there can be a lease without a fencing token.
	tokenAdvice = `a majority of the members must record it, ` +
		`and "dmutex status" shows which are down or cannot write to their disks`
)

// acquireWhenDue is like acquire, but also waits for the delays of a deferred job. The caller must
// release the leases, even after an error.
func (r *invocation) acquireWhenDue(ctx context.Context) (*leaseSet, error) {
	leases := newLeaseSet(r)
	for {
		err := r.acquire(ctx, leases)
		deferred, ok := errors.AsType[*deferredError](err)
		if !ok {
			return leases, err
		}
		leases.release(ctx, nil)
		leases = newLeaseSet(r)
		if err := r.awaitRetry(ctx, deferred); err != nil {
			return leases, err
		}
	}
}

// acquire blocks until all locks are held and work can begin under their leases.
func (r *invocation) acquire(ctx context.Context, leases *leaseSet) error {
	if joined, err := r.consultAgent(ctx); err != nil {
		return err
	} else if joined {
		leases.attachEnclosing()
		return nil
	}
	if r.opts.isJob() {
		var cancel context.CancelFunc
		ctx, cancel = r.limitJobWait(ctx)
		defer cancel()
	}
	if err := r.lockAll(ctx, leases); err != nil {
		return err
	}
	if err := r.opts.checkGrace(leases.ttl); err != nil { // No agent may have answered consultAgent.
		return err
	}
	for _, lease := range leases.each {
		if err := r.awaitToken(ctx, lease); err != nil {
			return err
		}
	}
	if err := leases.awaitUsable(ctx); err != nil || !r.opts.isJob() {
		return err
	}
	return r.beginJob(ctx, leases.each[0]) // This comes last, because it uses up an attempt.
}

// lockAll acquires the locks, and attaches their leases to the set.
func (r *invocation) lockAll(ctx context.Context, leases *leaseSet) error {
	ctx, refuse := context.WithCancelCause(ctx)
	defer refuse(nil)
	onWaiting := func(w status.Waiting) {
		if err := r.checkGraceAtAgent(ctx); err != nil { // No agent may have answered consultAgent.
			refuse(err)
			return
		}
		r.onWaiting(ctx, &w)
	}
	agent := r.opts.agent.Client()
	opts := client.Options{
		Label:         r.opts.label,
		Shared:        r.opts.shared,
		Limit:         r.opts.limit,
		TTL:           r.opts.ttl,
		PrefetchToken: true,
		Process:       thisProcess(),
		OnWaiting:     onWaiting,
		OnRetry:       r.onRetry,
	}
	switch {
	case r.opts.wait != nil:
		opts.MaxWait = r.waitLeft()
	case r.opts.isJob():
		opts.AgentWait = wire.JobAgentWait
	case r.service != nil: // A standby also waits for an agent that has never responded.
		opts.MaxWait = math.MaxInt64
	}
	lock := agent.LockAll
	if r.waitIsOver() { // This comes after waitLeft, because a MaxWait of zero would mean no limit.
		lock = agent.TryLockAll
	}
	locks := make(map[string]client.Options)
	for i, name := range r.opts.names {
		opts.OnRenewal = leases.each[i].onRenewal
		locks[name] = opts
	}
	held, err := lock(ctx, locks)
	if refusal, ok := errors.AsType[*exit.Error](err); ok {
		return refusal
	}
	if err != nil {
		return r.explainFailure(err)
	}
	leases.attach(held)
	return nil
}

// explainFailure returns how "dmutex lock" exits if it has not acquired the locks.
func (r *invocation) explainFailure(err error) error {
	failure, ok := errors.AsType[*wire.Error](err)
	if !ok {
		return exit.FromAgent(err)
	}
	r.warnOfLimit(&failure.Waiting)
	if errors.Is(err, wire.ErrLost) && failure.Reason != wire.ReasonForced {
		return gaveUpBeforeStart(err)
	}
	return exit.FromAgent(err)
}

// waitIsOver reports whether --try or --wait forbids any further wait.
func (r *invocation) waitIsOver() bool {
	expired := r.opts.wait != nil && r.waitLeft() == 0
	return r.opts.try || expired
}

// waitLeft returns the remaining time of --wait.
func (r *invocation) waitLeft() time.Duration { return max(0, *r.opts.wait-time.Since(r.asked)) }

// consultAgent finds the usage errors that only an agent can reveal, before any lock is requested.
// It takes at most half of the remaining --wait. It also returns the result of joinEnclosing.
func (r *invocation) consultAgent(ctx context.Context) (joined bool, _ error) {
	if r.opts.wait != nil {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, r.waitLeft()/2)
		defer cancel()
	}
	if err := r.checkGraceAtAgent(ctx); err != nil {
		return false, err
	}
	return r.joinEnclosing(ctx)
}

// checkGraceAtAgent validates --grace for a lease with the members' TTL. It returns nil if no agent
// knows that TTL, and the next call then asks again.
func (r *invocation) checkGraceAtAgent(ctx context.Context) error {
	if r.opts.grace == 0 || r.opts.ttl != 0 || r.checkedGrace {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, queryTime)
	defer cancel()
	node, _ := r.opts.agent.Client().Status(ctx) // If the agent is unavailable, the next call reports that.
	r.checkedGrace = node.LeaseTTL > 0
	if !r.checkedGrace {
		return nil
	}
	return r.opts.checkGrace(time.Duration(node.LeaseTTL))
}

// warnOfNesting warns once of a long wait under an enclosing "dmutex lock", because that wait may
// be a deadlock.
func (r *invocation) warnOfNesting(ctx context.Context, w *status.Waiting) {
	if r.checkedNesting || !w.Holds || time.Since(r.asked) < longNestedWait {
		return
	}
	r.checkedNesting = true
	ctx, cancel := context.WithTimeout(ctx, queryTime)
	defer cancel()
	outer := slices.Sorted(maps.Keys(r.opts.enclosing))
	isHeld := func(name string) bool {
		held, _ := isEnclosing(ctx, r.opts.agent.Client(), name) // Without an answer, there is no warning.
		return held
	}
	if i := slices.IndexFunc(outer, isHeld); i >= 0 {
		r.printf(`waiting for %[1]s under the lock %[2]s: %[3]s; if that caller waits for %[2]s, this is a deadlock. `+
			`To prevent it, acquire both with "dmutex lock %[2]s %[1]s -- CMD"`, console.Escape(w.Lock),
			console.Escape(outer[i]), console.Escape(w.String()))
	}
}

// warnOfLimit warns once if the callers of the lock disagree on its limit.
func (r *invocation) warnOfLimit(w *status.Waiting) {
	if w.Warning != "" && !r.warnedOfLimit {
		r.warnedOfLimit = true
		r.printf("warning: %s", console.Escape(w.Warning))
	}
}

// awaitToken waits briefly for the fencing token. With --require-token it waits for as long as it
// would wait for the lock.
func (r *invocation) awaitToken(ctx context.Context, lease *commandLease) error {
	if r.opts.shared {
		return nil
	}
	acquired := time.Now()
	reported := false
	for {
		limited, cancel := context.WithTimeout(ctx, tokenPatience)
		token, err := lease.Token(limited)
		cancel()
		switch {
		case err == nil:
			lease.token = token
			return nil
		case ctx.Err() != nil:
			return ctx.Err()
		case wire.CodeOf(err) == wire.CodeNoStorage: // The members have no state directories.
			if r.opts.requireToken {
				return exit.FromAgent(err)
			}
			r.warnOfEmptyToken(lease, err.Error())
			return nil
		case !errors.Is(err, context.DeadlineExceeded) || lease.mustStop():
			return lease.notStarted()
		case async.IsClosed(lease.set.Stopping()): // The command will not start.
			return nil
		case lease.agentWasAwayWithin(tokenPatience): // The agent was unavailable, so wait for the token once more.
		case !r.opts.requireToken:
			r.warnOfEmptyToken(lease, tokenAdvice+" (--require-token waits for one)")
			return nil
		case r.waitIsOver():
			return exit.Unavailablef("no fencing token for %s yet: %s", lease.Name(), tokenAdvice)
		case !reported && time.Since(acquired) >= silentWait:
			reported = true
			r.printf("holding %s, waiting for its fencing token: %s", lease.Name(), tokenAdvice)
		}
	}
}

// warnOfEmptyToken explains on a terminal why the command starts without a fencing token. Cron
// would mail this warning, and most commands need no token.
func (r *invocation) warnOfEmptyToken(lease *commandLease, reason string) {
	if console.IsTerminal(r.files.err) {
		r.printf("no fencing token for %s, so DMUTEX_TOKEN is empty: %s", lease.Name(), console.Escape(reason))
	}
}

// onWaiting reports why the lock is not available. Without a terminal it reports only missing
// members, a missing cluster and a long startup wait, because waiting for another holder is normal.
// Members must be missing in two consecutive polls, because they also appear to be missing for a
// moment while they learn of a new configuration.
func (r *invocation) onWaiting(ctx context.Context, w *status.Waiting) {
	r.lastContact = time.Now()
	r.reportRecovery()
	r.warnOfLimit(w)
	r.warnOfLongWait(w)
	r.warnOfNesting(ctx, w)
	missing := w.Holder == "" && len(w.Missing) > 0 && w.StartupWait == 0
	stillMissing := missing && r.wereMissing
	longStartup := silentWait+time.Duration(w.StartupWait) >= silentOutage
	if console.IsTerminal(r.files.err) || stillMissing || longStartup || w.Joining != "" {
		timeless := *w
		timeless.StartupWait = 0
		r.reportWaiting(cmp.Or(w.Lock, r.opts.subject()), timeless.String(), console.Escape(w.String()))
	}
	r.wereMissing = missing
	if stillMissing {
		r.service.SetProblem("members unreachable")
	} else {
		r.service.SetProblem("")
	}
}

func (r *invocation) onRetry(err error) {
	if errors.Is(err, wire.ErrLost) {
		r.reportRetry(err)
		return
	}
	if wire.CodeOf(err) == wire.CodeClosed && r.lastContact.IsZero() {
		r.lastContact = time.Now() // The agent has responded, and is probably restarting.
	}
	r.retries++
	if r.isStranded() {
		r.service.SetProblem(problemOf(err))
	}
	noteworthy := r.isStranded() || errors.Is(err, client.ErrTooSlow) || time.Since(r.lastContact) >= silentOutage
	if console.IsTerminal(r.files.err) || noteworthy {
		reason := exit.FromAgent(err).Error()
		r.reportWaiting(r.opts.subject(), reason, reason)
	}
}

// isStranded reports whether this process is a standby whose request no agent has queued. One retry
// does not show that, because it also ends each round through several agents that lack a quorum.
func (r *invocation) isStranded() bool { return r.service != nil && r.retries > 1 }

// problemOf summarizes for "systemctl status" why a request must be repeated.
func problemOf(err error) string {
	if failure, responded := errors.AsType[*wire.Error](err); responded && failure.Code != wire.CodeClosed {
		return "request refused"
	}
	return "agent unreachable"
}

// reportRecovery ends an outage of the agent in the log of a service, so that the next outage is
// reported too.
func (r *invocation) reportRecovery() {
	if r.isStranded() && r.lastReport != "" {
		r.printf("waiting for %s: the agent has queued the request", r.opts.subject())
		r.lastReport = ""
	}
	r.retries = 0
}

func (r *invocation) reportRetry(err error) {
	r.printf("%s; nothing had started under the lock, so asking again", console.Escape(err.Error()))
}

// reportWaiting prints a text that explains a long wait, unless the reason has not changed.
func (r *invocation) reportWaiting(lock, reason, text string) {
	if reason != r.lastReport && time.Since(r.asked) >= silentWait {
		r.printf("waiting for %s: %s", lock, text)
		r.lastReport = reason
	}
}
