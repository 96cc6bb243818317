//go:build unix

package runner

import (
	"time"

	"golang.org/x/sys/unix"

	"github.com/treequorum/dmutex/cmd/internal/supervise/runner/machine"
)

const (
	// repeatWindow is how long after a signal a termination does not repeat it.
	repeatWindow = 5 * time.Second
	// witnessWindow is the longest interval between two observations of one signal.
	witnessWindow = time.Second
)

// reach specifies which processes of the command a signal reaches. Each includes the previous one.
type reach uint8

const (
	toCommand reach = iota + 1
	toGroup
	toAll
)

// relay decides which signals the guard forwards to the command. It has no clock of its own.
//
// systemd stops a service by signaling each of its processes, and so does a shutdown. The command
// then already has the signal, and many programs treat a second one as a request to exit without
// cleaning up. The guard and the dead man's switch are the witnesses of such a signal. Only the
// guard has dmutex's name, and only the switch has the command's group and arguments. A signal that
// both receive was therefore sent to all processes.
type relay struct {
	delivered map[unix.Signal]delivery  // The latest delivery of each signal.
	due       map[unix.Signal]delivery  // The pending signals.
	witnessed map[receipt]time.Duration // When only one of the witnesses has received a signal.
}

type delivery struct {
	at        time.Duration
	reach     reach
	isPartial bool // The command itself already has the pending signal.
}

// receipt identifies a signal and the witness that has received it.
type receipt struct {
	signal  unix.Signal
	byGuard bool
}

func newRelay() relay {
	return relay{make(map[unix.Signal]delivery), make(map[unix.Signal]delivery), make(map[receipt]time.Duration)}
}

// witness notes that one of the witnesses has received sig.
func (r *relay) witness(sig unix.Signal, now time.Duration, byGuard bool) {
	other := receipt{sig, !byGuard}
	if at, ok := r.witnessed[other]; ok && now < at+witnessWindow {
		delete(r.witnessed, other)
		r.recordDelivery(sig, now, toAll)
	} else {
		r.witnessed[receipt{sig, byGuard}] = now
	}
}

// recordDelivery notes that processes have received sig, so that it is not forwarded to them.
func (r *relay) recordDelivery(sig unix.Signal, now time.Duration, to reach) {
	if !r.has(sig, to, now-machine.Spread) {
		r.delivered[sig] = delivery{at: now, reach: to}
	}
	if due := r.due[sig]; due.reach > to {
		due.isPartial = true
		r.due[sig] = due
	} else {
		delete(r.due, sig)
	}
}

// has reports whether processes have received sig after a time.
func (r *relay) has(sig unix.Signal, to reach, since time.Duration) bool {
	return r.delivered[sig].reach >= to && r.delivered[sig].at > since
}

// schedule handles the actions Forward and Terminate. As in the kernel, a signal that arrives again
// while it is pending is delivered once.
func (r *relay) schedule(a *machine.Action, now time.Duration) {
	sig := a.Event.Signal
	next := delivery{at: now, reach: toGroup}
	if a.Alone {
		next.reach = toCommand
	}
	since := now - repeatWindow // A shutdown signals the agent and the command.
	if a.Kind == machine.Forward {
		since = now - machine.Spread
		next.at += machine.Spread
	}
	if due, ok := r.due[sig]; ok {
		next.at = min(next.at, due.at)
	}
	if !r.has(sig, next.reach, since) {
		next.isPartial = r.has(sig, toCommand, since)
		r.due[sig] = next
	}
}

// next returns the earliest signal that is due, or 0 if there is none.
func (r *relay) next(now time.Duration) (first unix.Signal, d delivery) {
	d.at = now + 1
	for sig, due := range r.due {
		if due.at < d.at {
			first = sig
			d = due
		}
	}
	r.recordDelivery(first, now, d.reach)
	return first, d
}

// wait returns the time until next must be called again, which is at most tick.
func (r *relay) wait(now, tick time.Duration) time.Duration {
	for _, due := range r.due {
		tick = min(tick, due.at-now)
	}
	return max(0, tick)
}
