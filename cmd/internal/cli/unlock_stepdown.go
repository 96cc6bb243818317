package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/cli/exit"
	lockcmd "github.com/treequorum/dmutex/cmd/internal/cli/lock"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
	"github.com/treequorum/dmutex/dmutex/x/explain"
	"github.com/treequorum/dmutex/dmutex/x/problem"
	"github.com/treequorum/dmutex/transport/x/async"
)

const (
	// defaultHandoffWait is the default of --wait for "dmutex unlock".
	defaultHandoffWait = time.Minute
	// candidateWait is how long "dmutex unlock --to" waits for a candidate to appear.
	candidateWait = 2 * time.Second
	// historyWait is how long "dmutex unlock" waits for the record of how a lease has ended.
	historyWait = 500 * time.Millisecond
	// handoffPoll is the time between two inspections while a handoff is in progress.
	handoffPoll = 100 * time.Millisecond
)

// stepDown is the request of "dmutex unlock" that the holders give up a lock. It then waits for the
// handoff to the next holder.
type stepDown struct {
	opts *unlockOptions

	client  *client.Client
	holders []status.Holder // The holders that are asked to step down.
	waiters []status.Waiter
	out     io.Writer
}

// run asks the holders to step down, and waits for the result.
func (d *stepDown) run(ctx context.Context) error {
	deadline := time.Now().Add(d.opts.wait)
	if d.opts.to != "" {
		d.findSuccessor(ctx)
	}
	switch first := &d.holders[0]; {
	case first.Host != d.opts.to || len(d.holders) > 1:
	case first.SteppingDown:
		return exit.Busyf("%s holds %s, but is stepping down: "+
			"repeat this command when its candidate waits again", d.opts.to, d.opts.name)
	default:
		return printLine(d.out, "%s already holds %s", d.opts.to, d.opts.name)
	}
	for i := range d.holders {
		if err := d.request(ctx, &d.holders[i]); err != nil {
			return err
		}
	}
	if d.opts.wait == 0 {
		return nil
	}
	return d.await(ctx, deadline)
}

// findSuccessor gives a candidate that has just been started the time to join the queue. It then
// replaces --to by the name that the candidate uses, which may be with or without a domain.
func (d *stepDown) findSuccessor(ctx context.Context) {
	deadline := time.Now().Add(min(d.opts.wait, candidateWait))
	for {
		callers := []status.Caller{d.holders[0].Caller}
		for _, w := range d.waiters {
			callers = append(callers, w.Caller)
		}
		if host := matchHost(callers, d.opts.to); host != "" {
			d.opts.to = host
			return
		}
		if !awaitPoll(ctx, deadline) {
			return
		}
		lock, _ := d.client.InspectLock(ctx, d.opts.name) // If the agent is unavailable, the next call reports that.
		d.waiters = lock.Waiters
	}
}

// matchHost returns the callers' host that is equal to name, or else the only one that name stands
// for: without its domain, or with the domain of the caller's agent. It returns an empty string if
// there is none.
func matchHost(callers []status.Caller, name string) string {
	var similar []string
	for _, c := range callers {
		namesAgent := name == explain.Host(c.Node) && strings.HasPrefix(name, c.Host+".")
		switch {
		case c.Host == name:
			return name
		case namesAgent, strings.HasPrefix(c.Host, name+"."):
			similar = append(similar, c.Host)
		}
	}
	slices.Sort(similar)
	if len(slices.Compact(similar)) != 1 {
		return ""
	}
	return similar[0]
}

// request asks one holder to step down. It is not an error if the lease has ended, because a holder
// may step down before its confirmation arrives.
func (d *stepDown) request(ctx context.Context, holder *status.Holder) error {
	err := d.client.RequestStepDown(ctx, d.opts.name, holder.LeaseID, d.opts.who, d.opts.to)
	switch code := status.CodeOf(err); {
	case err == nil:
		return printLine(d.out, "asked %s to step down", holder.Host)
	case code == status.CodeNoSuccessor:
		return fmt.Errorf("%w. %s still holds the lock", err, holder.Host)
	case code != status.CodeNotHeld:
		return exit.FromAgent(err)
	case holder.Confirmed:
		return nil
	}
	// The members know only the request, and the holder may have a later lease than its first one.
	lock, _ := d.opts.inspect(ctx) // If the agent is unavailable, the next call reports that.
	i := slices.IndexFunc(lock.Holders, func(now status.Holder) bool { return isSameLease(holder, &now) })
	switch {
	case i < 0:
		return nil
	case !lock.Holders[i].Confirmed || d.opts.lease != "":
		return exit.FromAgent(fmt.Errorf(`%s was not asked to step down, because its lease of %s is unknown: `+
			`check "dmutex locks %[2]s", and try again`, holder.Host, d.opts.name))
	}
	*holder = lock.Holders[i]
	return d.request(ctx, holder)
}

// awaitPoll waits until the next inspection is due. It reports false if the deadline has passed or
// ctx has ended.
func awaitPoll(ctx context.Context, deadline time.Time) bool {
	left := time.Until(deadline)
	return async.Sleep(ctx, min(handoffPoll, left)) && left > 0
}

// await inspects the lock until the handoff is complete or the deadline has passed. It keeps
// polling while the agent restarts.
func (d *stepDown) await(ctx context.Context, deadline time.Time) error {
	for {
		lock, err := d.client.InspectLock(ctx, d.opts.name)
		if err == nil {
			err = d.checkComplete(&lock)
		} else {
			err = exit.FromAgent(err)
		}
		if err == nil {
			return errors.Join(d.reportKills(ctx), d.report(ctx, &lock))
		}
		if !awaitPoll(ctx, deadline) {
			return err
		}
	}
}

// checkComplete returns the error for a handoff that is still in progress when --wait ends.
func (d *stepDown) checkComplete(lock *status.Lock) error {
	if i := slices.IndexFunc(lock.Holders, d.wasAsked); i >= 0 {
		return exit.Busyf("%s still holds %s after %v. The request stays in effect: "+
			`wait longer, or end the lease with "dmutex unlock --force"`,
			lock.Holders[i].Host, d.opts.name, d.opts.wait)
	}
	hasNewHolder := slices.ContainsFunc(lock.Holders, func(holder status.Holder) bool { return holder.Holds })
	hasCallers := len(lock.Holders) > 0 || lock.Waiting > 0
	switch {
	case hasNewHolder:
		return nil
	case !lock.Available:
		return exit.Unavailablef("%s %s", d.opts.name, problem.WhyUnavailable(lock))
	case hasCallers:
		return exit.Busyf("%s was released, but no waiter has acquired it within %v: "+
			`check "dmutex locks %[1]s"`, d.opts.name, d.opts.wait)
	}
	return nil
}

// wasAsked reports whether a holder is one of those that were asked to step down.
func (d *stepDown) wasAsked(now status.Holder) bool {
	return slices.ContainsFunc(d.holders, func(asked status.Holder) bool { return isSameLease(&asked, &now) })
}

// isSameLease compares the holders of two inspections. If the holder's node has not confirmed the
// lease, only the request ID and the host distinguish it from the next.
func isSameLease(a, b *status.Holder) bool {
	if a.Confirmed && b.Confirmed {
		return a.LeaseID == b.LeaseID
	}
	return a.RequestID == b.RequestID && a.Host == b.Host
}

// reportKills names each holder whose command had to be killed, as far as the agent's history shows
// that. The history can lag behind the handoff for a moment.
func (d *stepDown) reportKills(ctx context.Context) error {
	deadline := time.Now().Add(historyWait)
	spans := d.spans(ctx)
	for slices.ContainsFunc(spans, func(s wire.Span) bool { return s.Ongoing }) && awaitPoll(ctx, deadline) {
		spans = d.spans(ctx)
	}
	for _, s := range spans {
		if !strings.Contains(s.Detail, lockcmd.KilledText) {
			continue
		}
		if err := printLine(d.out, "warning: the command on %s did not stop in time, and received SIGKILL: "+
			"check its log, or raise its --stop-timeout", s.Host); err != nil {
			return err
		}
	}
	return nil
}

// spans returns the records of the leases that were asked to step down.
func (d *stepDown) spans(ctx context.Context) []wire.Span {
	history, _ := d.client.History(ctx) // The handoff has succeeded, even if the history is unavailable.
	return slices.DeleteFunc(history.Spans, func(s wire.Span) bool {
		isOf := func(holder status.Holder) bool { return holder.RequestID == s.RequestID }
		return s.Name != d.opts.name || !slices.ContainsFunc(d.holders, isOf)
	})
}

// report prints who holds the lock after the handoff. It fails unless that is the chosen successor.
func (d *stepDown) report(ctx context.Context, lock *status.Lock) error {
	holders := slices.DeleteFunc(lock.Holders, func(holder status.Holder) bool { return !holder.Holds })
	var result string
	switch {
	case len(holders) > 1, !d.holders[0].Exclusive(): // The other holders may not be new.
		result = fmt.Sprintf("stepped down from %s; other holders: %d", d.opts.name, len(holders))
	case len(holders) == 1:
		result = fmt.Sprintf("%s now holds %s", holders[0].Host, d.opts.name)
	default:
		result = d.opts.name + " was released, and nobody was waiting for it"
		if job, _ := d.client.Job(ctx, d.opts.name); len(job.Deferred) > 0 { // Most locks are not jobs.
			result = d.opts.name + " was released" + deferredClause(&job)
		}
	}
	isSuccessor := func(holder status.Holder) bool { return holder.Host == d.opts.to }
	if d.opts.to != "" && !slices.ContainsFunc(holders, isSuccessor) {
		return fmt.Errorf("%s did not take over; %s. Check the log of its candidate", d.opts.to, result)
	}
	return printLine(d.out, "%s", result)
}
