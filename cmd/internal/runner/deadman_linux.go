package runner

import (
	"cmp"
	"os"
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

// newDeadman returns a switch for a process group. The switch is not armed yet. If the kernel
// refuses the timer or the pipe, newDeadman returns an error together with a switch that uses
// only the remaining mechanism.
func newDeadman(group int) (*deadman, error) {
	const invalid = -1
	d := &deadman{timer: invalid, pipe: [2]int{invalid, invalid}}
	return d, cmp.Or(d.createTimer(), d.createPipe(group))
}

func (d *deadman) createTimer() error {
	event := sigevent{signal: int32(unix.SIGKILL)}
	_, _, errno := unix.Syscall(unix.SYS_TIMER_CREATE, unix.CLOCK_BOOTTIME,
		uintptr(unsafe.Pointer(&event)), uintptr(unsafe.Pointer(&d.timer)))
	if errno != 0 {
		return os.NewSyscallError("timer_create", errno)
	}
	return d.setTimer(0)
}

func (d *deadman) createPipe(group int) error {
	if err := unix.Pipe2(d.pipe[:], unix.O_CLOEXEC); err != nil {
		return os.NewSyscallError("pipe2", err)
	}
	return cmp.Or(d.control(unix.F_SETOWN, -group), d.control(unix.F_SETSIG, int(unix.SIGKILL)), d.control(unix.F_SETFL, 0))
}

// set arms the switch so that it fires at the given reading of [Now], or when the guard dies. Zero
// disarms the switch.
func (d *deadman) set(at time.Duration) {
	if at == d.at {
		return
	}
	// The calls below fail only if they have failed in newDeadman.
	switch {
	case at == 0:
		_ = d.control(unix.F_SETFL, 0)
	case d.at == 0:
		_ = d.control(unix.F_SETFL, unix.O_ASYNC)
	}
	d.at = at
	_ = d.setTimer(at)
}

func (d *deadman) setTimer(at time.Duration) error {
	when := unix.ItimerSpec{Value: unix.NsecToTimespec(int64(at))}
	_, _, errno := unix.Syscall6(unix.SYS_TIMER_SETTIME, uintptr(d.timer), unix.TIMER_ABSTIME,
		uintptr(unsafe.Pointer(&when)), 0, 0, 0)
	if errno != 0 {
		return os.NewSyscallError("timer_settime", errno)
	}
	return nil
}

// control calls fcntl for both ends of the pipe.
func (d *deadman) control(command, argument int) error {
	_, errRead := unix.FcntlInt(uintptr(d.pipe[0]), command, argument)
	_, errWrite := unix.FcntlInt(uintptr(d.pipe[1]), command, argument)
	return os.NewSyscallError("fcntl", cmp.Or(errRead, errWrite))
}
