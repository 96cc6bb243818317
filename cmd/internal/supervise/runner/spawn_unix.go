//go:build unix

package runner

import (
	"cmp"
	"syscall"

	"golang.org/x/sys/unix"
)

// spawn starts this program again in a new process group. The child inherits fds under their
// current numbers, because fixed numbers could collide with descriptors that the command inherits
// from our caller. The descriptors are close-on-exec again when spawn returns.
func spawn(args, env []string, streams [3]uintptr, fds []int) (int, error) {
	path, name, err := helperProgram()
	if err != nil {
		return 0, err
	}
	for _, fd := range fds {
		if _, err := unix.FcntlInt(uintptr(fd), unix.F_SETFD, 0); err != nil {
			return 0, err
		}
		defer unix.CloseOnExec(fd)
	}
	return syscall.ForkExec(path, append([]string{name}, args...), &syscall.ProcAttr{
		Env:   env,
		Files: streams[:],
		Sys:   &syscall.SysProcAttr{Setpgid: true},
	})
}

// channels creates the close-on-exec channels between this process and the guard, and returns the
// ends of each side. Control is a socket pair, so that it can carry descriptors.
func channels() (ours, theirs guardFiles, err error) {
	control, err := newSocketPair(controlSocket)
	if err != nil {
		return ours, theirs, err
	}
	terms := [2]int{-1, -1}
	events := [2]int{-1, -1}
	err = cmp.Or(openPipe(&terms), openPipe(&events))
	ours = guardFiles{terms[1], control[1], events[0]}
	theirs = guardFiles{terms[0], control[0], events[1]}
	// The guard process may be stopped, and must not block this process then.
	if err = cmp.Or(err, unix.SetNonblock(ours.Control, true), unix.SetNonblock(ours.Events, true)); err != nil {
		closeAll(append(ours.all(), theirs.all()...)...)
	}
	return ours, theirs, err
}

func (f guardFiles) all() []int { return []int{f.Terms, f.Control, f.Events} }

func closeAll(fds ...int) {
	for _, fd := range fds {
		_ = unix.Close(fd)
	}
}
