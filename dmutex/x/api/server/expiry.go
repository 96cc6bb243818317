package server

import (
	"cmp"
	"context"
	"time"

	"github.com/sirupsen/logrus"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
	"github.com/treequorum/dmutex/dmutex/x/api/server/internal/share"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
	"github.com/treequorum/dmutex/dmutex/x/logging"
	"github.com/treequorum/dmutex/transport/x/async"
)

// One rule decides how long a lease lasts: while it is renewed, or while its command runs. If the
// agent sees that the caller and its command have exited, it releases the lock without waiting for
// the TTL. To see that at once, it waits for the exit of one of the processes that keep the lease,
// and then checks again. All methods of a lease in this file except check require that the caller
// holds l.mu. A command does not keep a lease whose API token has been revoked (revocation.go).

const (
	// nextCallTime is how long after a call the agent begins to monitor the caller's process. A
	// caller that renews in a loop has made its next call by then, so it needs no monitor.
	nextCallTime = 2 * time.Millisecond
	// nextPollTime replaces it after a poll. All polls end at once, so their callers compete for processors.
	nextPollTime = 50 * time.Millisecond
	// recheckInterval is the time between two checks while the agent waits for an exit. A process
	// also stops keeping a lease when it leaves the command's group, which no event announces.
	recheckInterval = time.Second
	// blindCheckInterval is the time between two checks if the agent cannot wait for an exit.
	blindCheckInterval = 100 * time.Millisecond
)

// Processes reports on the processes of the agent's machine.
type Processes interface {
	// Alive reports whether the process with this ID and start time is running. A zombie is not.
	Alive(pid int, start uint64) bool
	// StartTime returns the start time of a process, or 0 if the process is not visible.
	StartTime(pid int) uint64
	// GroupMember reports whether any process in the group is running, and returns one of them. The
	// process ID is [wire.UnknownPID] if it is unknown.
	GroupMember(group int, leaderStart uint64) (pid int, running bool)
	// Child is like GroupMember, for the children of a process.
	Child(parent int) (pid int, running bool)
	// AwaitExit blocks until a process has exited, and then returns nil. It returns an error if ctx
	// is done, or if it cannot wait for the process.
	AwaitExit(ctx context.Context, pid int) error
}

// canSee reports whether the agent can observe a process. In another PID namespace the same ID
// belongs to another process, so the start time must match. Process 1 is excluded because all
// orphans are its children.
func (s *Server) canSee(p wire.Process) bool {
	return s.cfg.Processes != nil && p.PID > 1 && p.Start != 0 && s.cfg.Processes.StartTime(p.PID) == p.Start
}

// extend keeps the lease for at least d from now. It never shortens the lease, so concurrent calls
// cannot cut short the time that another response has promised.
func (l *lease) extend(d time.Duration) {
	l.terms.Expires = max(l.terms.Expires, l.server.cfg.Clock()+d)
}

// shorten ends the lease within d, unless it is renewed or its command is running. If a response
// has told the caller that it holds the lock, d must be at least l.ttl(), because a response
// may promise the lock for that long.
func (l *lease) shorten(d time.Duration) {
	l.terms.Expires = min(l.terms.Expires, l.server.cfg.Clock()+d)
}

// ttl returns the TTL that the lease has at the members, which is the shorter of ttl_ms and the
// members' own. The lease lasts this long when there is no proof that its caller is still there.
func (l *lease) ttl() time.Duration {
	if l.held != nil {
		return l.held.TTL()
	}
	members := l.server.ttl()
	return min(cmp.Or(l.terms.TTL, members), members)
}

// pace is like [Server.pace], but follows the TTL of the lease.
func (l *lease) pace() time.Duration { return proxy.Pace(l.ttl()) }

// register records the command that will run under the lease.
func (l *lease) register(command wire.Command) error {
	switch {
	case l.terms.Command == command:
	case l.terms.Command != wire.Command{}:
		return badRequest("another command is already registered for this lease")
	default:
		l.terms.Command = command
		if !l.server.canSee(command.Group) || !l.server.canSee(command.Guard) {
			l.terms.Caller = wire.Process{}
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

func (l *lease) seesCaller() bool { return l.terms.Caller != wire.Process{} }

func (l *lease) supervisesCommand() bool {
	return l.seesCaller() && l.terms.Command != wire.Command{}
}

func (l *lease) callerAlive() bool {
	return l.server.cfg.Processes.Alive(l.terms.Caller.PID, l.terms.Caller.Start)
}

// commandProcess reports whether any process of the command may be running, and returns one of
// them. Processes that have left the command's group are covered by the guard, the command's
// parent, which exits after them. If the guard is killed, they become children of the calling
// process. A guard that outlasts the renewals may be paused, so only its children count then.
func (l *lease) commandProcess() (pid int, running bool) {
	if !l.supervisesCommand() {
		return 0, false
	}
	processes := l.server.cfg.Processes
	guard := l.terms.Command.Guard
	group := l.terms.Command.Group
	guardAlive := processes.Alive(guard.PID, guard.Start)
	if guardAlive && l.server.cfg.Clock() < l.terms.Expires {
		return guard.PID, true
	}
	pid, running = processes.GroupMember(group.PID, group.Start)
	switch {
	case running:
		return pid, true
	case guardAlive:
		return processes.Child(guard.PID)
	case l.callerAlive():
		return processes.Child(l.terms.Caller.PID)
	}
	return 0, false
}

// isAcquiring reports whether an acquire call is still blocked on this lease, which therefore must
// not expire.
func (l *lease) isAcquiring() bool { return l.calls > 0 && !l.hold.reported }

// scheduleCheck sets the timer that checks whether the lease has expired. It must be called at the
// end of each call of the API. While a call is open, the caller is alive and its processes need no
// checks.
func (l *lease) scheduleCheck() { l.expectCallWithin(nextCallTime) }

// expectCallWithin is scheduleCheck for a caller that has the time grace for its next call.
func (l *lease) expectCallWithin(grace time.Duration) {
	now := l.server.cfg.Clock()
	delay := l.terms.Expires - now
	mayHaveExited := l.seesCaller() && l.calls == 0
	if delay <= 0 || mayHaveExited {
		delay = grace
	}
	l.checkAfter(now, delay, 0)
}

// checkAfter replaces the pending check with one that runs after delay. If pid is not zero, the
// check runs earlier if that process exits.
func (l *lease) checkAfter(now, delay time.Duration, pid int) {
	l.cancelCheck()
	if l.ended != nil || l.isAcquiring() {
		return
	}
	l.expiry.checkAt = now + delay
	if l.expiry.timer == nil {
		l.expiry.timer = time.AfterFunc(delay, func() { l.check(0) })
	} else {
		l.expiry.timer.Reset(delay)
	}
	if pid == 0 {
		return
	}
	free, err := l.server.pools.exits.Take(share.Claim{Prefix: l.prefix, Lock: l.ticket, Units: 1})
	if err != nil {
		return
	}
	ctx, cancel := context.WithCancel(context.Background())
	l.expiry.stopExitMonitor = func() {
		cancel()
		free()
	}
	go func() {
		if l.server.awaitExit(ctx, pid) {
			l.check(pid)
		}
	}()
}

func (l *lease) cancelCheck() {
	if l.expiry.timer != nil {
		l.expiry.timer.Stop()
	}
	if l.expiry.stopExitMonitor != nil {
		l.expiry.stopExitMonitor()
		l.expiry.stopExitMonitor = nil
	}
}

// awaitExit blocks until a process may have exited, and reports whether ctx is still active. If the
// process is unknown or cannot be monitored, awaitExit sleeps briefly instead.
func (s *Server) awaitExit(ctx context.Context, pid int) bool {
	// Each monitor takes a file descriptor from the reserve of the process.
	canMonitor := s.exitMonitors.Add(1) <= int64(s.limits().conns/8) && pid != wire.UnknownPID
	exited := canMonitor && s.cfg.Processes.AwaitExit(ctx, pid) == nil
	s.exitMonitors.Add(-1)
	if !exited {
		async.Sleep(ctx, blindCheckInterval)
	}
	return ctx.Err() == nil
}

// check ends the lease if the lease has expired, and schedules the next check otherwise. exited is
// the process whose exit has caused the check, or zero.
func (l *lease) check(exited int) {
	l.mu.Lock()
	reason, keeper := l.expire()
	now := l.server.cfg.Clock()
	delay := l.terms.Expires - now
	expiresSoon := 0 < delay && delay <= recheckInterval
	if keeper != 0 && !expiresSoon {
		delay = recheckInterval
	}
	if keeper != 0 && keeper == exited {
		// The process only seems to run, so waiting for it again would be a busy loop.
		keeper = wire.UnknownPID
	}
	l.checkAfter(now, delay, keeper)
	held := l.held
	l.mu.Unlock()
	if reason != "" && held != nil { // The lock is released first, because the log may be slow.
		l.server.cfg.Log.WithFields(logrus.Fields{
			logging.LockKey:      l.name,
			logging.HostKey:      held.Host(),
			logging.ReasonKey:    reason,
			logging.RequestIDKey: held.RequestID(),
			logging.LeaseIDKey:   held.ID(),
		}).Info("lease ended without a release")
	}
}

// expire ends the lease if no command runs under it and its caller has either exited or not renewed
// in time. It returns the reason, or "" if it did not end the lease. In that case keeper is a
// process whose exit may end the lease, [wire.UnknownPID] if that process is unknown, or zero if
// there is none.
func (l *lease) expire() (reason status.Reason, keeper int) {
	if l.ended != nil || l.isAcquiring() {
		return "", 0
	}
	now := l.server.cfg.Clock()
	if stall := now - l.expiry.checkAt; stall > l.pace()/8 {
		// The agent was paused, so a renewal or a release may be waiting to be read.
		l.extend(min(stall, l.ttl()))
	}
	switch {
	case l.seesCaller() && !l.callerAlive():
		reason = wire.ReasonExited
	case now >= l.terms.Expires:
		reason = wire.ReasonTTL
	case l.calls > 0: // The caller's exit would end its call.
		return "", 0
	default:
		return "", l.terms.Caller.PID
	}
	outlivedToken := l.token.isRevoked && now >= l.terms.Expires
	if pid, running := l.commandProcess(); running && !outlivedToken {
		return "", pid
	}
	if !l.unlock(reason, l.endingAtExpiry(reason)) {
		return "", 0
	}
	return reason, 0
}

// endingAtExpiry describes the end of a lease whose caller is gone. The work counts as aborted
// unless the caller may have finished it. The caller must hold l.mu.
func (l *lease) endingAtExpiry(reason status.Reason) proxy.Ending {
	ending := proxy.Ending{Detail: "the caller exited without a release", Expired: true}
	if reason == wire.ReasonTTL {
		ending.Detail = "the caller stopped renewing the lease"
		ending.GaveUp = l.supervisesCommand() // The guard process has killed the command.
	}
	if l.token.isRevoked { // The caller could neither renew nor release the lease.
		ending.Detail = "the API token of the caller was revoked"
	}
	if l.held == nil || ending.GaveUp {
		return ending
	}
	if l.held.Renewal().Since > 0 {
		ending.Detail = "the caller was gone when the lease was about to expire"
		ending.GaveUp = true
	}
	return ending
}
