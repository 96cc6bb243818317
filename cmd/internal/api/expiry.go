package api

import (
	"time"

	"github.com/sirupsen/logrus"

	"github.com/treequorum/dmutex/dmutex/client"
	"github.com/treequorum/dmutex/dmutex/logfield"
)

// One rule decides how long a lease lasts: while it is renewed, or while its command runs. If the
// agent sees that the caller and its command have exited, it releases the lock without waiting for
// the TTL. All methods in this file except check require that the caller holds l.mu.

// processCheckInterval is the time between two checks of the processes of a lease.
const processCheckInterval = 100 * time.Millisecond

// Processes reports on the processes of the agent's machine.
type Processes interface {
	// Alive reports whether the process with this ID and start time is running. A zombie is not.
	Alive(pid int, start uint64) bool
	// StartTime returns the start time of a process, or 0 if the process is not visible.
	StartTime(pid int) uint64
	// GroupAlive reports whether any process in the group is running.
	GroupAlive(group int, leaderStart uint64) bool
	// HasChild reports whether any child of the process is running.
	HasChild(pid int) bool
}

// canSee reports whether the agent can observe a process. In another PID namespace the same ID
// belongs to another process, so the start time must match. Process 1 is excluded because all
// orphans are its children.
func (s *Server) canSee(p client.Process) bool {
	return p.PID > 1 && p.Start != 0 && s.cfg.Processes.StartTime(p.PID) == p.Start
}

// extend keeps the lease for at least d from now. It never shortens the lease, so concurrent calls
// cannot cut short the time that another response has promised.
func (l *lease) extend(d time.Duration) {
	l.terms.Expires = max(l.terms.Expires, l.server.cfg.Clock()+d)
}

// shorten ends the lease within d, unless it is renewed or its command is running. If a response
// has told the caller that it holds the lock, d must be at least the cluster's TTL, because a
// response may promise the lock for that long.
func (l *lease) shorten(d time.Duration) {
	l.terms.Expires = min(l.terms.Expires, l.server.cfg.Clock()+d)
}

// shortTTL is how long a lease lasts when there is no proof that its caller is still there.
func (l *lease) shortTTL() time.Duration { return min(l.terms.TTL, l.server.cfg.TTL) }

// register records the command that will run under the lease.
func (l *lease) register(command client.Command) error {
	switch {
	case l.terms.Command == command:
	case l.terms.Command != client.Command{}:
		return badRequest("another command is already registered for this lease")
	default:
		l.terms.Command = command
		if !l.server.canSee(command.Group) || !l.server.canSee(command.Guard) {
			l.terms.Caller = client.Process{}
		}
		l.saveIfStopping()
	}
	if l.server.isRestarting() {
		// The agent is restarting, and the node may already have saved the lease without this
		// command. The next agent would then release the lock as soon as the caller died, even if
		// the command still ran. So the command must not start yet.
		return errClosing()
	}
	return nil
}

func (l *lease) seesCaller() bool { return l.terms.Caller != client.Process{} }

func (l *lease) supervisesCommand() bool {
	return l.seesCaller() && l.terms.Command != client.Command{}
}

func (l *lease) callerAlive() bool {
	return l.server.cfg.Processes.Alive(l.terms.Caller.PID, l.terms.Caller.Start)
}

// commandRuns reports whether any process of the command may be running. Processes that have left
// the command's group are covered by the guard, the command's parent, which exits after them. If
// the guard is killed, they become children of the calling process.
func (l *lease) commandRuns() bool {
	if !l.supervisesCommand() {
		return false
	}
	processes, guard, group := l.server.cfg.Processes, l.terms.Command.Guard, l.terms.Command.Group
	return processes.Alive(guard.PID, guard.Start) ||
		processes.GroupAlive(group.PID, group.Start) ||
		l.callerAlive() && processes.HasChild(l.terms.Caller.PID)
}

// isAcquiring reports whether an acquire call is still blocked on this lease, which therefore must
// not expire.
func (l *lease) isAcquiring() bool { return l.calls > 0 && !l.reported }

// scheduleCheck sets the timer that checks whether the lease has expired. It must be called at the
// end of each call of the API. While a call is open, the caller is alive and its processes need no
// checks.
func (l *lease) scheduleCheck() {
	if l.ended != nil || l.isAcquiring() {
		return
	}
	now := l.server.cfg.Clock()
	delay := l.terms.Expires - now
	if delay <= 0 || l.seesCaller() && l.calls == 0 && delay > processCheckInterval {
		delay = processCheckInterval
	}
	l.checkAt = now + delay
	if l.checkTimer == nil {
		l.checkTimer = time.AfterFunc(delay, l.check)
		return
	}
	l.checkTimer.Reset(delay)
}

// check runs on a timer. It ends the lease if the lease has expired, and schedules the next check
// otherwise.
func (l *lease) check() {
	l.mu.Lock()
	reason := l.expire()
	l.scheduleCheck()
	held := l.held
	l.mu.Unlock()
	if reason != "" && held != nil { // The lock is released first, because the log may be slow.
		l.server.cfg.Log.WithFields(logrus.Fields{logfield.Lock: l.name, logfield.RequestID: held.ID(), logfield.Reason: reason}).
			Info("lease ended without a release")
	}
}

// expire ends the lease if no command runs under it and its caller has either exited or not renewed
// in time. It returns the reason, or "" if it did not end the lease.
func (l *lease) expire() client.Reason {
	if l.ended != nil || l.isAcquiring() {
		return ""
	}
	now := l.server.cfg.Clock()
	if stall := now - l.checkAt; stall > l.server.cfg.TTL/8 {
		// The agent was paused, so a renewal or a release may be waiting to be read.
		l.extend(min(stall, l.shortTTL()))
	}
	reason := client.ReasonTTL
	if l.seesCaller() && !l.callerAlive() {
		reason = client.ReasonExited
	} else if now < l.terms.Expires {
		return ""
	}
	if l.commandRuns() {
		return ""
	}
	// If a caller stops renewing, the guard process of its command kills the command. The work was
	// then aborted, so the lease counts as lost.
	gaveUp := reason == client.ReasonTTL && l.supervisesCommand()
	if l.held != nil && !gaveUp {
		unrenewed, _ := l.held.Renewal()
		gaveUp = unrenewed > 0
	}
	if !l.unlock(reason, gaveUp) {
		return ""
	}
	return reason
}
