package runner

import (
	"math"
	"time"
)

// never is a deadline that is not reached.
const never = time.Duration(math.MaxInt64)

// action is what has to be done to the command now.
type action int

const (
	actNothing action = iota
	actTerminate
	actKill
)

// watch decides when a command has to end. It has no clock: step is told the
// time. Once it has started to end the command nothing takes that back.
type watch struct {
	grace   time.Duration
	limit   time.Duration // see Config
	ending  bool
	overdue bool // by the limit, not by the lease
	killed  bool
	killAt  time.Duration
}

// due returns when the command is to be told to end, under a lease that is held until deadline.
func (w *watch) due(deadline time.Duration) time.Duration {
	if w.limit != 0 {
		return min(w.limit, deadline-2*w.grace)
	}
	return deadline - 2*w.grace
}

// step returns what to do at now, under a lease that is held until deadline.
func (w *watch) step(now, deadline time.Duration) action {
	if due := w.due(deadline); !w.ending && now >= due {
		w.overdue = due < deadline-2*w.grace
		w.end(now + 2*w.grace)
		if now < deadline-w.grace {
			return actTerminate
		}
	}
	if w.ending && !w.killed && now >= min(w.killAt, deadline-w.grace) {
		w.killed = true
		return actKill
	}
	return actNothing
}

// end starts the end early, with KILL at the deadline known now: one that is
// told later would only draw it out.
func (w *watch) end(deadline time.Duration) {
	w.ending = true
	w.killAt = deadline - w.grace
}

// over makes the next step kill: the lock is somebody else's any moment.
func (w *watch) over(now time.Duration) {
	w.ending = true
	w.killAt = now
}

// wait returns how long step need not be called, at most tick.
func (w *watch) wait(now, deadline, tick time.Duration) time.Duration {
	next := w.due(deadline)
	if w.ending {
		next = min(w.killAt, deadline-w.grace)
	}
	if w.killed {
		return tick
	}
	return max(0, min(next-now, tick))
}
