package runner

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"

	"golang.org/x/sys/unix"
)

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

// statusFile reads the status of a process without allocating. The guard does that in each step,
// and its garbage would take locked memory from the command.
type statusFile struct {
	file   *os.File
	buffer [16 << 10]byte // The list of groups can be long.
}

func (s *statusFile) open(pid int) { s.file, _ = os.Open(fmt.Sprintf("/proc/%d/status", pid)) }

// field returns the hexadecimal number that follows a label, or 0 after an error.
func (s *statusFile) field(label string) uint64 {
	n, _ := s.file.ReadAt(s.buffer[:], 0)
	_, rest, _ := bytes.Cut(s.buffer[:n], []byte(label))
	digits, _, _ := bytes.Cut(rest, []byte("\n"))
	value, _ := strconv.ParseUint(string(digits), 16, 64)
	return value
}
