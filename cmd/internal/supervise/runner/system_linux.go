package runner

import (
	"cmp"
	"context"
	"errors"
	"os"
	"unsafe"

	"golang.org/x/sys/unix"
)

// selfPath refers to the running program even if its file has been replaced or removed.
const selfPath = "/proc/self/exe"

const (
	controlSocket  = unix.SOCK_SEQPACKET // The type of the socket that carries orders to the guard.
	pollPeerClosed = unix.POLLRDHUP      // The event of a connection that its peer has closed.
)

// helperProgram returns the path and the first argument of a helper process.
func helperProgram() (path, name string, err error) { return selfPath, os.Args[0], nil }

// setProcessName sets the name by which killall finds this process.
func setProcessName(name string) { _ = os.WriteFile("/proc/self/comm", []byte(name), 0) }

// hideArguments erases elements of os.Args, so that "pkill -f" does not match them.
func hideArguments(args []string) {
	for _, arg := range args {
		clear(unsafe.Slice(unsafe.StringData(arg), len(arg))) // /proc shows this memory.
	}
}

// continueWhenOrphaned makes the kernel continue this process when its parent dies, in case it is
// stopped then. CheckSandbox has checked that the call is permitted.
func continueWhenOrphaned() { _ = unix.Prctl(unix.PR_SET_PDEATHSIG, uintptr(unix.SIGCONT), 0, 0, 0) }

// CheckSandbox returns an error if this process lacks the means to supervise a command. Call it
// before [Prepare].
func CheckSandbox() error { return cmp.Or(checkCalls(), checkProc()) }

// checkRoomForHelper returns an error unless a helper process can start the threads that it needs
// before it calls [Reserve].
func checkRoomForHelper() error { return checkTasks(runtimeThreads) }

// openPipe creates a pipe that is closed on exec.
func openPipe(ends *[2]int) error {
	return os.NewSyscallError("pipe2", unix.Pipe2(ends[:], unix.O_CLOEXEC))
}

// newSocketPair returns two connected sockets that are closed on exec.
func newSocketPair(kind int) ([2]int, error) {
	ends, err := unix.Socketpair(unix.AF_UNIX, kind|unix.SOCK_CLOEXEC, 0)
	return ends, os.NewSyscallError("socketpair", err)
}

// becomeSubreaper makes this process the parent of its orphaned descendants, so that it can find
// them after their own parents have died.
func becomeSubreaper() error {
	return os.NewSyscallError("prctl", unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0))
}

// daemonsOf returns a function that reports whether a descendant of the command has left its session. A new
// process group is no sign of that, because timeout and "set -m" create one for ordinary work.
func daemonsOf(group Group) func(procStat) bool { return outsideSessionOf(group.Guard) }

func outsideSessionOf(ancestor int) func(procStat) bool {
	other, err := readStat(ancestor)
	return func(p procStat) bool { return err == nil && p.session != other.session }
}

// hasOrphans reports whether any process of a command remains. This process must be a subreaper.
// It reaps the children that have exited.
func hasOrphans(int, uint64) bool {
	for {
		if pid, err := unix.Wait4(-1, nil, unix.WNOHANG, nil); pid <= 0 {
			return !errors.Is(err, unix.ECHILD)
		}
	}
}

// awaitOrphans blocks until hasOrphans would return false.
func awaitOrphans(int, uint64) {
	for {
		if _, err := unix.Wait4(-1, nil, 0, nil); err != nil && !errors.Is(err, unix.EINTR) {
			return
		}
	}
}

// Namespace identifies the PID namespace of this process. It returns 0 if that is unknown.
func (Processes) Namespace() uint64 {
	var info unix.Stat_t
	if unix.Stat("/proc/self/ns/pid", &info) != nil {
		return 0
	}
	return info.Ino
}

// IsDescendant reports whether a process is a descendant of this process.
func (Processes) IsDescendant(pid int) bool { return hasAncestor(pid, os.Getpid()) }

// AwaitExit blocks until a process has exited or ctx is done. It returns nil only if the process
// has exited. It uses one file descriptor. It fails at once before Linux 5.3, and in a sandbox that
// forbids pidfd_open; see also [CheckFilter].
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
