package runner

import (
	"os"
	"runtime"
	"unsafe"

	"golang.org/x/sys/unix"
)

// signalSetSize is the size of the kernel's set of signals in bytes.
const signalSetSize = 8

// setDefault restores the default action of sig, which package signal cannot do once the signal has
// been caught. It returns a function that undoes the change. The kernel's struct sigaction differs
// between architectures, but all zeros means the default on each of them.
func setDefault(sig unix.Signal) (restore func()) {
	set := func(action, old *[8]uint64) {
		_, _, _ = unix.RawSyscall6(unix.SYS_RT_SIGACTION, uintptr(sig),
			uintptr(unsafe.Pointer(action)), uintptr(unsafe.Pointer(old)), signalSetSize, 0, 0)
	}
	var standard, caught [8]uint64
	set(&standard, &caught)
	return func() { set(&caught, nil) }
}

// stopSignal returns the signal that suspends this process after sig has stopped the command. Call
// restore after the suspension.
func stopSignal(sig unix.Signal) (_ unix.Signal, restore func()) {
	if sig == unix.SIGTTIN || sig == unix.SIGTTOU {
		return sig, setDefault(sig) // An enclosing "dmutex lock" must see that the terminal is needed.
	}
	return unix.SIGSTOP, func() {}
}

// takeFromBackground moves the group of this process to the foreground. It blocks SIGTTOU, which
// the kernel would otherwise send to the group.
func (t *terminal) takeFromBackground() {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	var old unix.Sigset_t
	blocked := unix.Sigset_t{}
	blocked.Val[0] = 1 << (unix.SIGTTOU - 1)
	if unix.PthreadSigmask(unix.SIG_BLOCK, &blocked, &old) != nil {
		return
	}
	_ = unix.IoctlSetPointerInt(t.fd, unix.TIOCSPGRP, t.group)
	_ = unix.PthreadSigmask(unix.SIG_SETMASK, &old, nil)
}

// Die kills this process with the signal in d. It returns if d has no signal. It also returns in
// the first process of a container, which the kernel protects from its own signals, and in a
// sandbox in which it cannot prevent a core dump.
func Die(d Death) {
	if d.Signal == 0 {
		return
	}
	// A core dump of this process would contain secrets. The useful one is the command's.
	if unix.Prctl(unix.PR_SET_DUMPABLE, 0, 0, 0, 0) != nil {
		return
	}
	setDefault(d.Signal)
	if d.Job {
		_ = unix.Kill(0, d.Signal)
	}
	// A signal to the current thread takes effect before the call returns.
	runtime.LockOSThread()
	_ = unix.Tgkill(os.Getpid(), unix.Gettid(), d.Signal)
}
