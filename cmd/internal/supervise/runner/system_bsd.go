//go:build unix && !linux

package runner

import (
	"context"
	"errors"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// controlSocket is the type of the socket that carries orders to the guard. macOS has no
	// SOCK_SEQPACKET, but does not split a write that is below the socket's low-water mark of 2 KiB.
	controlSocket = unix.SOCK_STREAM
	// pollPeerClosed is the event of a connection that its peer has closed.
	pollPeerClosed = unix.POLLHUP
)

// helperProgram returns the path and the first argument of a helper process. On macOS, killall
// compares that argument, so the helper survives "killall dmutex".
func helperProgram() (path, name string, err error) {
	path, err = os.Executable()
	return path, "dmutex-helper", err
}

// setProcessName does nothing, because helperProgram has named the process.
func setProcessName(string) {}

func hideArguments([]string) {}

// continueWhenOrphaned does nothing, because the kernel continues an orphaned group by itself.
func continueWhenOrphaned() {}

// Reserve does nothing on this system.
func Reserve(_, _ int) error { return nil }

// lockSupervisorMemory and lockGuardMemory do nothing, because this system has no cgroups.
func lockSupervisorMemory() {}

func lockGuardMemory() {}

// CheckFilter returns nil on this system.
func CheckFilter(string) error { return nil }

// CheckSandbox returns nil on this system.
func CheckSandbox() error { return nil }

func checkRoomForHelper() error { return nil }

// openPipe creates a pipe that is closed on exec.
func openPipe(ends *[2]int) error {
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	if err := unix.Pipe(ends[:]); err != nil {
		return os.NewSyscallError("pipe", err)
	}
	unix.CloseOnExec(ends[0])
	unix.CloseOnExec(ends[1])
	return nil
}

// newSocketPair returns two connected sockets that are closed on exec.
func newSocketPair(kind int) ([2]int, error) {
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	ends, err := unix.Socketpair(unix.AF_UNIX, kind, 0)
	if err != nil {
		return ends, os.NewSyscallError("socketpair", err)
	}
	unix.CloseOnExec(ends[0])
	unix.CloseOnExec(ends[1])
	return ends, nil
}

// becomeSubreaper does nothing. Orphans pass to process 1, so only their group identifies them.
func becomeSubreaper() error { return nil }

// visitDescendants calls visit for each member of the group and each descendant of root.
func visitDescendants(group, root int, visit func(pid int)) (complete bool) {
	return scanDescendants(group, root, visit)
}

// daemonsOf returns a function that reports whether a process has left the command's group. Only that group
// identifies an orphan.
func daemonsOf(group Group) func(procStat) bool {
	return func(p procStat) bool { return p.pgrp != group.ID }
}

// hasOrphans reports whether any process of a group remains.
func hasOrphans(group int, leaderStart uint64) bool {
	_, running := Processes{}.GroupMember(group, leaderStart)
	return running
}

// awaitOrphans blocks until hasOrphans returns false.
func awaitOrphans(group int, leaderStart uint64) {
	for hasOrphans(group, leaderStart) {
		time.Sleep(20 * time.Millisecond) // Only the parent of a process is notified of its exit.
	}
}

// alarm never fires, because no timer of this system counts the time for which the machine sleeps.
type alarm struct{ fired chan struct{} }

func newAlarm(time.Duration) *alarm { return &alarm{} }

func (*alarm) set(time.Duration) bool { return false }

func (*alarm) close() {}

// deadman does nothing, because this kernel cannot kill a group on behalf of a stopped process.
type deadman struct {
	pid      int
	signaled chan os.Signal
}

func newDeadman(int, time.Duration) (*deadman, error) { return &deadman{}, nil }

func (*deadman) startTimer(time.Duration) error { return nil }

func (*deadman) set(time.Duration) {}

func (*deadman) disarm() {}

func (*deadman) takeSignals() []unix.Signal { return nil }

func (*deadman) forget(unix.Signal) {}

func isDeadman(int) bool { return false }

// Check returns nil, because the agent does not observe processes on this system. See [BootID].
func (Processes) Check() error { return nil }

// Namespace returns 0, because this system has no PID namespaces.
func (Processes) Namespace() uint64 { return 0 }

// AwaitExit returns [errors.ErrUnsupported].
func (Processes) AwaitExit(context.Context, int) error { return errors.ErrUnsupported }
