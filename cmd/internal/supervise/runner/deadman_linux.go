package runner

import (
	"cmp"
	"encoding/binary"
	"errors"
	"os"
	"os/signal"
	"runtime"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// deadmanName is the name of the process of a dead man's switch. "pkill dmutex" must not match it.
const deadmanName = "lock-deadman"

// deadman is a dead man's switch: it makes the kernel kill the command's process group if the guard
// dies or stops moving the switch's time. It works even if all of our processes are stopped.
//
// The switch is a child process that owns a POSIX timer and both ends of a pipe. The timer sends it
// SIGKILL, and so does the death of the guard. The I/O signal of the pipe is SIGKILL too, addressed
// to the group. When the process dies, the kernel closes one end first, and sends that signal on
// behalf of the other end. The timer is not in the guard, because the guard must survive it in
// order to kill the descendants outside the group.
//
// The process is a member of the group, and blocks all signals. Its pending signals therefore show
// what the group has received, for example from the keyboard, and it announces each with SIGURG. The
// process has no exit signal, so wait4 ignores it without the flag WALL.
type deadman struct {
	pid    int // It is zero if there is no process.
	socket int // It carries new times to the process.
	status statusFile
	// signaled receives a value when takeSignals may have a result. It is nil if a sandbox prevents that.
	signaled chan os.Signal
}

// deadmanProcess holds the arguments of the forked process, which has no Go runtime. See [gate].
type deadmanProcess struct {
	socket, parent uintptr
	pipe           [2]int
	name           [16]byte
	noWait         unix.Timespec
	hasTimer       bool
	event          sigevent
	timer          int32
	when           unix.ItimerSpec // A zero time disarms the switch.
	errors         timerErrors
	announces      bool
	polls          [2]unix.PollFd // The socket, and a descriptor that is readable while a signal is pending.
}

// timerErrors is the answer of the forked process after it has created its timer.
type timerErrors struct{ create, set syscall.Errno }

// sigevent is the kernel's struct of that name, which has 64 bytes on every architecture.
type sigevent struct {
	_      uintptr
	signal int32
	_      [64 - 4 - unsafe.Sizeof(uintptr(0))]byte // Zero selects SIGEV_SIGNAL.
}

// newDeadman returns a switch for a process group, which fires at the given reading of
// leaseclock.Now. If that is zero, the timer waits for startTimer. After an error, the switch does
// as much as the kernel permits. The caller must disarm it.
//
// The switch also fires if the calling thread exits. The Go runtime ends a thread only if a
// goroutine exits while it is locked to that thread.
func newDeadman(group int, at time.Duration) (*deadman, error) {
	d := &deadman{}
	p := &deadmanProcess{parent: uintptr(os.Getpid()), event: sigevent{signal: int32(unix.SIGKILL)}, when: timerAt(at)}
	copy(p.name[:], deadmanName)
	noTimer := CheckFilter("timer_create timer_settime")
	p.hasTimer = noTimer == nil
	if err := openPipe(&p.pipe); err != nil {
		return d, err
	}
	defer closeAll(p.pipe[:]...)
	if err := cmp.Or(p.control(unix.F_SETOWN, -group), p.control(unix.F_SETSIG, int(unix.SIGKILL))); err != nil {
		return d, err
	}
	ends, err := newSocketPair(unix.SOCK_SEQPACKET)
	if err != nil {
		return d, err
	}
	p.socket = uintptr(ends[1])
	d.socket = ends[0]
	defer d.prepareAnnouncements(p)()
	d.pid, err = forkBlocked(p.fork)
	closeAll(ends[1])
	if err != nil {
		closeAll(ends[0])
		return d, err
	}
	d.status.open(d.pid)
	return d, cmp.Or(
		d.awaitTimer(),
		noTimer,
		os.NewSyscallError("setpgid", unix.Setpgid(d.pid, group)),
		unix.SetNonblock(d.socket, true),
	)
}

// prepareAnnouncements lets the process notice the signals of takeSignals. Call done after the fork.
func (d *deadman) prepareAnnouncements(p *deadmanProcess) (done func()) {
	if CheckFilter("signalfd4") != nil {
		return func() {}
	}
	var witnessed unix.Sigset_t
	for sig := unix.SIGHUP; sig <= unix.SIGTERM; sig++ {
		if !signal.Ignored(sig) {
			witnessed.Val[0] |= 1 << (sig - 1)
		}
	}
	fd, err := unix.Signalfd(-1, &witnessed, unix.SFD_CLOEXEC)
	if err != nil {
		return func() {}
	}
	p.announces = true
	p.polls = [2]unix.PollFd{{Fd: int32(p.socket), Events: unix.POLLIN}, {Fd: int32(fd), Events: unix.POLLIN}}
	d.signaled = make(chan os.Signal, 1)
	signal.Notify(d.signaled, unix.SIGURG)
	return func() { closeAll(fd) }
}

func timerAt(at time.Duration) unix.ItimerSpec {
	return unix.ItimerSpec{Value: unix.NsecToTimespec(int64(at))}
}

// awaitTimer blocks until the process has created its timer.
func (d *deadman) awaitTimer() error {
	var answer timerErrors
	err := d.readAnswer(unsafe.Slice((*byte)(unsafe.Pointer(&answer)), unsafe.Sizeof(answer)))
	switch {
	case answer.create != 0:
		return os.NewSyscallError("timer_create", answer.create)
	case answer.set != 0:
		return os.NewSyscallError("timer_settime", answer.set)
	}
	return err
}

// readAnswer blocks until the process has answered, and fails if it has died. It continues a
// stopped process.
func (d *deadman) readAnswer(answer []byte) error {
	const intervalMillis = 10
	for {
		n, err := unix.Poll([]unix.PollFd{{Fd: int32(d.socket), Events: unix.POLLIN}}, intervalMillis)
		if n != 0 && !errors.Is(err, unix.EINTR) {
			break
		}
		_ = unix.Kill(d.pid, unix.SIGCONT)
	}
	n, err := unix.Read(d.socket, answer)
	if n == 0 || errors.Is(err, unix.ECONNRESET) {
		return errors.New("the helper process " + deadmanName + " was killed")
	}
	return os.NewSyscallError("read", err)
}

// startTimer is like set, but blocks until the timer runs, and fails if the process has died. It
// must precede all calls of set.
func (d *deadman) startTimer(at time.Duration) error {
	if d.pid == 0 {
		return nil
	}
	d.set(at)
	return d.readAnswer(make([]byte, 1))
}

// set makes the switch fire at the given reading of leaseclock.Now. It does not block. If the
// process has died or does not read, the switch has fired or keeps its earlier time.
func (d *deadman) set(at time.Duration) {
	when := timerAt(at)
	d.send(unsafe.Slice((*byte)(unsafe.Pointer(&when)), unsafe.Sizeof(when)))
}

// forget makes the process discard a pending signal. It does not block.
func (d *deadman) forget(sig unix.Signal) { d.send(binary.NativeEndian.AppendUint64(nil, 1<<(sig-1))) }

func (d *deadman) send(message []byte) {
	if d.pid == 0 {
		return
	}
	_, _ = unix.Write(d.socket, message)
	_ = unix.Kill(d.pid, unix.SIGCONT) // SIGSTOP may have reached it together with the group.
}

// disarm ends the switch without firing it, and reaps its process.
func (d *deadman) disarm() {
	d.set(0)
	for d.pid != 0 {
		if _, err := unix.Wait4(d.pid, nil, unix.WALL, nil); !errors.Is(err, unix.EINTR) {
			closeAll(d.socket)
			signal.Stop(d.signaled)
			_ = d.status.file.Close()
			d.pid = 0
		}
	}
}

// takeSignals returns the signals up to SIGTERM that the process has received since the previous
// call. It omits those that were already ignored when this program started, as under nohup.
func (d *deadman) takeSignals() (signals []unix.Signal) {
	pending := d.status.field("\nShdPnd:\t")
	for sig := unix.SIGHUP; sig <= unix.SIGTERM; sig++ {
		if pending&(1<<(sig-1)) != 0 && !signal.Ignored(sig) {
			signals = append(signals, sig)
			d.forget(sig)
		}
	}
	return signals
}

// isDeadman reports whether a process is the dead man's switch of any command.
func isDeadman(pid int) bool { return readProc(pid, "comm") == deadmanName+"\n" }

// control calls fcntl for both ends of the pipe.
func (p *deadmanProcess) control(command, argument int) error {
	_, errRead := unix.FcntlInt(uintptr(p.pipe[0]), command, argument)
	_, errWrite := unix.FcntlInt(uintptr(p.pipe[1]), command, argument)
	return os.NewSyscallError("fcntl", cmp.Or(errRead, errWrite))
}

// forkBlocked calls fork with all signals blocked.
func forkBlocked(fork func() (uintptr, syscall.Errno)) (pid int, err error) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	var all, old unix.Sigset_t
	for i := range all.Val {
		all.Val[i] = ^all.Val[i]
	}
	if err := unix.PthreadSigmask(unix.SIG_SETMASK, &all, &old); err != nil {
		return 0, os.NewSyscallError("rt_sigprocmask", err)
	}
	defer func() { _ = unix.PthreadSigmask(unix.SIG_SETMASK, &old, nil) }()
	child, errno := fork()
	if errno != 0 {
		return 0, os.NewSyscallError("clone", errno)
	}
	return int(child), nil
}

// fork creates the process, and returns only in the parent. The functions that run in the child
// must neither allocate nor grow the stack.
//
//go:nosplit
//go:norace
func (p *deadmanProcess) fork() (pid uintptr, errno syscall.Errno) {
	pid, _, errno = syscall.RawSyscall6(unix.SYS_CLONE, 0, 0, 0, 0, 0, 0)
	if pid != 0 || errno != 0 {
		return pid, errno
	}
	p.setAsync(unix.O_ASYNC)
	if p.arm() && p.followTimes() {
		p.setAsync(0)
	}
	_, _, errno = syscall.RawSyscall6(unix.SYS_EXIT_GROUP, 0, 0, 0, 0, 0, 0)
	return 0, errno
}

// setAsync turns the signal of the pipe on or off.
//
//go:nosplit
//go:norace
func (p *deadmanProcess) setAsync(flags uintptr) {
	_, _, _ = syscall.RawSyscall6(unix.SYS_FCNTL, uintptr(p.pipe[0]), unix.F_SETFL, flags, 0, 0, 0)
	_, _, _ = syscall.RawSyscall6(unix.SYS_FCNTL, uintptr(p.pipe[1]), unix.F_SETFL, flags, 0, 0, 0)
}

// arm ties the process to its parent, creates the timer, and reports the result to the parent. It
// returns false if the parent has died.
//
//go:nosplit
//go:norace
func (p *deadmanProcess) arm() bool {
	_, _, _ = syscall.RawSyscall6(unix.SYS_PRCTL, unix.PR_SET_NAME, uintptr(unsafe.Pointer(&p.name)), 0, 0, 0, 0)
	_, _, _ = syscall.RawSyscall6(unix.SYS_PRCTL, unix.PR_SET_PDEATHSIG, uintptr(unix.SIGKILL), 0, 0, 0, 0)
	if p.hasTimer {
		_, _, p.errors.create = syscall.RawSyscall6(unix.SYS_TIMER_CREATE, unix.CLOCK_BOOTTIME,
			uintptr(unsafe.Pointer(&p.event)), uintptr(unsafe.Pointer(&p.timer)), 0, 0, 0)
		_, _, p.errors.set = syscall.RawSyscall6(unix.SYS_TIMER_SETTIME, uintptr(p.timer), unix.TIMER_ABSTIME,
			uintptr(unsafe.Pointer(&p.when)), 0, 0, 0)
	}
	_, _, _ = syscall.RawSyscall6(unix.SYS_WRITE, p.socket,
		uintptr(unsafe.Pointer(&p.errors)), unsafe.Sizeof(p.errors), 0, 0, 0)
	parent, _, _ := syscall.RawSyscall6(unix.SYS_GETPPID, 0, 0, 0, 0, 0, 0)
	return parent == p.parent
}

// followTimes sets the timer to each time that the parent sends, and confirms the first one. It
// returns true at a zero time, and false after an error. No signal interrupts the read, because all
// are blocked.
//
//go:nosplit
//go:norace
func (p *deadmanProcess) followTimes() bool {
	for first := true; ; first = false {
		if p.announces {
			_, _, _ = syscall.RawSyscall6(unix.SYS_PPOLL, uintptr(unsafe.Pointer(&p.polls)), 2, 0, 0, 0, 0)
			if p.polls[0].Revents == 0 { // The parent answers with forget.
				_, _, _ = syscall.RawSyscall6(unix.SYS_KILL, p.parent, uintptr(unix.SIGURG), 0, 0, 0, 0)
			}
		}
		n, _, _ := syscall.RawSyscall6(unix.SYS_READ, p.socket,
			uintptr(unsafe.Pointer(&p.when)), unsafe.Sizeof(p.when), 0, 0, 0)
		if n == signalSetSize { // See forget.
			_, _, _ = syscall.RawSyscall6(unix.SYS_RT_SIGTIMEDWAIT,
				uintptr(unsafe.Pointer(&p.when)), 0, uintptr(unsafe.Pointer(&p.noWait)), n, 0, 0)
			continue
		}
		if n != unsafe.Sizeof(p.when) {
			return false
		}
		if p.when.Value.Sec == 0 && p.when.Value.Nsec == 0 {
			return true
		}
		if p.hasTimer {
			_, _, _ = syscall.RawSyscall6(unix.SYS_TIMER_SETTIME, uintptr(p.timer), unix.TIMER_ABSTIME,
				uintptr(unsafe.Pointer(&p.when)), 0, 0, 0)
		}
		if first {
			_, _, _ = syscall.RawSyscall6(unix.SYS_WRITE, p.socket, uintptr(unsafe.Pointer(&p.when)), 1, 0, 0, 0)
		}
	}
}
