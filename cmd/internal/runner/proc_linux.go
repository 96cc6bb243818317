package runner

import (
	"errors"
	"slices"
	"strings"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"
)

// Processes reports on the processes of this machine. The zero value is ready to use.
type Processes struct{}

// StartTime returns the start time of a process in clock ticks since boot, or 0 if the process is
// not visible.
func (Processes) StartTime(pid int) uint64 {
	s, err := readStat(pid)
	if err != nil {
		return 0
	}
	return s.start
}

// Alive reports whether the process with this ID and start time is running. A zombie is not.
func (Processes) Alive(pid int, start uint64) bool {
	s, err := readStat(pid)
	if err != nil {
		// /proc may hide the processes of other users, so only ESRCH proves that the process is
		// gone.
		return !errors.Is(unix.Kill(pid, 0), unix.ESRCH)
	}
	return s.start == start && s.running()
}

// GroupAlive reports whether any process in the group is running. Zombies are not. leaderStart is
// the start time of the group's leader.
func (Processes) GroupAlive(group int, leaderStart uint64) bool {
	if errors.Is(unix.Kill(-group, 0), unix.ESRCH) {
		return false
	}
	if s, err := readStat(group); err == nil {
		if s.start != leaderStart {
			// The ID has been reused, which the kernel does not allow while the group exists.
			return false
		}
		if s.pgrp == group && s.running() {
			return true
		}
	}
	seen, alive := false, false
	complete := scanProcesses(func(s procStat) {
		if s.pgrp == group {
			seen = true
			alive = alive || s.running()
		}
	})
	// If the scan saw no member although the kernel knows the group, the members are hidden from
	// this user.
	return alive || !complete || !seen
}

// HasChild reports whether any child of process pid still runs. Zombies do not. It also returns
// true if this process lacks the resources to find out.
func (Processes) HasChild(pid int) bool {
	found := false
	complete := scanProcesses(func(s procStat) { found = found || s.ppid == pid && s.running() })
	return found || !complete
}

// procStat is the part of /proc/PID/stat that is used here.
type procStat struct {
	pid, ppid, pgrp, session int
	state                    byte
	start                    uint64
}

// running reports whether the process can still do anything.
func (s procStat) running() bool {
	switch s.state {
	case 'X', 'x':
		return false
	case 'Z':
		return otherThreads(s.pid)
	}
	return true
}

// otherThreads reports whether a process has running threads although its main thread has exited.
// Such a process looks like a zombie.
func otherThreads(pid int) bool {
	threads, err := procfs.AllThreads(pid)
	if err != nil {
		return outOfResources(err)
	}
	return slices.ContainsFunc(threads, func(thread procfs.Proc) bool {
		s, err := thread.Stat()
		return outOfResources(err) || err == nil && !strings.Contains("ZXx", s.State)
	})
}

func readStat(pid int) (procStat, error) {
	p, err := procfs.NewProc(pid)
	if err != nil {
		return procStat{}, err
	}
	return statOf(p)
}

func statOf(p procfs.Proc) (procStat, error) {
	s, err := p.Stat()
	if err != nil {
		return procStat{}, err
	}
	return procStat{pid: s.PID, ppid: s.PPID, pgrp: s.PGRP, session: s.Session, state: s.State[0], start: s.Starttime}, nil
}

// scanProcesses calls f for each visible process, and skips those that exit during the scan. It
// returns false if it may have missed a process for lack of resources.
func scanProcesses(f func(procStat)) (complete bool) {
	all, err := procfs.AllProcs()
	complete = !outOfResources(err)
	for _, p := range all {
		s, err := statOf(p)
		if err == nil {
			f(s)
		}
		complete = complete && !outOfResources(err)
	}
	return complete
}

// outOfResources reports whether a read of /proc failed for lack of file descriptors or memory.
// Such an error says nothing about the process that was read.
func outOfResources(err error) bool {
	return errors.Is(err, unix.EMFILE) || errors.Is(err, unix.ENFILE) || errors.Is(err, unix.ENOMEM)
}
