package runner

import (
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// nesting shows a supervisor whether nested commands use its lease. Each of them holds a shared flock
// on a directory of the supervisor in /proc that other users cannot open. Daemons have one of their
// own, because they are refused as soon as the command has exited.
type nesting struct {
	directories [2]*os.File // The index is a nestedKind. Each is nil before its first call of close.
}

// directoryOf returns the directory that the nested commands of one kind lock.
func directoryOf(supervisor int, kind nestedKind) string {
	if kind == nestedDaemon {
		return fmt.Sprintf("/proc/%d/fd", supervisor)
	}
	return fmt.Sprintf("/proc/%d/task/%[1]d/fd", supervisor)
}

// close returns false if a nested command of one kind is running. Otherwise it makes all their later calls
// of [Join] fail, and returns true.
func (n *nesting) close(kind nestedKind) bool {
	if n.directories[kind] == nil {
		n.directories[kind], _ = os.Open(directoryOf(os.Getpid(), kind)) // Without /proc, no command can have joined.
	}
	return !errors.Is(unix.Flock(int(n.directories[kind].Fd()), unix.LOCK_EX|unix.LOCK_NB), unix.EWOULDBLOCK)
}

// release undoes close.
func (n *nesting) release() {
	for _, directory := range n.directories {
		_ = directory.Close()
	}
	*n = nesting{}
}

// joinNesting makes close return false in another process, until this process exits.
func joinNesting(supervisor int) error {
	kind := nestedWork
	if self, _ := readStat(os.Getpid()); outsideSessionOf(supervisor)(self) {
		kind = nestedDaemon
	}
	fd, err := unix.Open(directoryOf(supervisor, kind), unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return ErrNotNested
	}
	if err = unix.Flock(fd, unix.LOCK_SH|unix.LOCK_NB); err == nil {
		return nil
	}
	closeAll(fd)
	if errors.Is(err, unix.EWOULDBLOCK) {
		return ErrCommandExited
	}
	return ErrNotNested
}
