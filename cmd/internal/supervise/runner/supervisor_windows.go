package runner

import (
	"fmt"
	"io"
	"syscall"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/supervise/runner/machine"
	"github.com/treequorum/dmutex/dmutex/x/leaseclock"
	"github.com/treequorum/dmutex/transport/x/advice"
)

// Helper returns false, because Run starts no helper processes on this system.
func Helper([]string, io.Writer) (status int, is bool) { return 0, false }

// CheckFilter returns nil on this system.
func CheckFilter(string) error { return nil }

// CheckSandbox returns nil on this system.
func CheckSandbox() error { return nil }

// Reserve does nothing on this system.
func Reserve(_, _ int) error { return nil }

// supervisor is the state of one call of Run. This system has no guard process, so it carries out
// the actions of both state machines.
type supervisor struct {
	common supervision

	job        *job
	guard      machine.Guard
	guardNext  time.Duration   // When the guard's next step is due.
	observed   []machine.Event // The exit of the command, until the guard has seen it.
	terminated bool            // Ctrl-Break has been sent in place of SIGTERM.
}

// Run runs a command under a lease, and blocks until the command and all of its descendants have
// exited. Descendants that outlive the command are terminated. Run stops the delivery of
// cfg.Signals.
//
// An error explains why the command was not run.
func Run(cfg *Config) (Result, error) {
	j, err := newCommandJob(cfg)
	if err != nil {
		err = fmt.Errorf("command %q cannot be executed: %w", cfg.Args[0], advice.Add(err))
		return Result{Status: statusCannotExecute, NotStarted: true}, err
	}
	defer j.close()
	terms := cfg.terms()
	s := &supervisor{common: newSupervision(cfg, terms), job: j}
	s.guard, _ = machine.NewGuard(terms)
	s.common.post(machine.Event{Kind: machine.Start})
	s.loop()
	return s.common.conclude(), nil
}

// loop makes a step after each signal, change of the lease, and exit.
func (s *supervisor) loop() {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for s.step(); !s.common.finished(); s.step() {
		wait := min(s.common.wait(), s.guardNext-leaseclock.Now())
		if s.job.exited == nil {
			wait = min(wait, jobPollInterval)
		}
		timer.Reset(wait)
		select {
		case <-timer.C:
		case <-s.common.lost:
		case <-s.common.stopping:
		case status := <-s.job.exited:
			// Windows does not report whether a process was killed, so its descendants can never be
			// assumed to be meant for the background.
			s.job.exited = nil
			s.observed = append(s.observed, exitEvent(machine.BySignal, status))
		case sig := <-s.common.cfg.Signals:
			number, _ := sig.(syscall.Signal)
			s.common.postSignal(machine.Signal, number)
		}
	}
}

// step lets the machines take turns until the guard has nothing more to report.
func (s *supervisor) step() {
	for first := true; first || len(s.common.pending) > 0; first = false {
		var orders []machine.Event
		for _, a := range s.common.decide() {
			switch a.Kind {
			case machine.Send:
				orders = append(orders, a.Event)
			case machine.Finish:
				return
			default: // The guard kills in the same step.
			}
		}
		s.stepGuard(orders)
	}
}

func (s *supervisor) stepGuard(events []machine.Event) {
	events = append(events, s.observed...)
	s.observed = nil
	if s.job.exited == nil && s.job.isEmpty() {
		events = append(events, machine.Event{Kind: machine.Empty})
	}
	var actions []machine.Action
	actions, s.guardNext = s.guard.Step(leaseclock.Now(), events...)
	for _, a := range actions {
		switch a.Kind {
		case machine.Execute:
			s.job.resume()
		case machine.Forward:
			s.job.interrupt()
		case machine.Terminate, machine.TerminateRest:
			if !s.terminated { // Ctrl-Break reaches the same processes each time.
				s.terminated = true
				s.job.interrupt()
			}
		case machine.KillAll:
			s.job.kill()
		case machine.Send:
			s.common.post(a.Event)
		default: // The Job Object is the dead man's switch, and nothing is ever suspended.
		}
	}
}
