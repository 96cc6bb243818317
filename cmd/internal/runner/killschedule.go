package runner

import "time"

// action is what must be done to the command now.
type action int

const (
	actNothing action = iota
	actTerminate
	actKill
)

// schedule decides when a command is terminated and killed. It has no clock of its own. Once
// termination has begun, a renewal does not cancel it.
//
// The command has the grace period to exit if its lease is about to be lost, and the stop timeout
// otherwise. In both cases it is killed no later than one grace period before the deadline.
type schedule struct {
	grace       time.Duration
	stopTimeout time.Duration
	limit       time.Duration // See Config.Limit.

	ending       bool
	healthy      bool // The lease was healthy when termination began.
	overdue      bool // Termination began because of Config.Limit.
	killed       bool
	terminatedAt time.Duration // When termination began, or 0.
	killAt       time.Duration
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
		if s.overdue {
			s.stop(now)
		} else {
			s.end(now, now+s.grace)
		}
		if now < deadline-s.grace {
			return actTerminate
		}
	}
	if s.ending && !s.killed && now >= s.killTime(deadline) {
		s.killed = true
		return actKill
	}
	return actNothing
}

// killTime returns the time at which a command that is being terminated is killed.
func (s *schedule) killTime(deadline time.Duration) time.Duration {
	return min(s.killAt, deadline-s.grace)
}

// stop begins termination while the lease is healthy. It reports false, and changes nothing, if
// termination has already begun.
func (s *schedule) stop(now time.Duration) bool {
	if s.ending {
		return false
	}
	s.healthy = true
	return s.end(now, now+s.stopTimeout)
}

// end makes sure that the command is killed no later than killAt. It reports whether termination
// begins with this call.
func (s *schedule) end(now, killAt time.Duration) bool {
	if s.ending {
		s.killAt = min(s.killAt, killAt)
		return false
	}
	s.ending = true
	s.terminatedAt = now
	s.killAt = killAt
	return true
}

// killNow makes the next step kill the command, because another caller may already hold the lock.
func (s *schedule) killNow(now time.Duration) { s.end(now, now) }

// wait returns the time until step must be called again, which is at most tick.
func (s *schedule) wait(now, deadline, tick time.Duration) time.Duration {
	next := s.due(deadline)
	if s.ending {
		next = s.killTime(deadline)
	}
	if s.killed {
		return tick
	}
	return max(0, min(next-now, tick))
}
