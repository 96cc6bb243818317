//go:build unix

package runner

import (
	"fmt"
	"net"
	"os"
	"os/signal"
	"time"

	"golang.org/x/sys/unix"

	"github.com/treequorum/dmutex/cmd/internal/supervise/runner/machine"
	"github.com/treequorum/dmutex/dmutex/x/leaseclock"
	"github.com/treequorum/dmutex/transport/x/async"
)

// jobControl is the state with which the supervisor makes the command behave like a shell's job.
type jobControl struct {
	terminal      *terminal
	forwarded     uint64 // One bit for each signal that was forwarded to the command.
	stopForwarded bool   // A stop signal was forwarded to the command.
	hungUp        bool   // The command was sent SIGHUP because it cannot have the terminal.
	// Until this time, processes of the command may still stop for the terminal although they have
	// just received it.
	lentUntil time.Duration
}

// onSignal handles a signal that this process has received. While the command has the terminal,
// keyboard signals go to the command directly.
func (s *supervisor) onSignal(received os.Signal) {
	sig, ok := received.(unix.Signal)
	if !ok {
		return
	}
	switch sig {
	case unix.SIGTTIN, unix.SIGTTOU:
		// Another process in the job, such as a pager, needs the terminal. If the job already has
		// the terminal back, the signal is stale.
		if s.jobControl.terminal.reclaim(s.guard.group.ID) || s.jobControl.terminal.isOurs() {
			_ = unix.Kill(0, unix.SIGCONT)
			return
		}
		s.stopCommand() // The job is in the background, so it stops as a whole.
	case unix.SIGTSTP:
		s.stopCommand()
	case unix.SIGCONT:
		s.jobControl.terminal.give(s.guard.group.ID)
		s.common.postSignal(machine.Signal, sig)
	default:
		s.jobControl.forwarded |= 1 << sig
		kind := machine.Signal
		if sig == unix.SIGHUP && s.jobControl.terminal != nil && !isControllingTerminal(s.jobControl.terminal.fd) {
			kind = machine.Hangup
		}
		s.common.postSignal(kind, sig)
	}
}

// deathBy returns how this process should exit after sig has killed the command. This process kills
// itself with the same signal if it had forwarded the signal, or if the signal came from the
// keyboard. A signal to all processes can kill the command before this process forwards it.
func (s *supervisor) deathBy(sig unix.Signal) Death {
	keyboardSignal := sig == unix.SIGINT || sig == unix.SIGQUIT
	switch {
	case sig == s.common.cfg.StopSignal && s.jobControl.forwarded&(1<<unix.SIGTERM) != 0:
		return Death{Signal: unix.SIGTERM}
	case s.jobControl.forwarded&(1<<sig) != 0, s.common.result.Interrupt == sig:
		return Death{Signal: sig}
	case keyboardSignal && s.jobControl.terminal.isWith(s.guard.group.ID):
		return Death{Signal: sig, Job: true}
	}
	return Death{}
}

// stopCommand asks the command to suspend itself, as Ctrl-Z does. This process is suspended only
// after the command is, because it must keep enforcing the lease on a command that ignores the
// request.
func (s *supervisor) stopCommand() {
	if s.common.machine.Status().Ending != machine.NotEnded { // Nothing would report the stop of its descendants.
		return
	}
	s.jobControl.stopForwarded = true
	s.guard.signal(unix.SIGTSTP)
}

// onStopped is called when a signal has suspended the command. If the command needs the terminal,
// it is moved to the foreground. If the signal came from the keyboard or was forwarded, this
// process suspends itself too, as a shell expects. The exceptions are Config.NeverSuspend, and a
// command that is using its stop timeout, because its lease must be renewed meanwhile.
func (s *supervisor) onStopped(sig unix.Signal) {
	wanted := sig == unix.SIGTTIN || sig == unix.SIGTTOU
	switch {
	case wanted && s.jobControl.terminal.lend(s.guard.group.ID):
		const lateStops = time.Second
		s.jobControl.lentUntil = leaseclock.Now() + lateStops
		s.guard.signal(unix.SIGCONT)
	case wanted && s.jobControl.terminal != nil && !hasJobControl():
		s.hangUp()
	case s.common.state() >= machine.Exited:
		if !wanted { // A command that needs the terminal would only stop again.
			s.guard.signal(unix.SIGCONT)
		}
	case s.common.cfg.NeverSuspend:
		s.jobControl.lentUntil = 0
		s.jobControl.terminal.take(s.guard.group.ID) // Ctrl-C then reaches this process, which continues the command.
		go s.common.cfg.Warn(fmt.Errorf("the command is suspended, but its health checks continue: "+
			`to resume it, run "kill -CONT -%d"`, s.guard.group.ID))
	case s.jobControl.terminal.stopsJob(sig, s.guard.group.ID):
		s.suspend(0, sig) // Stop the whole process group of this process.
	case s.jobControl.stopForwarded:
		s.suspend(os.Getpid(), sig)
	}
	s.jobControl.stopForwarded = false
}

// continueStragglers continues processes that have stopped although their group now has the
// terminal. Password prompts such as those of ssh and sudo catch SIGTTIN or SIGTTOU, clean up, and
// then stop themselves. That can happen after the group was continued. continueStragglers returns
// the time until it must be called again, because nothing announces such a stop.
func (s *supervisor) continueStragglers() time.Duration {
	const interval = 50 * time.Millisecond
	if leaseclock.Now() >= s.jobControl.lentUntil || !s.jobControl.terminal.isWith(s.guard.group.ID) {
		return machine.Never
	}
	// The command's state is read last, because Ctrl-Z can stop the whole group during the scan.
	processes, _ := descendants(s.guard.group.ID, s.guard.group.Guard)
	if stat, err := readStat(s.guard.group.ID); err != nil || stat.state == 'T' {
		return interval // If the command itself has stopped, its parent reports that and onStopped handles it.
	}
	for _, stat := range processes {
		if stat.pgrp == s.guard.group.ID && stat.state == 'T' {
			_ = unix.Kill(stat.pid, unix.SIGCONT)
		}
	}
	return interval
}

// hangUp terminates a command that needs the terminal although no shell can bring its job to the
// foreground. The kernel does the same to a job whose shell has exited.
func (s *supervisor) hangUp() {
	if s.jobControl.hungUp {
		s.guard.signal(unix.SIGKILL) // The command ignored SIGHUP, and would stop again forever.
		return
	}
	s.jobControl.hungUp = true
	s.common.post(machine.Event{Kind: machine.Hangup, Signal: unix.SIGHUP})
}

// suspend stops target, so that the shell sees a stopped job. The target is the ID of this process,
// or 0 for its group. After this process is continued, the next step checks the lease, and only
// then continues the command.
func (s *supervisor) suspend(target int, sig unix.Signal) {
	s.jobControl.lentUntil = 0
	s.jobControl.terminal.take(s.guard.group.ID)
	if hasJobControl() {
		s.staySuspended(target, sig)
	}
	s.jobControl.terminal.give(s.guard.group.ID)
	s.common.post(machine.Event{Kind: machine.Resume})
}

// staySuspended stops target, and returns when the user continues the job or the command must be
// terminated. When the agent closes a connection, the guard process continues this process alone.
// This process then connects to the agent's successor and stops again.
func (s *supervisor) staySuspended(target int, sig unix.Signal) {
	continued := make(chan os.Signal, 1)
	signal.Notify(continued, unix.SIGCONT)
	defer signal.Stop(continued)
	sig, restore := stopSignal(sig)
	defer restore()
	signaled := func() bool { return len(continued) > 0 }
	// After the guard's wake-up, a shell may consider the job to be running. The shell's fg command
	// then passes the terminal to the job, but sends no SIGCONT.
	resumed := func() bool { return signaled() || s.jobControl.terminal.isOurs() }
	conns, ok := s.awaitAgent(signaled)
	for ok && s.sleep(target, sig, conns, continued) {
		target = os.Getpid() // The rest of the job is still stopped.
		conns, ok = s.awaitAgent(resumed)
	}
}

// sleep stops target until this process is continued, and then closes conns. It returns true if the
// agent has closed a connection. In that case the guard process, not the user, has probably sent
// SIGCONT.
func (s *supervisor) sleep(target int, sig unix.Signal, conns []net.Conn, continued <-chan os.Signal) bool {
	const stopTime = 250 * time.Millisecond // The stop signal has taken effect by then.
	for _, conn := range conns {
		defer func() { _ = conn.Close() }()
		s.guard.connections = append(s.guard.connections, duplicate(conn)...)
	}
	defer func() {
		closeAll(s.guard.connections...)
		s.guard.connections = nil
	}()
	s.common.post(machine.Event{Kind: machine.Suspend})
	s.step()
	if s.common.state() >= machine.Exited {
		return false
	}
	_ = unix.Kill(target, sig)
	select {
	case <-continued:
	case <-time.After(stopTime):
		select { // The timer ran during the stop, so it may fire before SIGCONT is delivered.
		case <-continued:
		case <-time.After(stopTime):
		}
	}
	closed := peerClosed(s.guard.connections)
	s.awaitRenewal()
	return closed
}

// awaitAgent returns connections to the agent, which it opens with Config.Monitor. Without them,
// the suspended job would not notice a forced unlock. awaitAgent gives up if resumed returns true
// or the command must be terminated.
func (s *supervisor) awaitAgent(resumed func() bool) (conns []net.Conn, ok bool) {
	const pause = 20 * time.Millisecond
	if s.common.cfg.Monitor == nil {
		return nil, true
	}
	for !resumed() && !s.mustEnd() {
		s.step() // The guard needs the renewals.
		if conns, err := s.common.cfg.Monitor(); err == nil {
			return conns, true
		}
		time.Sleep(pause)
	}
	return nil, false
}

// mustEnd reports whether the state of the lease requires the termination of the command.
func (s *supervisor) mustEnd() bool {
	lease := s.common.cfg.Lease
	return async.IsClosed(lease.Lost()) || async.IsClosed(lease.Stopping()) || s.nearsDeadline()
}

func (s *supervisor) nearsDeadline() bool {
	terms := s.common.cfg.terms()
	return leaseclock.Now() >= terms.TerminationTime()
}

// awaitRenewal gives the agent's client in this process time to learn what happened to the lease
// during the suspension. The command remains stopped meanwhile.
func (s *supervisor) awaitRenewal() {
	const (
		readLoss = 100 * time.Millisecond
		catchUp  = time.Second // A renewal can take this long on a busy machine.
	)
	loss := time.After(readLoss)
	late := time.After(catchUp)
	for {
		select {
		case <-s.common.cfg.Lease.Lost():
			return
		case <-s.common.cfg.Lease.Renewed():
		case <-loss:
			loss = nil
		case <-late:
			return
		}
		if loss == nil && !s.nearsDeadline() {
			return
		}
	}
}
