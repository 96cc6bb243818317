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
	// delivered has the latest delivery of each signal that the supervisor has not caused. The
	// supervisor may receive a copy of such a signal.
	delivered map[unix.Signal]delivery
	forwarded map[unix.Signal]delivery  // The latest delivery of each signal from the supervisor.
	due       map[unix.Signal]delivery  // The pending signals.
	witnessed map[receipt]time.Duration // When only one of the witnesses has received a signal.
}

type delivery struct {
	at        time.Duration
	reach     reach
	isPartial bool // The command itself already has the pending signal.
	isForward bool // The pending signal comes from the supervisor, and not from a termination.
}

// covers reports whether the delivery has reached the given processes after a time.
func (d delivery) covers(to reach, since time.Duration) bool { return d.reach >= to && d.at > since }

// receiver is one of the two witnesses of a signal.
type receiver bool

const (
	byGuard  receiver = true
	bySwitch receiver = false
)

// receipt identifies a signal and the witness that has received it.
type receipt struct {
	signal unix.Signal
	by     receiver
}

func newRelay() relay {
	return relay{
		delivered: make(map[unix.Signal]delivery),
		forwarded: make(map[unix.Signal]delivery),
		due:       make(map[unix.Signal]delivery),
		witnessed: make(map[receipt]time.Duration),
	}
}

// witness notes that one of the witnesses has received sig.
func (r *relay) witness(sig unix.Signal, now time.Duration, by receiver) {
	other := receipt{sig, !by}
	if at, ok := r.witnessed[other]; ok && now < at+witnessWindow {
		delete(r.witnessed, other)
		r.recordDelivery(sig, now, toAll)
	} else {
		r.witnessed[receipt{sig, by}] = now
	}
}

// recordDelivery notes that processes have received sig, so that it is not forwarded to them.
func (r *relay) recordDelivery(sig unix.Signal, now time.Duration, to reach) {
	if !r.delivered[sig].covers(to, now-machine.Spread) {
		r.delivered[sig] = delivery{at: now, reach: to}
	}
	if due := r.due[sig]; due.reach > to {
		due.isPartial = true
		r.due[sig] = due
	} else {
		delete(r.due, sig)
	}
}

// has reports whether processes have received sig so recently that a termination does not repeat
// it. A shutdown signals both the agent and the command.
func (r *relay) has(sig unix.Signal, to reach, now time.Duration) bool {
	since := now - repeatWindow
	return r.delivered[sig].covers(to, since) || r.forwarded[sig].covers(to, since)
}

// isCopy reports whether processes already have the signal that the supervisor has just received. A
// signal that follows a forwarded one is a new signal, such as a second reload.
func (r *relay) isCopy(sig unix.Signal, to reach, now time.Duration) bool {
	return r.delivered[sig].covers(to, now-machine.Spread)
}

// schedule handles the actions Forward and Terminate. As in the kernel, a signal that arrives again
// while it is pending is delivered once.
func (r *relay) schedule(a *machine.Action, now time.Duration) {
	sig := a.Event.Signal
	next := delivery{at: now, reach: toGroup, isForward: a.Kind == machine.Forward}
	if a.Alone {
		next.reach = toCommand
	}
	has := r.has
	if next.isForward {
		has = r.isCopy
		next.at += machine.Spread
	}
	if due, ok := r.due[sig]; ok {
		next.at = min(next.at, due.at)
		next.isForward = next.isForward && due.isForward
	}
	if !has(sig, next.reach, now) {
		next.isPartial = has(sig, toCommand, now)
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
	if d.isForward {
		r.forwarded[first] = delivery{at: now, reach: d.reach}
		delete(r.due, first)
	} else {
		r.recordDelivery(first, now, d.reach)
	}
	return first, d
}

// wait returns the time until next must be called again, which is at most tick.
func (r *relay) wait(now, tick time.Duration) time.Duration {
	for _, due := range r.due {
		tick = min(tick, due.at-now)
	}
	return max(0, tick)
}
