package machine

import (
	"cmp"
	"time"
)

// Supervisor is the state machine of the supervisor: the process that holds the lease. The
// supervisor passes orders to the guard, and kills the command's processes itself if the guard
// fails. It has no state Suspended, because its process is stopped then.
type Supervisor struct {
	terms    Terms
	status   Status
	detachAt time.Duration // When Detach is due, after the command has succeeded.

	stopOrdered bool
}

// NewSupervisor returns the supervisor of a command whose guard has received the same terms.
func NewSupervisor(terms Terms) Supervisor { return Supervisor{terms: terms, detachAt: Never} }

// Status returns what is known about the command. After Finish, it is the result.
func (s *Supervisor) Status() Status { return s.status }

// Step handles the events that have occurred since the previous call, and the current deadline of
// the lease. It returns the actions to carry out, and the time at which it must be called again.
//
// Stop and Kill may be repeated in each call. Empty is needed only after PeerExit.
func (s *Supervisor) Step(now, deadline time.Duration, events ...Event) (actions []Action, next time.Duration) {
	before := s.status.State
	var orders []Event
	if deadline != s.terms.Deadline {
		s.terms.Deadline = deadline
		orders = append(orders, Event{Kind: Renew, Deadline: deadline})
	}
	if now >= s.terms.killTime() {
		s.kill(LeaseEnded)
	}
	// Any event postpones Detach. The lease may be InUse, or a request to stop may be unread.
	if now >= s.detachAt && len(events) > 0 {
		s.detachAt = now + Spread
	}
	for _, e := range events {
		if s.handle(now, e) {
			orders = append(orders, e)
		}
	}
	for _, order := range s.complete(now, before, orders) {
		actions = append(actions, Action{Kind: Send, Event: order})
	}
	if contains(events, PeerPause) {
		actions = append(actions, Action{Kind: WakePeer})
	}
	switch s.status.State {
	case Killing:
		return append(actions, Action{Kind: KillAll}), now + killInterval
	case Detached, Done:
		return []Action{{Kind: Finish}}, Never
	case Exited:
		return actions, min(s.detachAt, s.terms.killTime())
	default:
		return actions, s.terms.killTime()
	}
}

// Ignores reports whether an event is the reload of a server that has not started. The signal would
// kill the process that waits to execute the command.
func (s *Supervisor) Ignores(e Event) bool {
	return e.Kind == Signal && !s.status.Started && IsReload(e.Signal, s.terms.StopSignal)
}

// handle changes the state, and reports whether the event must be passed to the guard.
func (s *Supervisor) handle(now time.Duration, e Event) (isOrder bool) {
	switch e.Kind {
	case Signal, Hangup, Suspend, Resume:
		return !s.Ignores(e)
	case Start:
		s.status.move(Waiting, Running)
	case Stop:
		isOrder = !s.stopOrdered && s.status.State <= Terminating // The order also ends Terms.Linger.
		s.stopOrdered = true
		s.status.State = max(s.status.State, Terminating) // The guard reports the cause.
	case Kill:
		s.kill(e.Status.Cause)
	case PeerExit:
		s.kill(PeerDied)
	case Report:
		s.onReport(now, e.Status)
	case Empty:
		s.status.State = Done
	default:
	}
	return isOrder
}

// kill begins to kill all processes. A command counts as stopped on request only if its lease
// outlasts it.
func (s *Supervisor) kill(cause Cause) {
	if s.status.Cause == Requested && cause == LeaseEnded {
		s.status.Cause = LeaseEnded
	}
	if s.status.State < Killing && s.status.Ending != NotEnded && s.status.Cause <= Leftovers {
		s.status.CutShort = true
	}
	s.status.end(Killing, cause)
}

// onReport follows the guard, but never goes back to an earlier state or replaces a cause.
func (s *Supervisor) onReport(now time.Duration, reported Status) {
	if reported.State == Exited {
		// A signal to all processes may have made the command exit, and reach this process later.
		s.detachAt = now + Spread
	}
	if reported.State == Detached && s.status.State == Killing {
		reported.State = Killing
	}
	reported.State = max(reported.State, s.status.State)
	reported.Cause = cmp.Or(s.status.Cause, reported.Cause)
	reported.CutShort = reported.CutShort || s.status.CutShort
	s.status = reported
}

// complete adds the orders that follow from the state at the end of a step. The guard may carry
// out each order before it reads the next, so none may start or resume a command that must die.
func (s *Supervisor) complete(now time.Duration, before State, orders []Event) []Event {
	switch state := s.status.State; {
	case before == Killing:
		return nil
	case state == Killing:
		return []Event{{Kind: Kill, Status: Status{Cause: s.status.Cause}}}
	case state == Running && before == Waiting:
		s.status.Started = true
		return append(orders, Event{Kind: Start})
	case state == Exited && now >= s.detachAt:
		s.detachAt = Never
		return append(orders, Event{Kind: Detach})
	}
	return orders
}
