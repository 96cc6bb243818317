package runner

import (
	"errors"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// deadman is a dead man's switch: it makes the kernel kill the command's process group if the guard
// stops running. It needs no process to be scheduled, so it works even if the guard and the
// supervisor are both stopped or dead.
//
// A POSIX timer sends SIGKILL to the guard, which takes effect on a stopped process too. The guard
// owns both ends of a pipe whose I/O signal is SIGKILL, addressed to the group. When the guard dies,
// the kernel closes one end first and sends that signal on behalf of the other end.
type deadman struct {
	timer int32
	pipe  [2]int
	at    time.Duration // When the timer fires, or zero if the switch is not armed.
}

// sigevent is the kernel's struct of that name, which has 64 bytes on every architecture.
type sigevent struct {
	_      uintptr
	signal int32
	_      [64 - 4 - unsafe.Sizeof(uintptr(0))]byte // Zero selects SIGEV_SIGNAL.
}

// newDeadman returns a switch for a process group. The switch is not armed yet.
func newDeadman(group int) (*deadman, error) {
	d := new(deadman)
	event := sigevent{signal: int32(unix.SIGKILL)}
	_, _, errno := unix.Syscall(unix.SYS_TIMER_CREATE, unix.CLOCK_BOOTTIME,
		uintptr(unsafe.Pointer(&event)), uintptr(unsafe.Pointer(&d.timer)))
	if errno != 0 {
		return nil, errno
	}
	if err := unix.Pipe2(d.pipe[:], unix.O_CLOEXEC); err != nil {
		return nil, err
	}
	return d, errors.Join(d.control(unix.F_SETOWN, -group), d.control(unix.F_SETSIG, int(unix.SIGKILL)))
}

// set arms the switch so that it fires at the given reading of [Now], or when the guard dies. Zero
// disarms the switch. A nil switch does nothing.
func (d *deadman) set(at time.Duration) {
	if d == nil || at == d.at {
		return
	}
	// The calls below fail only for invalid arguments.
	switch {
	case at == 0:
		_ = d.control(unix.F_SETFL, 0)
	case d.at == 0:
		_ = d.control(unix.F_SETFL, unix.O_ASYNC)
	}
	d.at = at
	when := unix.ItimerSpec{Value: unix.NsecToTimespec(int64(at))}
	_, _, _ = unix.Syscall6(unix.SYS_TIMER_SETTIME, uintptr(d.timer), unix.TIMER_ABSTIME, uintptr(unsafe.Pointer(&when)), 0, 0, 0)
}

// control calls fcntl for both ends of the pipe.
func (d *deadman) control(command, argument int) error {
	_, errRead := unix.FcntlInt(uintptr(d.pipe[0]), command, argument)
	_, errWrite := unix.FcntlInt(uintptr(d.pipe[1]), command, argument)
	return errors.Join(errRead, errWrite)
}
