package runner

import (
	"slices"
	"syscall"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/supervise/runner/machine"
	"github.com/treequorum/dmutex/dmutex/x/leaseclock"
	"github.com/treequorum/dmutex/transport/x/async"
)

// supervision is the part of Run that is common to all platforms. It passes the state of the lease
// to the supervisor's state machine, and derives the result.
type supervision struct {
	cfg          *Config
	machine      machine.Supervisor
	pending      []machine.Event // The events for the next step.
	next         time.Duration   // When the next step is due.
	lost         <-chan struct{} // It is Lease.Lost until a step has seen the loss, and then nil.
	stopping     <-chan struct{} // It is Lease.Stopping until a step has seen it closed, and then nil.
	whileRunning backgroundCall
	result       Result
}

func newSupervision(cfg *Config, terms machine.Terms) supervision {
	return supervision{
		cfg:          cfg,
		machine:      machine.NewSupervisor(terms),
		whileRunning: backgroundCall{cfg: cfg},
		lost:         cfg.Lease.Lost(),
		stopping:     cfg.Lease.Stopping(),
	}
}

func (s *supervision) state() machine.State { return s.machine.Status().State }

// finished reports whether the lock may be released.
func (s *supervision) finished() bool { return s.state() >= machine.Detached }

// post adds an event to the next step.
func (s *supervision) post(e machine.Event) { s.pending = append(s.pending, e) }

// postSignal makes the next step forward a signal that this process has received.
func (s *supervision) postSignal(kind machine.EventKind, sig syscall.Signal) {
	e := machine.Event{Kind: kind, Signal: sig}
	if !s.machine.Ignores(e) {
		s.result.noteSignal(sig)
	}
	s.whileRunning.noteSignal(sig)
	s.post(e)
}

// decide makes one step of the state machine, and returns its actions.
func (s *supervision) decide() []machine.Action {
	if async.IsClosed(s.stopping) {
		s.stopping = nil
		s.post(machine.Event{Kind: machine.Stop})
	}
	if async.IsClosed(s.lost) {
		s.lost = nil
		s.pending = slices.Insert(s.pending, 0, killEvent(machine.LeaseEnded))
	}
	var actions []machine.Action
	actions, s.next = s.machine.Step(leaseclock.Now(), s.cfg.Lease.Deadline(), s.pending...)
	s.pending = nil
	status := s.machine.Status()
	s.whileRunning.update(status.State == machine.Running)
	if status.Cause > machine.Leftovers && s.result.TerminatedAt == 0 {
		s.result.TerminatedAt = leaseclock.Now()
	}
	return actions
}

// wait returns the time until the next step.
func (s *supervision) wait() time.Duration { return min(s.next-leaseclock.Now(), s.cfg.Tick) }

// conclude returns the result of a supervision that has finished.
func (s *supervision) conclude() Result {
	s.whileRunning.close()
	s.result.stopSignals(s.cfg.Signals)
	status := s.machine.Status()
	s.result.Status = int(status.Code)
	if status.Ending == machine.NotEnded { // The guard has died before it could report the exit.
		s.result.Status = statusSignal + int(syscall.SIGKILL)
	}
	s.result.NotStarted = !status.Started
	s.result.Detached = status.State == machine.Detached
	s.result.Cause = status.Cause
	s.result.CutShort = status.CutShort && status.Ending == machine.ByItself
	return s.result
}

func killEvent(cause machine.Cause) machine.Event {
	return machine.Event{Kind: machine.Kill, Status: machine.Status{Cause: cause}}
}

func exitEvent(ending machine.Ending, status int) machine.Event {
	return machine.Event{Kind: machine.Exit, Status: machine.Status{Ending: ending, Code: uint32(status)}}
}
