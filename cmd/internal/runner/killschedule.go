package runner

import (
	"math"
	"time"
)

// never is a deadline that is not reached.
const never = time.Duration(math.MaxInt64)

// action is what must be done to the command now.
type action int

const (
	actNothing action = iota
	actTerminate
	actKill
)

// schedule decides when a command is terminated and killed. It has no clock of its own. Once
// termination has begun, a renewal does not cancel it.
type schedule struct {
	grace   time.Duration
	limit   time.Duration // See Config.Limit.
	ending  bool
	overdue bool // Termination began because of Config.Limit, not because of the lease.
	killed  bool
	killAt  time.Duration
}

// due returns the time at which termination begins.
func (s *schedule) due(deadline time.Duration) time.Duration {
	if s.limit != 0 {
		return min(s.limit, deadline-2*s.grace)
	}
	return deadline - 2*s.grace
}

// step returns the action that is due at now.
func (s *schedule) step(now, deadline time.Duration) action {
	if due := s.due(deadline); !s.ending && now >= due {
		s.overdue = due < deadline-2*s.grace
		s.end(now + 2*s.grace)
		if now < deadline-s.grace {
			return actTerminate
		}
	}
	if s.ending && !s.killed && now >= min(s.killAt, deadline-s.grace) {
		s.killed = true
		return actKill
	}
	return actNothing
}

// end begins termination. The command is killed one grace period before the given deadline, or
// before the lease's deadline if that is earlier.
func (s *schedule) end(deadline time.Duration) {
	s.ending = true
	s.killAt = deadline - s.grace
}

// killNow makes the next step kill the command, because another caller may already hold the lock.
func (s *schedule) killNow(now time.Duration) {
	s.ending = true
	s.killAt = now
}

// wait returns the time until step must be called again, which is at most tick.
func (s *schedule) wait(now, deadline, tick time.Duration) time.Duration {
	next := s.due(deadline)
	if s.ending {
		next = min(s.killAt, deadline-s.grace)
	}
	if s.killed {
		return tick
	}
	return max(0, min(next-now, tick))
}
