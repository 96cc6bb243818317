package runner

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"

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

// Namespace identifies the PID namespace of this process. It returns 0 if that is unknown.
func (Processes) Namespace() uint64 {
	var info unix.Stat_t
	if unix.Stat("/proc/self/ns/pid", &info) != nil {
		return 0
	}
	return info.Ino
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
// [UnknownPID] if the group may have a member that this process cannot see.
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
		return UnknownPID, true
	}
	return pid, running
}

// Child reports whether any child of a process is running, and returns one of them. Zombies are not
// running. It returns [UnknownPID] and true if this process lacks the resources to find out.
func (Processes) Child(parent int) (pid int, running bool) {
	return findRunning(func(s procStat) bool { return s.ppid == parent })
}

// IsDescendant reports whether a process is a descendant of this process.
func (Processes) IsDescendant(pid int) bool {
	const maxDepth = 64
	for range maxDepth {
		s, err := readStat(pid)
		if err != nil || s.ppid == os.Getpid() {
			return err == nil
		}
		pid = s.ppid
	}
	return false
}

// findRunning returns a running process that matches. It returns [UnknownPID] and true if it may
// have missed one.
func findRunning(matches func(procStat) bool) (pid int, found bool) {
	complete := scanProcesses(func(s procStat) {
		if matches(s) && s.running() {
			pid = s.pid
		}
	})
	if pid == 0 && !complete {
		pid = UnknownPID
	}
	return pid, pid != 0
}

// AwaitExit blocks until a process has exited or ctx is done. It returns nil only if the process
// has exited. It uses one file descriptor. It fails at once before Linux 5.3, and in a sandbox that
// forbids pidfd_open.
func (Processes) AwaitExit(ctx context.Context, pid int) error {
	fd, err := unix.PidfdOpen(pid, 0)
	if errors.Is(err, unix.ESRCH) {
		return nil
	} else if err != nil {
		return err
	}
	err = unix.SetNonblock(fd, true) // Package os then waits for the descriptor without a thread.
	file := os.NewFile(uintptr(fd), "pidfd")
	defer func() { _ = file.Close() }()
	conn, connErr := file.SyscallConn()
	if err := cmp.Or(err, connErr); err != nil {
		return err
	}
	defer context.AfterFunc(ctx, func() { _ = file.Close() })()
	return conn.Read(func(fd uintptr) bool { return hasEvent(int(fd), unix.POLLIN) })
}

// hasEvent reports whether poll reports the event for a descriptor now.
func hasEvent(fd int, event int16) bool {
	for {
		n, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: event}}, 0)
		if !errors.Is(err, unix.EINTR) {
			return err == nil && n > 0
		}
	}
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
	tasks, err := os.ReadDir(fmt.Sprintf("/proc/%d/task", pid))
	if err != nil {
		return outOfResources(err)
	}
	for _, task := range tasks {
		text, err := os.ReadFile(fmt.Sprintf("/proc/%d/task/%s/stat", pid, task.Name()))
		if outOfResources(err) {
			return true
		}
		if s, err := parseStat(text); err == nil && s.state != 'Z' && s.state != 'X' && s.state != 'x' {
			return true
		}
	}
	return false
}

func readStat(pid int) (procStat, error) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return procStat{}, err
	}
	return parseStat(text)
}

// parseStat parses a line of the form "pid (comm) state ppid pgrp ...". comm can contain any
// character, so the fields are counted from the last closing parenthesis.
//
// It parses only the fields that it needs. Package procfs parses all of them, and fails in a 32-bit
// program if a process has 4 GiB of virtual memory. That process would then count as dead.
func parseStat(text []byte) (procStat, error) {
	const startField = 22 - 3 // Fields are numbered from 1, and the state is field 3.
	open := bytes.IndexByte(text, '(')
	end := bytes.LastIndexByte(text, ')')
	if open < 1 || end < open {
		return procStat{}, fmt.Errorf("process status %q has no name in parentheses", text)
	}
	fields := bytes.Fields(text[end+1:])
	if len(fields) <= startField || len(fields[0]) != 1 {
		return procStat{}, fmt.Errorf("process status %q has too few fields", text)
	}
	s := procStat{state: fields[0][0]}
	var errs [5]error
	s.pid, errs[0] = strconv.Atoi(string(bytes.TrimSpace(text[:open])))
	s.ppid, errs[1] = strconv.Atoi(string(fields[1]))
	s.pgrp, errs[2] = strconv.Atoi(string(fields[2]))
	s.session, errs[3] = strconv.Atoi(string(fields[3]))
	s.start, errs[4] = strconv.ParseUint(string(fields[startField]), 10, 64)
	return s, errors.Join(errs[:]...)
}

// scanProcesses calls f for each visible process, and skips those that exit during the scan. It
// returns false if it may have missed a process, for lack of resources or because /proc is gone.
func scanProcesses(f func(procStat)) (complete bool) {
	dir, err := os.Open("/proc")
	if err != nil {
		return false
	}
	defer func() { _ = dir.Close() }()
	names, err := dir.Readdirnames(-1)
	complete = err == nil && slices.Contains(names, strconv.Itoa(os.Getpid()))
	for _, name := range names {
		pid, err := strconv.Atoi(name)
		if err != nil {
			continue
		}
		s, err := readStat(pid)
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
