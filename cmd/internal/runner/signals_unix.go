//go:build unix

package runner

import (
	"os"
	"os/signal"
	"runtime"
	"unsafe"

	"golang.org/x/sys/unix"
)

// signalSetSize is the size of the kernel's set of signals in bytes.
const signalSetSize = 8

// Signals catches the signals that terminate a program, and delivers them on the channel until stop
// is called. Signals that this process inherited as ignored, as with nohup, remain ignored.
func Signals() (signals chan os.Signal, stop func()) {
	signals = make(chan os.Signal, 16)
	watch := []os.Signal{unix.SIGINT, unix.SIGTERM, unix.SIGHUP, unix.SIGQUIT, unix.SIGABRT, unix.SIGUSR1, unix.SIGUSR2}
	for _, sig := range watch {
		if !signal.Ignored(sig) {
			signal.Notify(signals, sig)
		}
	}
	return signals, func() { signal.Stop(signals) }
}

// catchJobControl adds the signals that matter only while a command runs.
func catchJobControl(signals chan os.Signal) {
	signal.Notify(signals, unix.SIGCONT, unix.SIGWINCH)
	for _, sig := range []os.Signal{unix.SIGTSTP, unix.SIGTTIN, unix.SIGTTOU} {
		if !signal.Ignored(sig) {
			signal.Notify(signals, sig)
		}
	}
}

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

// IgnoreTerminalInput makes a read from the terminal fail in the background, instead of stopping
// this process.
func IgnoreTerminalInput() { signal.Ignore(unix.SIGTTIN) }
