package api

import (
	"context"
	"errors"
	"time"

	"github.com/sirupsen/logrus"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/logfield"
)

// watchEvery is how often the processes of a caller that is gone are looked at.
const watchEvery = 100 * time.Millisecond

// hold is a lock that a session has. Its fields belong to the goroutine of keep.
type hold struct {
	*session

	lease  Lease
	token  uint64
	tokens chan uint64

	toldDeadline time.Duration // the one that the caller knows
	toldSpan     time.Duration // how much was left of it when the caller got it
	newToken     bool          // that the caller does not know yet
	warned       bool          // the caller knows that toldDeadline does not move on
	frozen       bool          // the server shuts down: toldDeadline is the end
	endBy        time.Duration // once frozen: when the hold ends at the latest

	group         Group         // that works under the lock
	began         time.Duration // when work began, as far as the caller has said
	disconnected  bool
	checkedAt     time.Duration // when the caller's processes were last looked at
	clockReadAt   time.Duration
	overdueLogged bool // it is in the log that processes work on after endBy
}

func newHold(s *session, lease Lease) *hold {
	s.log = s.log.WithField(logfield.ID, lease.ID())
	s.lastPing = s.cfg.Clock() // nobody had to ping while waiting
	return &hold{session: s, lease: lease, tokens: make(chan uint64, 1), began: s.lastPing}
}

// keep serves the hold to its end.
func (h *hold) keep() {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	h.updateNote()
	if h.hello.Token {
		go h.fetchToken(ctx)
	}
	gone := h.gone
	timer := time.NewTimer(0) // for looks at clock, deadline and processes
	defer timer.Stop()
	for {
		// Time and processes come first, whatever woke this goroutine.
		if h.endIfOver() {
			return
		}
		h.tell()
		timer.Reset(h.pause())
		select {
		case <-h.lease.Context().Done():
			h.out.write(h.lastState())
			return
		case <-timer.C:
		case h.token = <-h.tokens:
			h.newToken = true
		case u := <-h.updates:
			if h.update(u) {
				return
			}
		case <-gone:
			gone = nil
			h.disconnect("no release")
		case <-h.closing:
			h.closing = nil
			h.freeze()
		}
	}
}

// pause is how long nothing need be looked at: a lease that depends on votes is
// renewed often and never lasts long.
func (h *hold) pause() time.Duration {
	switch {
	case h.disconnected, h.frozen && h.watched:
		return min(h.cfg.TTL/16, watchEvery)
	case h.toldDeadline-h.cfg.Clock() < h.cfg.TTL/2:
		return h.cfg.TTL / 64
	}
	return h.cfg.TTL / 16
}

// fetchToken gets the fencing token in the background. A failed try is repeated:
// while a majority of the members has lost its memory there is no token yet.
func (h *hold) fetchToken(ctx context.Context) {
	for ctx.Err() == nil {
		token, err := h.lease.Token(ctx)
		if err == nil {
			h.tokens <- token // the only one: it has room
			return
		}
		timer := time.NewTimer(h.cfg.TTL / 4)
		select {
		case <-timer.C:
		case <-h.lease.Context().Done():
			timer.Stop()
			return
		case <-ctx.Done():
			timer.Stop()
			return
		}
	}
}

// tell sends the deadline when it has moved on, or warns that it does not.
func (h *hold) tell() {
	now, deadline := h.cfg.Clock(), h.lease.BootDeadline()
	if h.frozen || h.disconnected || h.isStopped(now) { // unread lines would keep the end of the connection from its guard
		return
	}
	if h.needsPings() {
		// Without pings the hold ends then, so that is all the caller may count on.
		deadline = min(deadline, h.lastPing+h.cfg.TTL)
	}
	switch {
	case (deadline > h.toldDeadline || h.newToken) && deadline > now:
		h.toldDeadline, h.toldSpan, h.newToken, h.warned = deadline, deadline-now, false, false
		h.out.write(h.until(KindHeld, now, deadline))
	case !h.warned && h.toldDeadline-now < h.toldSpan/2:
		h.warned = true
		losing, _ := h.lease.Losing()
		h.out.write(State{
			State: KindLosing, Reason: ReasonNotRenewed, RemainingNS: int64(max(0, h.toldDeadline-now)),
			Facts: Facts{SinceMS: losing.Since.Milliseconds(), Missing: losing.Missing},
		})
	}
}

// isStopped reports whether a caller with a guard has fallen silent, as after Ctrl-Z.
func (h *hold) isStopped(now time.Duration) bool {
	return h.group.Guard != 0 && now >= h.lastPing+h.cfg.TTL
}

// until is a state that tells a deadline.
func (h *hold) until(kind Kind, now, deadline time.Duration) State {
	return State{
		State: kind, Facts: Facts{ID: h.lease.ID()}, Hold: h.lease.Hold(), DeadlineNS: int64(deadline), RemainingNS: int64(deadline - now),
		BootID: h.cfg.BootID, TTLMS: h.cfg.TTL.Milliseconds(), Ping: h.ping, Token: h.token, Resumable: h.resumable,
	}
}

// lastState says what has become of a lease that has ended in this process.
func (h *hold) lastState() State {
	if suspended(h.lease) {
		return h.until(KindRestarting, h.cfg.Clock(), h.lease.BootDeadline())
	}
	return lostState(h.lease)
}

// lostState says why a lease has ended.
func lostState(lease Lease) State {
	lost, ok := errors.AsType[*dmutex.LostError](context.Cause(lease.Context()))
	if !ok {
		return State{State: KindLost, Reason: "unlocked"}
	}
	return State{
		State: KindLost, Reason: string(lost.Reason), By: lost.By, Facts: Facts{SinceMS: lost.Since.Milliseconds(), Missing: lost.Missing},
	}
}

// update takes a line of the caller, and reports whether it ended the hold.
func (h *hold) update(u Update) bool {
	repeated := h.hello.Secret != "" && u.Group == h.group // as after a restart
	if u.ID != 0 && h.group.ID != 0 && !repeated {
		u.fault = badRequest("the group was told before")
	}
	switch {
	case u.fault != nil:
		h.out.write(u.fault.state())
		h.disconnect("wrong line")
	case u.Release:
		return h.release(u)
	case u.Ping != 0:
		h.pinged(u.Ping)
	default:
		h.noteGroup(u.Group)
	}
	return false
}

// noteGroup takes note of the processes that will work under the lock.
func (h *hold) noteGroup(g Group) {
	if h.group.ID == 0 {
		h.began, h.group = h.cfg.Clock(), g
		h.watched = h.watched && h.groupSeen() // else only pings tell that it lives
		h.updateNote()
	}
	// If the note may have come too late, the command must wait for the next agent: not knowing
	// the group, that one would free the lock as soon as the caller dies.
	if !h.saving.Load() {
		h.out.write(State{State: KindGrouped, Watched: h.watched})
	}
}

// release reports false if a restart interrupted it: the caller hears of that when the lease ends.
func (h *hold) release(u Update) bool {
	released := State{State: KindReleased}
	if u.Done {
		if err := h.markDone(); h.interrupted(err) {
			return false
		} else if err != nil {
			released.Message = err.Error()
		}
	}
	if !h.end(u.Lost) {
		return false
	}
	h.out.write(released)
	return true
}

// end frees the lock, and has the node count it as lost or as released. It reports false if the
// lease is left to the next agent instead.
func (h *hold) end(lost bool) bool {
	if !lost {
		return h.unlock(h.lease)
	}
	h.lease.GiveUp()
	return !suspended(h.lease)
}

// markDone has the node remember that the work is done.
func (h *hold) markDone() error {
	once := time.Duration(min(h.hello.OnceMS, longestWait.Milliseconds())) * time.Millisecond
	return h.lease.MarkDone(once, h.cfg.Clock()-h.began)
}

// needsPings reports whether the hold ends once the caller is silent. Who could speak, and
// has named no command, may have been stopped while it waited, and would keep the lock
// from all others. Who ended its request's body lets its process speak for it.
func (h *hold) needsPings() bool {
	select {
	case <-h.inputEnded:
		return !h.watched
	default:
		return !h.watched || h.group.ID == 0
	}
}

// groupSeen reports whether the processes of a group that was just told can be
// seen from here.
func (h *hold) groupSeen() bool {
	starts := h.cfg.Processes.StartTime
	return starts(h.group.ID) == h.group.LeaderStart && (h.group.Guard == 0 || starts(h.group.Guard) == h.group.GuardStart)
}

// disconnect goes on without a connection.
func (h *hold) disconnect(why string) {
	if h.disconnected {
		return
	}
	h.disconnected = true
	h.out.broken = true
	h.updateNote()
	log := h.log.WithFields(logrus.Fields{logfield.PID: h.hello.PID, logfield.Group: h.group.ID, logfield.Reason: why})
	if h.needsPings() {
		log.Info("the connection of a hold has ended; the lock stays held until the lease's length after the last ping")
	} else {
		log.Info("the connection of a hold has ended; the lock stays held until the caller's processes are dead")
	}
}

// freeze tells the caller to end by the deadline that it knows.
func (h *hold) freeze() {
	now := h.cfg.Clock()
	h.frozen = true
	h.endBy = h.toldDeadline
	if h.disconnected || h.toldDeadline == 0 {
		h.endBy = now + h.cfg.TTL
	}
	h.out.write(State{State: KindLosing, Reason: ReasonClosing, RemainingNS: int64(max(0, h.endBy-now))})
}

// forgive does not count as the caller's silence that this process stood still: what the
// caller said meanwhile, perhaps that its work is done, is there unread.
func (h *hold) forgive(now time.Duration) {
	if away := now - h.clockReadAt; h.clockReadAt != 0 && away > h.cfg.TTL/8 { // pause is at most half of that
		h.lastPing += away
	}
	h.clockReadAt = now
}

// endIfOver ends the hold when its caller is dead, has fallen silent, or had its time after
// the server began to close. It reports whether it did. Nothing but the end
// of the lease takes the lock from processes at work that can be seen to live.
func (h *hold) endIfOver() bool {
	now := h.cfg.Clock()
	h.forgive(now)
	pingOverdue := now >= h.lastPing+h.cfg.TTL
	// A caller that is stopped cannot say that its guard has ended its command.
	stopped := h.isStopped(now)
	var reason string
	switch {
	case pingOverdue && h.needsPings():
		reason = "no ping for " + h.cfg.TTL.String()
	case !h.watched && h.frozen && now >= h.endBy:
		reason = ReasonClosed
	case h.watched && (h.disconnected || stopped || h.frozen && now >= h.endBy) && now-h.checkedAt >= watchEvery:
		h.checkedAt = now
		caller := h.cfg.Processes.Alive(h.hello.PID, h.hello.PIDStart)
		switch {
		case caller && !stopped, h.working():
			h.logOverdue(now)
			return false
		case caller:
			reason = "caller is stopped, and its command is over"
		default:
			reason = "caller is dead"
		}
	default:
		return false
	}
	// A caller that was warned, or is stopped, has ended by its deadline and could not say so.
	h.end(h.warned || stopped) // first: others wait for it, and a log may be slow
	h.log.WithField(logfield.Reason, reason).Info("hold ended")
	h.out.write(State{State: KindLost, Reason: reason})
	return true
}

// logOverdue warns once of processes that work on after the end that they know.
func (h *hold) logOverdue(now time.Duration) {
	if h.overdueLogged || !h.frozen || now < h.endBy {
		return
	}
	h.overdueLogged = true
	h.log.WithFields(logrus.Fields{logfield.PID: h.hello.PID, logfield.Group: h.group.ID, logfield.Guard: h.group.Guard}).
		Warn("processes still run under the lock after the time they were told to end by; it stays held while they do: end them")
}

// working reports whether the caller's guard runs, or anything in its group, or what left
// the group: a guard outlives all that it guards, and when it was killed itself, the caller
// is the next parent of orphans.
func (h *hold) working() bool {
	p, g := h.cfg.Processes, h.group
	return g.Guard != 0 && p.Alive(g.Guard, g.GuardStart) ||
		g.ID != 0 && p.GroupAlive(g.ID, g.LeaderStart) ||
		p.Alive(h.hello.PID, h.hello.PIDStart) && p.HasChild(h.hello.PID)
}
