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
	// witnessWindow is how far apart the guard can learn that it and the switch have one signal.
	witnessWindow = time.Second
)

// reach says which processes of the command a signal reaches. Each includes the previous one.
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
// cleaning up. The guard and the dead man's switch are the witnesses of such a signal. They share
// no process group, name or argument, so a signal that both receive was sent to all processes.
type relay struct {
	delivered map[unix.Signal]delivery    // The latest delivery of each signal.
	due       map[unix.Signal]delivery    // The pending signals.
	witnessed map[testimony]time.Duration // When only one of the witnesses has received a signal.
}

type delivery struct {
	at    time.Duration
	reach reach
}

// testimony is a signal that the guard has received, or else the switch.
type testimony struct {
	signal  unix.Signal
	byGuard bool
}

func newRelay() relay {
	return relay{make(map[unix.Signal]delivery), make(map[unix.Signal]delivery), make(map[testimony]time.Duration)}
}

// witness notes that one of the witnesses has received sig.
func (r *relay) witness(sig unix.Signal, now time.Duration, byGuard bool) {
	other := testimony{sig, !byGuard}
	if at, ok := r.witnessed[other]; ok && now < at+witnessWindow {
		delete(r.witnessed, other)
		r.recordDelivery(sig, now, toAll)
	} else {
		r.witnessed[testimony{sig, byGuard}] = now
	}
}

// recordDelivery notes that processes have received sig, and cancels a pending forward of it.
func (r *relay) recordDelivery(sig unix.Signal, now time.Duration, to reach) {
	if !r.has(sig, to, now-machine.Spread) {
		r.delivered[sig] = delivery{now, to}
	}
	delete(r.due, sig)
}

// has reports whether processes have received sig after a time.
func (r *relay) has(sig unix.Signal, to reach, since time.Duration) bool {
	return r.delivered[sig].reach >= to && r.delivered[sig].at > since
}

// schedule handles the actions Forward and Terminate. As in the kernel, a signal that arrives again
// while it is pending is delivered once.
func (r *relay) schedule(a *machine.Action, now time.Duration) {
	sig := a.Event.Signal
	next := delivery{now, toGroup}
	if a.Alone {
		next.reach = toCommand
	}
	repeated := r.has(sig, next.reach, now-repeatWindow) // A shutdown signals the agent and the command.
	if a.Kind == machine.Forward {
		repeated = r.has(sig, toCommand, now-machine.Spread)
		next.at += machine.Spread
	}
	if due, ok := r.due[sig]; ok {
		next.at = min(next.at, due.at)
	}
	if !repeated {
		r.due[sig] = next
	}
}

// next returns the earliest signal that is due, or 0 if there is none.
func (r *relay) next(now time.Duration) (first unix.Signal, to reach) {
	at := now + 1
	for sig, due := range r.due {
		if due.at < at {
			first = sig
			at = due.at
			to = due.reach
		}
	}
	r.recordDelivery(first, now, to)
	return first, to
}

// wait returns the time until next must be called again, which is at most tick.
func (r *relay) wait(now, tick time.Duration) time.Duration {
	for _, due := range r.due {
		tick = min(tick, due.at-now)
	}
	return max(0, tick)
}
