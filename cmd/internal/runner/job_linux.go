package runner

import (
	"net"
	"os"
	"os/signal"
	"time"

	"golang.org/x/sys/unix"
)

// onSignal passes a signal on. Those of the terminal reach the command's group by
// themselves while it has the terminal; here are the others, and the ones sent to
// this process.
func (r *run) onSignal(sig os.Signal) {
	s, ok := sig.(unix.Signal)
	if !ok {
		return
	}
	switch s {
	case unix.SIGTTIN, unix.SIGTTOU:
		// The rest of the job, a pager say, wants the terminal that the command has.
		// One that comes after that is stale.
		if r.terminal.reclaim(r.guard.group.ID) || r.terminal.isOurs() {
			_ = unix.Kill(0, unix.SIGCONT)
			return
		}
		r.stopCommand() // with the rest of a job in the background
	case unix.SIGTSTP:
		r.stopCommand()
	case unix.SIGCONT:
		r.terminal.give(r.guard.group.ID)
		r.guard.pass(s)
	default:
		r.passed |= 1 << s
		r.guard.pass(s)
	}
}

// deathBy returns how this program is to end after sig has ended the command: by the same
// signal when that was meant for both.
func (r *run) deathBy(sig unix.Signal) Death {
	switch {
	case r.passed&(1<<sig) != 0:
		return Death{Signal: sig}
	case (sig == unix.SIGINT || sig == unix.SIGQUIT) && r.terminal.isWith(r.guard.group.ID):
		return Death{Signal: sig, Job: true}
	}
	return Death{}
}

// stopCommand stops the command. This process stops once the command has: it must
// watch one that does not.
func (r *run) stopCommand() {
	r.stopAsked = true
	r.guard.signal(unix.SIGTSTP)
}

// onStopped lends the terminal to a command that was stopped for want of it. Else it
// stops this process too when that is what a shell expects: the command was stopped at
// the terminal, or by a signal that was passed on.
func (r *run) onStopped(sig unix.Signal) {
	wanted := sig == unix.SIGTTIN || sig == unix.SIGTTOU
	switch {
	case wanted && r.terminal.lend(r.guard.group.ID):
		const settle = time.Second
		r.lentUntil = Now() + settle
		r.guard.signal(unix.SIGCONT)
	case wanted && r.terminal != nil && !shellWatches():
		r.hangUp()
	case r.terminal.stopsJob(sig, r.guard.group.ID):
		r.suspend(0, sig) // all of this process's group
	case r.stopAsked:
		r.suspend(os.Getpid(), sig)
	}
	r.stopAsked = false
}

// nudge continues what has stopped although the command has the terminal by now. Who
// asks for a password (ssh, sudo) catches the signal that says that it has no terminal,
// tidies up and only then stops, itself alone: that may be after the group was continued.
func (r *run) nudge() {
	if Now() >= r.lentUntil || !r.terminal.isWith(r.guard.group.ID) {
		return
	}
	if s, err := readStat(r.guard.group.ID); err != nil || s.state == 'T' {
		return // the guard reports its stop
	}
	for _, s := range descendants(r.guard.group.ID, r.guard.group.Guard) {
		if s.pgrp == r.guard.group.ID && s.state == 'T' {
			_ = unix.Kill(s.pid, unix.SIGCONT)
		}
	}
}

// hangUp ends a command that wants a terminal which it can never have: nobody could
// bring its job to the foreground. The kernel does the same to a job that loses its shell.
func (r *run) hangUp() {
	if r.hungUp {
		r.guard.signal(unix.SIGKILL) // it did not take the hint, and would ask for ever
		return
	}
	r.hungUp = true
	r.guard.pass(unix.SIGHUP)
}

// suspend stops target, this process or (0) its group, so that the shell sees
// the job stopped, and puts the stopped command on again when somebody continues
// it. While the command is stopped there is time to hear whether the lease was
// renewed meanwhile; the clock decides before it may go on.
func (r *run) suspend(target int, sig unix.Signal) {
	r.lentUntil = 0
	r.terminal.take(r.guard.group.ID)
	if shellWatches() {
		continued := make(chan os.Signal, 1)
		signal.Notify(continued, unix.SIGCONT)
		defer signal.Stop(continued)
		if sig == unix.SIGTTIN || sig == unix.SIGTTOU {
			defer setDefault(sig)() // a dmutex lock above this one must see that the terminal is wanted
		} else {
			sig = unix.SIGSTOP
		}
		for r.sleep(target, sig, continued) {
			target = os.Getpid() // the rest of the job was not woken
		}
	}
	if isClosed(r.lost) {
		r.watch.over(Now())
	}
	if r.look() || r.watch.ending {
		return
	}
	r.tellDeadline()
	r.terminal.give(r.guard.group.ID)
	r.guard.say(sayResumed, 0)
}

// sleep stops target until it is continued. It reports whether the connection has ended: then the guard
// has probably woken it, and the command stays suspended.
func (r *run) sleep(target int, sig unix.Signal, continued <-chan os.Signal) bool {
	const stopTime = 250 * time.Millisecond // this process has stopped by then
	conn, ok := r.awaitAgent(continued)
	if !ok {
		return false
	}
	if conn != nil {
		defer conn.Close()
	}
	connection := duplicate(conn)
	r.guard.suspended(connection)
	_ = unix.Kill(target, sig)
	select {
	case <-continued:
	case <-time.After(stopTime):
		select { // the timer ran on during the stop, and may be ahead of the signal
		case <-continued:
		case <-time.After(stopTime):
		}
	}
	ended := hasEnded(connection) && !r.terminal.isOurs() // fg hands the terminal over
	closeAll(connection...)
	r.hearNews()
	return ended
}

// awaitAgent returns a descriptor of a live connection: a process that stopped without one could
// not claim its hold. It gives up when the command is continued, or has to end.
func (r *run) awaitAgent(continued <-chan os.Signal) (conn net.Conn, ok bool) {
	const pause = 20 * time.Millisecond
	if r.cfg.Monitor == nil {
		return nil, true
	}
	for len(continued) == 0 && !isClosed(r.cfg.Lease.Lost()) && Now() < r.watch.due(r.cfg.Lease.Deadline()) {
		r.tellDeadline()
		if conn, err := r.cfg.Monitor(); err == nil {
			return conn, true
		}
		time.Sleep(pause)
	}
	return nil, false
}

// hearNews gives what came while this process was stopped time to be read. The command
// stands still meanwhile.
func (r *run) hearNews() {
	const (
		readLoss = 100 * time.Millisecond
		catchUp  = time.Second // on a machine that is busy
	)
	loss, late := time.After(readLoss), time.After(catchUp)
	for {
		select {
		case <-r.lost:
			r.lost = nil
			r.watch.over(Now())
			return
		case <-r.cfg.Lease.Renewed():
		case <-loss:
			loss = nil
		case <-late:
			return
		}
		if loss == nil && Now() < r.cfg.Lease.Deadline()-2*r.cfg.Grace {
			return
		}
	}
}
