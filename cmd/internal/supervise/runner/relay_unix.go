//go:build unix

package runner

import (
	"time"

	"golang.org/x/sys/unix"

	"github.com/treequorum/dmutex/cmd/internal/supervise/runner/machine"
)

// repeatWindow is how long after a SIGTERM no second SIGTERM is sent to the command.
const repeatWindow = 5 * time.Second

// relay decides which signals the guard forwards to the command. It has no clock of its own.
//
// systemd stops a service by signaling each of its processes, and so do a shutdown and pkill. The
// command then already has the signal, and many programs treat a second one as a request to exit
// without cleaning up. The guard can detect this case. It is alone in its process group, so a
// signal that it receives was sent to all processes.
type relay struct {
	delivered map[unix.Signal]delivery      // The latest delivery of each signal to the command.
	due       map[unix.Signal]time.Duration // The time at which each pending signal is forwarded.
}

// delivery records when a signal was sent, and whether it went to all processes or only to the
// command's group.
type delivery struct {
	at  time.Duration
	all bool
}

func newRelay() relay {
	return relay{delivered: make(map[unix.Signal]delivery), due: make(map[unix.Signal]time.Duration)}
}

// recordDelivery notes that the command has received sig, and cancels a pending forward of it.
func (r *relay) recordDelivery(sig unix.Signal, now time.Duration, all bool) {
	r.delivered[sig] = delivery{at: now, all: all}
	delete(r.due, sig)
}

// forward schedules the delivery to the command of a signal that the supervisor has received. As in
// the kernel, a signal that arrives again while it is pending is delivered once.
func (r *relay) forward(sig unix.Signal, now time.Duration) {
	r.enqueue(sig, now, machine.Spread, machine.Spread)
}

// terminate schedules SIGTERM at once. At host shutdown the agent and the command are signaled
// together, so the command may already have received SIGTERM.
func (r *relay) terminate(now time.Duration) { r.enqueue(unix.SIGTERM, now, 0, repeatWindow) }

// enqueue schedules sig after delay, unless the command has received it within the window.
func (r *relay) enqueue(sig unix.Signal, now, delay, window time.Duration) {
	if delivered, ok := r.delivered[sig]; ok && now < delivered.at+window {
		return
	}
	due, ok := r.due[sig]
	if !ok || now+delay < due {
		r.due[sig] = now + delay
	}
}

// next returns the earliest signal that is due, or 0 if there is none.
func (r *relay) next(now time.Duration) unix.Signal {
	var first unix.Signal
	at := now + 1
	for sig, due := range r.due {
		if due < at {
			first = sig
			at = due
		}
	}
	if first != 0 {
		r.recordDelivery(first, now, false)
	}
	return first
}

// recentlyTerminated reports whether a process has just received SIGTERM. inGroup is true if the
// process is in the command's group.
func (r *relay) recentlyTerminated(inGroup bool, now time.Duration) bool {
	delivered, ok := r.delivered[unix.SIGTERM]
	reached := inGroup || delivered.all
	return ok && reached && now < delivered.at+repeatWindow
}

// wait returns the time until next must be called again, which is at most tick.
func (r *relay) wait(now, tick time.Duration) time.Duration {
	for _, due := range r.due {
		tick = min(tick, due-now)
	}
	return max(0, tick)
}
