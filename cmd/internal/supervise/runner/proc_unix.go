//go:build unix

package runner

import (
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"

	"github.com/treequorum/dmutex/dmutex/x/api/wire"
)

// Processes reports on the processes of this machine. The zero value is ready to use.
type Processes struct{}

// procStat describes a process. The state is a letter as in the output of ps.
type procStat struct {
	pid, ppid, pgrp, session int
	state                    byte
	start                    uint64
}

// StartTime returns the start time of a process in the unit of the kernel, or 0 if the process is
// not visible.
func (Processes) StartTime(pid int) uint64 {
	s, err := readStat(pid)
	if err != nil {
		return 0
	}
	return s.start
}

// parentOf returns the parent of a process, or 0 if the process is not visible.
func parentOf(pid int) int {
	s, _ := readStat(pid)
	return s.ppid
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

// GroupMember reports whether any process in the group is running, and returns one of them. Zombies
// are not running. leaderStart is the start time of the group's leader. The process ID is
// [wire.UnknownPID] if the group may have a member that this process cannot see.
func (Processes) GroupMember(group int, leaderStart uint64) (pid int, running bool) {
	if errors.Is(unix.Kill(-group, 0), unix.ESRCH) {
		return 0, false
	}
	if s, err := readStat(group); err == nil {
		if s.start != leaderStart {
			// The ID has been reused, which the kernel does not allow while the group exists.
			return 0, false
		}
		if s.pgrp == group && s.running() {
			return group, true
		}
	}
	seen := false
	pid, running = findRunning(func(s procStat) bool {
		seen = seen || s.pgrp == group
		return s.pgrp == group
	})
	// If the scan saw no member although the kernel still knows the group, the members are hidden
	// from this user.
	if !seen && !errors.Is(unix.Kill(-group, 0), unix.ESRCH) {
		return wire.UnknownPID, true
	}
	return pid, running
}

// Child reports whether any child of a process is running, and returns one of them. Zombies are not
// running. It returns [wire.UnknownPID] and true if this process lacks the resources to find out.
func (Processes) Child(parent int) (pid int, running bool) {
	return findRunning(func(s procStat) bool { return s.ppid == parent })
}

// findRunning returns a running process that matches. It returns [wire.UnknownPID] and true if it
// may have missed one.
func findRunning(matches func(procStat) bool) (pid int, found bool) {
	complete := scanProcesses(func(s procStat) {
		if matches(s) && s.running() {
			pid = s.pid
		}
	})
	if pid == 0 && !complete {
		pid = wire.UnknownPID
	}
	return pid, pid != 0
}

// readProc returns a file about a process in /proc, or an empty string after an error.
func readProc(pid int, name string) string {
	text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/%s", pid, name))
	return string(text)
}
