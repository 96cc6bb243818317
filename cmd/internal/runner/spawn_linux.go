package runner

import (
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// selfPath refers to the running program even if its file has been replaced or removed.
const selfPath = "/proc/self/exe"

// spawn starts this program again in a new process group. The child inherits fds under their
// current numbers, because fixed numbers could collide with descriptors that the command inherits
// from our caller. The descriptors are close-on-exec again when spawn returns.
func spawn(args, env []string, streams [3]uintptr, fds []int) (int, error) {
	for _, fd := range fds {
		if _, err := unix.FcntlInt(uintptr(fd), unix.F_SETFD, 0); err != nil {
			return 0, err
		}
		defer unix.CloseOnExec(fd)
	}
	return syscall.ForkExec(selfPath, append([]string{os.Args[0]}, args...), &syscall.ProcAttr{
		Env: env, Files: streams[:], Sys: &syscall.SysProcAttr{Setpgid: true},
	})
}

// pipes creates two close-on-exec channels for talking to a child process, and returns their ends.
// The first is a socket pair, so that it can carry descriptors. The second is a pipe.
func pipes() (first, second [2]int, err error) {
	if first, err = unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC, 0); err != nil {
		return first, second, err
	}
	if err = unix.Pipe2(second[:], unix.O_CLOEXEC); err != nil {
		closeAll(first[:]...)
	}
	return first, second, err
}

func closeAll(fds ...int) {
	for _, fd := range fds {
		_ = unix.Close(fd)
	}
}
