package cli

import (
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/treequorum/dmutex/dmutex/client"
	"github.com/treequorum/dmutex/dmutex/status"
)

const (
	// defaultHandoffWait is the default of --wait for "dmutex unlock".
	defaultHandoffWait = time.Minute
	// candidateWait is how long "dmutex unlock --to" waits for a candidate to appear.
	candidateWait = 2 * time.Second
	// handoffPoll is the time between two inspections while a handoff is in progress.
	handoffPoll = 100 * time.Millisecond
)

// handoff is one planned handoff by "dmutex unlock".
type handoff struct {
	*unlockOptions

	client  *client.Client
	holders []status.Holder // The holders that are asked to step down.
	waiters []status.Waiter
	out     io.Writer
}

// run asks the holders to step down, and waits for the result.
func (h *handoff) run(ctx context.Context) error {
	if len(h.holders) == 1 && h.holders[0].Host == h.to {
		return h.printf("%s already holds %s", h.to, h.name)
	}
	deadline := time.Now().Add(h.wait)
	if h.to != "" {
		h.awaitCandidate(ctx)
	}
	for _, holder := range h.holders {
		err := h.client.RequestStepDown(ctx, h.name, holder.LeaseID, h.who, h.to)
		switch code := client.CodeOf(err); {
		case err == nil:
			_ = h.printf("asked %s to step down", holder.Host)
		case code == client.CodeNoSuccessor:
			return &exitError{status: exitFailure, err: fmt.Errorf("%w. %s still holds the lock", err, holder.Host)}
		case code != client.CodeNotHeld: // A holder may step down before its confirmation arrives.
			return agentError(err)
		}
	}
	if h.wait == 0 {
		return nil
	}
	return h.await(ctx, deadline)
}

// awaitCandidate gives a candidate that has just been started the time to join the queue.
func (h *handoff) awaitCandidate(ctx context.Context) {
	isCandidate := func(w status.Waiter) bool { return w.Host == h.to }
	deadline := time.Now().Add(min(h.wait, candidateWait))
	for !slices.ContainsFunc(h.waiters, isCandidate) {
		if !awaitPoll(ctx, deadline) {
			return
		}
		lock, _ := h.client.InspectLock(ctx, h.name) // If the agent is unavailable, the next call reports that.
		h.waiters = lock.Waiters
	}
}

// awaitPoll waits until the next inspection is due. It reports false if the deadline has passed or
// ctx has ended.
func awaitPoll(ctx context.Context, deadline time.Time) bool {
	left := time.Until(deadline)
	select {
	case <-time.After(min(handoffPoll, left)):
		return left > 0
	case <-ctx.Done():
		return false
	}
}

// await inspects the lock until the handoff is complete or the deadline has passed. It keeps
// polling while the agent restarts.
func (h *handoff) await(ctx context.Context, deadline time.Time) error {
	for {
		lock, err := h.client.InspectLock(ctx, h.name)
		if err == nil {
			err = h.checkComplete(&lock)
		} else {
			err = agentError(err)
		}
		if err == nil {
			return h.report(&lock)
		}
		if !awaitPoll(ctx, deadline) {
			return err
		}
	}
}

// checkComplete returns the error for a handoff that is still in progress when --wait ends.
func (h *handoff) checkComplete(lock *status.Lock) error {
	if i := slices.IndexFunc(lock.Holders, h.wasAsked); i >= 0 {
		return &exitError{status: exitBusy, err: fmt.Errorf("%s still holds %s after %v. The request stays in effect: "+
			`wait longer, or end the lease with "dmutex unlock --force"`, lock.Holders[i].Host, h.name, h.wait)}
	}
	hasNewHolder := slices.ContainsFunc(lock.Holders, func(holder status.Holder) bool { return holder.Holds })
	hasCallers := len(lock.Holders) > 0 || lock.Waiting > 0
	switch {
	case hasNewHolder:
		return nil
	case !lock.Available:
		return &exitError{status: exitUnavailable, err: fmt.Errorf("%s %s", h.name, lock.WhyUnavailable())}
	case hasCallers:
		return &exitError{status: exitBusy, err: fmt.Errorf(
			`%s was released, but no waiter has acquired it within %v: check "dmutex locks %[1]s"`, h.name, h.wait)}
	}
	return nil
}

// wasAsked reports whether a holder is one of those that were asked to step down. If the holder's
// node has not confirmed the lease, only the request ID and the host distinguish it from the next.
func (h *handoff) wasAsked(now status.Holder) bool {
	return slices.ContainsFunc(h.holders, func(asked status.Holder) bool {
		if asked.Confirmed && now.Confirmed {
			return asked.LeaseID == now.LeaseID
		}
		return asked.RequestID == now.RequestID && asked.Host == now.Host
	})
}

// report prints who holds the lock after the handoff. It fails unless that is the chosen successor.
func (h *handoff) report(lock *status.Lock) error {
	holders := slices.DeleteFunc(lock.Holders, func(holder status.Holder) bool { return !holder.Holds })
	result := h.name + " was released, and nobody was waiting for it"
	switch {
	case len(holders) > 1:
		result = fmt.Sprintf("%s was released, and now has %d other holders", h.name, len(holders))
	case len(holders) == 1:
		result = fmt.Sprintf("%s now holds %s", holders[0].Host, h.name)
	}
	isSuccessor := func(holder status.Holder) bool { return holder.Host == h.to }
	if h.to != "" && !slices.ContainsFunc(holders, isSuccessor) {
		return &exitError{status: exitFailure, err: fmt.Errorf("%s did not take over; %s. Check the log of its candidate", h.to, result)}
	}
	return h.printf("%s", result)
}

func (h *handoff) printf(format string, args ...any) error {
	_, err := io.WriteString(h.out, line(format, args...))
	return err
}
