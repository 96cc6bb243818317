//go:build unix

package runner

import (
	"os"
	"slices"

	"golang.org/x/sys/unix"
)

// terminal is the controlling terminal of this process. The methods of a nil terminal do nothing.
type terminal struct {
	fd    int
	input bool // The terminal is the command's standard input.
	group int  // The process group of this process.
	lent  bool // The command gets the terminal whenever the job is in the foreground.

	signals chan os.Signal // The channel that receives SIGTTOU.
}

// controllingTerminal returns the controlling terminal, or nil if there is none. If standard input
// is not the terminal, it opens /dev/tty, as password prompts and pagers do. That descriptor stays
// open until the process exits.
func controllingTerminal(stdin *os.File, signals chan os.Signal) *terminal {
	t := &terminal{fd: int(stdin.Fd()), input: true, group: unix.Getpgrp(), signals: signals}
	if isControllingTerminal(t.fd) {
		return t
	}
	fd, err := unix.Open("/dev/tty", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil
	}
	t.fd = fd
	t.input = false
	return t
}

// hasTerminal reports whether this process has a controlling terminal that has not hung up.
func hasTerminal() bool {
	fd, err := unix.Open("/dev/tty", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return false
	}
	defer closeAll(fd)
	return isControllingTerminal(fd)
}

func isControllingTerminal(fd int) bool {
	if _, err := unix.IoctlGetInt(fd, unix.TIOCGPGRP); err != nil {
		return false
	}
	_, err := unix.IoctlGetWinsize(fd, unix.TIOCGWINSZ) // On macOS, a pipe has a process group too.
	return err == nil
}

// isOurs reports whether the group of this process is in the foreground.
func (t *terminal) isOurs() bool { return t != nil && t.isWith(t.group) }

// isWith reports whether group is in the foreground.
func (t *terminal) isWith(group int) bool {
	if t == nil {
		return false
	}
	now, err := unix.IoctlGetInt(t.fd, unix.TIOCGPGRP)
	return err == nil && now == group
}

// lend gives the terminal to group, now and after each suspension. It reports whether group has the
// terminal. A job that was started in the background does not take the terminal from the shell.
func (t *terminal) lend(group int) bool {
	if t == nil {
		return false
	}
	t.lent = true
	t.give(group)
	return t.isWith(group)
}

// give moves group to the foreground if lend was called and this process is in the foreground.
func (t *terminal) give(group int) {
	if t != nil && t.lent && t.isOurs() {
		_ = unix.IoctlSetPointerInt(t.fd, unix.TIOCSPGRP, group)
	}
}

// reclaim takes the terminal back from group and stops lending it. It reports whether group had the
// terminal.
func (t *terminal) reclaim(group int) bool {
	if !t.isWith(group) {
		return false
	}
	t.lent = false
	t.take(group)
	return true
}

// take moves this process's group back to the foreground if group is in the foreground.
func (t *terminal) take(group int) {
	if t.isWith(group) {
		t.takeFromBackground()
	}
}

// stopsJob reports whether the whole job should stop because sig has stopped the command's group.
// SIGSTOP counts only if the command has the terminal or reads from it.
func (t *terminal) stopsJob(sig unix.Signal, group int) bool {
	if t == nil {
		return false
	}
	return sig != unix.SIGSTOP || t.input || t.isWith(group)
}

// sharesJob reports whether the group of this process contains other processes than this one and
// its ancestors. For example, the pager in "dmutex lock NAME -- CMD | less" needs the terminal
// itself.
func sharesJob() bool {
	self := os.Getpid()
	group := unix.Getpgrp()
	parents := make(map[int]int)
	var job []int
	scanProcesses(func(s procStat) {
		parents[s.pid] = s.ppid
		if s.pgrp == group && s.pid != self && s.running() && !isDeadman(s.pid) {
			job = append(job, s.pid)
		}
	})
	return slices.ContainsFunc(job, func(pid int) bool { return !isDescendant(self, pid, parents) })
}

// hasJobControl reports whether a shell could continue the group of this process after a stop. That
// is the case if a process in the group has a parent in the same session but outside the group. The
// kernel applies the same test before it lets the terminal stop a group.
func hasJobControl() bool {
	self, err := readStat(os.Getpid())
	if err != nil {
		return false
	}
	processes := make(map[int]procStat)
	scanProcesses(func(s procStat) { processes[s.pid] = s })
	for _, s := range processes {
		parent, ok := processes[s.ppid]
		if s.pgrp == self.pgrp && s.running() && ok && parent.session == self.session && parent.pgrp != self.pgrp {
			return true
		}
	}
	return false
}
