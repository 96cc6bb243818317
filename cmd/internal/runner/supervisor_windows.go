package runner

import (
	"fmt"
	"io"
	"time"

	"github.com/treequorum/dmutex/transport/advice"
	"github.com/treequorum/dmutex/transport/async"
)

// settleTime is how long the descendants of a command that has exited may take to exit too, before
// they are asked to stop.
const settleTime = 200 * time.Millisecond

// Helper returns false, because Run starts no helper processes on this system.
func Helper([]string, io.Writer) (status int, is bool) { return 0, false }

// Reserve does nothing on this system.
func Reserve(_, _ int) error { return nil }

// supervisor is the state of one call of Run.
type supervisor struct {
	cfg      *Config
	job      *job
	schedule schedule
	watcher  watcher
	exited   bool // The command itself has exited.
	// The command has exited by itself within its lease. Only its descendants may be terminated.
	finished  bool
	cleanUpAt time.Duration // When the descendants of a finished command are terminated.
	result    Result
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
	s := &supervisor{
		cfg: cfg, job: j,
		schedule: schedule{grace: cfg.Grace, stopTimeout: cfg.StopTimeout, limit: cfg.Limit},
		watcher:  watcher{cfg: cfg},
	}
	s.start()
	s.loop()
	held := cfg.holdsLease()
	s.watcher.close()
	s.result.stopSignals(cfg.Signals)
	s.result.TerminatedAt = s.schedule.terminatedAt
	if !s.finished {
		s.result.Overdue = s.schedule.overdue
		s.result.Stopped = !s.schedule.overdue && s.schedule.healthy && held
		s.result.Lost = !s.result.Overdue && !s.result.Stopped
	}
	return s.result, nil
}

// start lets the command execute, unless it would have to be terminated at once. A virus scanner
// can delay the creation of a process for longer than a lease lasts.
func (s *supervisor) start() {
	if async.IsClosed(s.cfg.Lease.Lost()) {
		s.schedule.killNow(Now())
	}
	if async.IsClosed(s.cfg.Lease.Stopping()) {
		s.schedule.stop(Now())
	}
	s.schedule.step(Now(), s.cfg.Lease.Deadline())
	if s.schedule.ending {
		s.result.NotStarted = true
		s.job.kill()
		return
	}
	s.job.resume()
}

// loop handles signals and changes of the lease until all processes have exited.
func (s *supervisor) loop() {
	lost := s.cfg.Lease.Lost()
	stopping := s.cfg.Lease.Stopping()
	timer := time.NewTimer(0)
	defer timer.Stop()
	for !s.exited || !s.job.isEmpty() {
		s.poll()
		s.watcher.update(!s.exited && !s.schedule.ending)
		timer.Reset(s.wait())
		select {
		case <-timer.C:
		case status := <-s.job.exited:
			s.onExited(status)
		case sig := <-s.cfg.Signals:
			s.result.noteSignal(sig)
			s.watcher.noteSignal(sig)
			s.job.interrupt()
		case <-lost:
			lost = nil
			s.schedule.killNow(Now())
		case <-stopping:
			stopping = nil
			s.stop()
		}
	}
}

// poll reads the clock, and terminates or kills the processes if that is due.
func (s *supervisor) poll() {
	if s.finished && Now() >= s.cleanUpAt {
		s.stop()
	}
	if s.schedule.step(Now(), s.cfg.Lease.Deadline()) == actTerminate {
		s.job.interrupt()
	}
	if s.schedule.killed { // A process may have been created during the previous call.
		s.job.kill()
	}
}

// wait returns the time until the next poll.
func (s *supervisor) wait() time.Duration {
	wait := s.schedule.wait(Now(), s.cfg.Lease.Deadline(), s.cfg.Tick)
	if s.exited {
		return min(wait, jobPollInterval)
	}
	return wait
}

// stop terminates the processes while the lease is healthy, unless termination has already begun.
func (s *supervisor) stop() {
	if s.schedule.stop(Now()) {
		s.job.interrupt()
	}
}

// onExited handles the exit of the command itself. Windows does not report whether a process was
// killed, so its descendants can never be assumed to be meant for the background.
func (s *supervisor) onExited(status int) {
	s.exited = true
	s.result.Status = status
	if async.IsClosed(s.cfg.Lease.Lost()) || Now() >= s.cfg.Lease.Deadline() {
		s.schedule.killNow(Now())
	}
	s.finished = !s.schedule.ending
	s.cleanUpAt = Now() + settleTime
}
