package runner

import (
	"errors"
	"io/fs"
	"os"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// invalid is an argument that makes each of the probed system calls fail without any effect.
const invalid = ^uintptr(0)

// call is the number of a system call.
type call uintptr

func callNamed(name string) call {
	return map[string]call{
		"dup3":              unix.SYS_DUP3,
		"faccessat":         unix.SYS_FACCESSAT,
		"flock":             unix.SYS_FLOCK,
		"fstatfs":           unix.SYS_FSTATFS,
		"getpgid":           unix.SYS_GETPGID,
		"ioctl":             unix.SYS_IOCTL,
		"kill":              unix.SYS_KILL,
		"mlock":             unix.SYS_MLOCK,
		"mlock2":            unix.SYS_MLOCK2,
		"munlockall":        unix.SYS_MUNLOCKALL,
		"pidfd_open":        unix.SYS_PIDFD_OPEN,
		"pidfd_send_signal": unix.SYS_PIDFD_SEND_SIGNAL,
		"pipe2":             unix.SYS_PIPE2,
		"ppoll":             unix.SYS_PPOLL,
		"prctl":             unix.SYS_PRCTL,
		"recvmsg":           unix.SYS_RECVMSG,
		"rt_sigtimedwait":   unix.SYS_RT_SIGTIMEDWAIT,
		"sendmsg":           unix.SYS_SENDMSG,
		"setpgid":           unix.SYS_SETPGID,
		"socketpair":        unix.SYS_SOCKETPAIR,
		"statfs":            unix.SYS_STATFS,
		"statx":             unix.SYS_STATX,
		"timer_create":      unix.SYS_TIMER_CREATE,
		"timer_settime":     unix.SYS_TIMER_SETTIME,
		"signalfd4":         unix.SYS_SIGNALFD4,
		"timerfd_create":    unix.SYS_TIMERFD_CREATE,
		"timerfd_settime":   unix.SYS_TIMERFD_SETTIME,
		"wait4":             unix.SYS_WAIT4,
		"waitid":            unix.SYS_WAITID,
	}[name]
}

// checkCalls returns an error if a sandbox denies a system call that supervises a command.
func checkCalls() error {
	const names = "prctl pipe2 ppoll recvmsg sendmsg setpgid socketpair rt_sigtimedwait wait4"
	if err := CheckFilter(names + " getpgid ioctl"); err != nil {
		return err
	}
	for name := range strings.FieldsSeq(names) {
		if errno := callNamed(name).try(); errno != unix.EINVAL && errno != unix.EBADF && errno != unix.EFAULT {
			return os.NewSyscallError(name, errno)
		}
	}
	return nil
}

// CheckFilter returns an error if a seccomp filter would kill this process for a system call, as
// SystemCallFilter= of systemd does. The names are separated by spaces, and callNamed must know
// them. A process cannot read its filter, so a child tries each call.
func CheckFilter(names string) error {
	if !strings.Contains(readProc(os.Getpid(), "status"), "\nSeccomp:\t2") {
		return nil
	}
	for name := range strings.FieldsSeq(names) {
		var status unix.WaitStatus
		pid, err := forkBlocked(callNamed(name).fork)
		if err == nil {
			_, err = unix.Wait4(pid, &status, unix.WALL, nil)
		}
		if status.Signal() == unix.SIGSYS {
			err = os.NewSyscallError(name, unix.EPERM)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

//go:nosplit
//go:norace
func (c call) try() syscall.Errno {
	_, _, errno := syscall.RawSyscall6(uintptr(c), invalid, invalid, invalid, invalid, invalid, invalid)
	return errno
}

// fork makes the call in a child process, which only a wait with WALL reaps.
//
//go:nosplit
//go:norace
func (c call) fork() (pid uintptr, errno syscall.Errno) {
	pid, _, errno = syscall.RawSyscall6(unix.SYS_CLONE, 0, 0, 0, 0, 0, 0)
	if pid == 0 {
		_, _, _ = syscall.RawSyscall6(unix.SYS_PRCTL, unix.PR_SET_DUMPABLE, 0, 0, 0, 0, 0) // A core dump has secrets.
		_ = c.try()
		_ = call(unix.SYS_EXIT_GROUP).try()
	}
	return pid, errno
}

func errorOf[T any](_ T, err error) error { return err }

// checkProc returns an error unless /proc lists the processes of this PID namespace.
func checkProc() error {
	self, err := os.Readlink("/proc/self")
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return errors.New("/proc is not mounted: mount it")
	case err != nil:
		return err
	case self != strconv.Itoa(os.Getpid()):
		return errors.New("/proc belongs to another PID namespace: mount it again in this namespace")
	}
	dir, err := os.Open("/proc")
	if err != nil {
		return err
	}
	defer func() { _ = dir.Close() }()
	return errorOf(dir.Readdirnames(1))
}

// Check returns an error if this process cannot observe all processes of its PID namespace, or
// cannot tell that they run on this machine.
func (p Processes) Check() error {
	switch err := checkProc(); {
	case err != nil:
		return err
	case p.StartTime(1) == 0:
		return errors.New("/proc hides the processes of other users: " +
			"mount it without hidepid (ProtectProc for systemd), or add this user to its group")
	case BootID() == "":
		return errors.New("/proc hides the boot ID: mount it without subset=pid (ProcSubset for systemd)")
	}
	return nil
}
