package runner

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"runtime"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// gate is the command's process between fork and exec, where it waits for a byte on a pipe.
// [syscall.ForkExec] cannot wait there, and starting this large program once more in order to wait
// would add a third to the time of a short command.
//
// The forked process has no Go runtime. It can only make system calls, so the gate holds their
// arguments.
type gate struct {
	pipe, parent uintptr
	// The programs to execute: the command, and then this program in the role of runExec.
	programs [2]struct {
		path *byte
		argv []*byte
	}
	env           []*byte
	ignored       uint64    // Bit n-1 is set if signal n stays ignored.
	blocked, mask uint64    // The set of all signals, and the signal mask of the forking thread.
	standard      [8]uint64 // A struct sigaction that selects the default action. See setDefault.
	received      byte
}

// startGate creates a process in a new process group, which executes a command as soon as it can
// read a byte from pipe. The process is killed when the calling thread exits, so the caller must be
// locked to its thread.
func startGate(pipe int, path string, argv, env []string) (pid int, err error) {
	g := &gate{pipe: uintptr(pipe), parent: uintptr(os.Getpid()), blocked: ^uint64(0)}
	var errs [5]error
	g.env, errs[0] = syscall.SlicePtrFromStrings(env)
	g.programs[0].path, errs[1] = syscall.BytePtrFromString(path)
	g.programs[0].argv, errs[2] = syscall.SlicePtrFromStrings(argv)
	g.programs[1].path, errs[3] = syscall.BytePtrFromString(selfPath)
	g.programs[1].argv, errs[4] = syscall.SlicePtrFromStrings(append([]string{os.Args[0], execArgument, path}, argv...))
	if err := errors.Join(errs[:]...); err != nil {
		return 0, err
	}
	for i := range 8 * signalSetSize {
		if signal.Ignored(unix.Signal(i + 1)) {
			g.ignored |= 1 << i
		}
	}
	defer useInheritedFileLimit()()
	child, errno := g.fork()
	if errno != 0 {
		return 0, os.NewSyscallError("clone", errno)
	}
	return int(child), os.NewSyscallError("setpgid", unix.Setpgid(int(child), int(child)))
}

// useInheritedFileLimit sets the limit of open files that this process inherited, and returns a
// function that undoes the change. Go raises the limit at startup, but a command that calls select
// depends on the original limit. Only Exec restores it, and does so even if it then fails.
func useInheritedFileLimit() (restore func()) {
	var raised syscall.Rlimit
	if syscall.Getrlimit(syscall.RLIMIT_NOFILE, &raised) != nil {
		return func() {}
	}
	_ = syscall.Exec("", nil, nil)
	return func() { _ = syscall.Setrlimit(syscall.RLIMIT_NOFILE, &raised) }
}

// fork creates the process, and returns only in the parent. The functions that run in the child
// must neither allocate nor grow the stack. They do not call each other, because the linker limits
// the sum of their frames, and the frames are large in a build for a debugger.
//
//go:nosplit
//go:norace
func (g *gate) fork() (pid uintptr, errno syscall.Errno) {
	pid, errno = g.clone()
	if pid == 0 && errno == 0 {
		g.waitAndExec()
	}
	return pid, errno
}

// clone returns in both processes, with a pid of zero in the child. Signals are blocked meanwhile,
// because the handlers of the Go runtime must not run in the child.
//
//go:nosplit
//go:norace
func (g *gate) clone() (pid uintptr, errno syscall.Errno) {
	_, _, errno = syscall.RawSyscall6(unix.SYS_RT_SIGPROCMASK, unix.SIG_SETMASK,
		uintptr(unsafe.Pointer(&g.blocked)), uintptr(unsafe.Pointer(&g.mask)), signalSetSize, 0, 0)
	if errno != 0 {
		return 0, errno
	}
	first, second := cloneArguments(uintptr(unix.SIGCHLD))
	pid, _, errno = syscall.RawSyscall6(unix.SYS_CLONE, first, second, 0, 0, 0, 0)
	isChild := pid == 0 && errno == 0
	for i := uintptr(0); isChild && i < 8*signalSetSize; i++ {
		if g.ignored&(1<<i) == 0 {
			_, _, _ = syscall.RawSyscall6(unix.SYS_RT_SIGACTION, i+1,
				uintptr(unsafe.Pointer(&g.standard)), 0, signalSetSize, 0, 0)
		}
	}
	_, _, _ = syscall.RawSyscall6(unix.SYS_RT_SIGPROCMASK, unix.SIG_SETMASK,
		uintptr(unsafe.Pointer(&g.mask)), 0, signalSetSize, 0, 0)
	return pid, errno
}

// cloneArguments returns the first two arguments of clone, which are the flags and no new stack.
//
//go:nosplit
//go:norace
func cloneArguments(flags uintptr) (first, second uintptr) {
	if runtime.GOARCH == "s390x" {
		return 0, flags
	}
	return flags, 0
}

// waitAndExec runs in the forked process, and never returns. It exits if the guard has died or no
// program can be executed.
//
//go:nosplit
//go:norace
func (g *gate) waitAndExec() {
	_, _, errno := syscall.RawSyscall6(unix.SYS_PRCTL, unix.PR_SET_PDEATHSIG, uintptr(unix.SIGKILL), 0, 0, 0, 0)
	parent, _, _ := syscall.RawSyscall6(unix.SYS_GETPPID, 0, 0, 0, 0, 0, 0)
	var n uintptr
	if errno == 0 && parent == g.parent { // No signal has a handler, so no signal interrupts the read.
		n, _, _ = syscall.RawSyscall6(unix.SYS_READ, g.pipe, uintptr(unsafe.Pointer(&g.received)), 1, 0, 0, 0)
	}
	for i := 0; n == 1 && i < len(g.programs); i++ {
		_, _, _ = syscall.RawSyscall6(unix.SYS_EXECVE, uintptr(unsafe.Pointer(g.programs[i].path)),
			uintptr(unsafe.Pointer(&g.programs[i].argv[0])), uintptr(unsafe.Pointer(&g.env[0])), 0, 0, 0)
	}
	_, _, _ = syscall.RawSyscall6(unix.SYS_EXIT_GROUP, statusCannotExecute, 0, 0, 0, 0, 0)
}

// runExec runs in the command's process after the kernel has refused to execute the command. The
// arguments are the command's path and its argv.
func runExec(args []string, stderr io.Writer) int {
	if len(args) < 2 {
		return refuseDirectCall(stderr)
	}
	// The parent-death signal is a property of a thread, so the same thread must set it and call
	// exec.
	runtime.LockOSThread()
	if err := unix.Prctl(unix.PR_SET_PDEATHSIG, uintptr(unix.SIGKILL), 0, 0, 0); err != nil {
		_, _ = fmt.Fprintf(stderr, "dmutex: cannot tie the command to this process: %v\n", err)
		return statusCannotExecute
	}
	return execCommand(args[0], args[1:], stderr)
}
