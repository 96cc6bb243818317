package runner

import (
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// nesting shows a supervisor whether nested commands use its lease. Each of them holds a shared
// flock on the supervisor's directory /proc/PID/fd, which other users cannot open.
type nesting struct {
	directory *os.File // It is nil before the first call of close.
}

// close returns false if a nested command is running. Otherwise it makes all later calls of [Join]
// fail, and returns true.
func (n *nesting) close() bool {
	if n.directory == nil {
		n.directory, _ = os.Open("/proc/self/fd") // Without /proc, no command can have joined.
	}
	return !errors.Is(unix.Flock(int(n.directory.Fd()), unix.LOCK_EX|unix.LOCK_NB), unix.EWOULDBLOCK)
}

// release undoes close.
func (n *nesting) release() {
	_ = n.directory.Close()
	n.directory = nil
}

// joinNesting makes close return false in another process, until this process exits.
func joinNesting(supervisor int) error {
	fd, err := unix.Open(fmt.Sprintf("/proc/%d/fd", supervisor), unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return ErrNotNested
	}
	if err = unix.Flock(fd, unix.LOCK_SH|unix.LOCK_NB); err == nil {
		return nil
	}
	closeAll(fd)
	switch {
	case !errors.Is(err, unix.EWOULDBLOCK):
		return ErrNotNested
	case isLeftoverOf(supervisor): // It keeps the lease anyway.
		return nil
	}
	return ErrCommandExited
}

// isLeftoverOf reports whether this process is in the group of a supervisor's command. The dead man's
// switch remains in that group when the command has exited.
func isLeftoverOf(supervisor int) (found bool) {
	scanProcesses(func(s procStat) {
		if s.pgrp == unix.Getpgrp() && isDeadman(s.pid) {
			guard, _ := readStat(s.ppid) // After an error, its parent is zero.
			found = found || guard.ppid == supervisor
		}
	})
	return found
}
