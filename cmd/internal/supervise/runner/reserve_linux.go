package runner

import (
	"cmp"
	"fmt"
	"os"
	"runtime"
	"runtime/metrics"
	"sync"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// runtimeThreads is the number of threads that the Go runtime needs in addition to those that run
// goroutines. One monitors the others, one creates threads, one waits for the network and for
// timers, and two handle signals. The sixth replaces a thread that is about to become idle.
const runtimeThreads = 6

// Reserve must be called before this process does any work. The Go runtime crashes if the kernel
// refuses it a thread or memory. Reserve returns an error instead. It also fails if the process
// lacks descriptors, cannot read the clock of leaseclock.Now, or cannot send signals.
//
// blocking is the number of goroutines that can be in a system call at the same time. Their threads
// start now, because a command may later use up a limit that it shares with this process. files is
// the number of descriptors that the process must be able to open.
func Reserve(blocking, files int) error {
	err := CheckFilter("prctl kill flock ppoll statfs") // Each probe needs prctl, so it is the first.
	if err != nil {
		return err
	}
	err = cmp.Or(
		os.NewSyscallError("clock_gettime", unix.ClockGettime(unix.CLOCK_BOOTTIME, new(unix.Timespec))),
		os.NewSyscallError("kill", unix.Kill(os.Getpid(), 0)),
		checkFiles(files),
	)
	if err != nil {
		return err
	}
	total := runtimeThreads + runtime.GOMAXPROCS(0) + blocking
	if err := checkTasks(total - countThreads()); err != nil {
		return fmt.Errorf("cannot start the %d threads that this process needs: %w", total, err)
	}
	return startThreads(total)
}

func countThreads() int {
	sample := []metrics.Sample{{Name: "/sched/threads/total:threads"}}
	metrics.Read(sample)
	return int(sample[0].Value.Uint64())
}

// startThreads occupies threads until the runtime has the given number of them. The runtime never
// ends an idle thread.
func startThreads(total int) error {
	var occupants sync.WaitGroup
	defer occupants.Wait() // Until they have ended, the runtime would have to start further threads.
	release := make(chan struct{})
	defer close(release)
	occupied := make(chan struct{})
	for countThreads() < total {
		if err := checkMemory(); err != nil { // In a program that uses the C library, a thread takes many megabytes.
			return err
		}
		occupants.Go(func() {
			runtime.LockOSThread()
			defer runtime.UnlockOSThread()
			occupied <- struct{}{}
			<-release
		})
		<-occupied
	}
	return checkMemory()
}

// checkFiles returns an error unless this process can open n more descriptors.
func checkFiles(n int) error {
	var opened []int
	defer func() { closeAll(opened...) }()
	for range n {
		fd, err := unix.Open("/", unix.O_PATH|unix.O_CLOEXEC, 0)
		if err != nil {
			return fmt.Errorf("cannot open %d more files: %w", n, err)
		}
		opened = append(opened, fd)
	}
	return nil
}

// checkMemory returns an error unless the heap can grow. The runtime reserves 64 MiB of address
// space at a time, and may need twice as much in order to align it.
func checkMemory() error {
	const reserved, writable = 128 << 20, 32 << 20
	space, err := unix.Mmap(-1, 0, reserved, unix.PROT_NONE, unix.MAP_PRIVATE|unix.MAP_ANON)
	if err != nil {
		return fmt.Errorf("cannot reserve %d MiB of address space (ulimit -v): %w", reserved>>20, err)
	}
	defer func() { _ = unix.Munmap(space) }()
	if err := unix.Mprotect(space[:writable], unix.PROT_READ|unix.PROT_WRITE); err != nil {
		return fmt.Errorf("cannot reserve %d MiB for data (ulimit -d): %w", writable>>20, err)
	}
	return nil
}

// checkTasks returns an error unless n more threads or processes can start. It creates that many,
// because a process can read neither all of its limits nor how much of them is in use. A process
// that has exited counts toward the limits until it is reaped.
func checkTasks(n int) error {
	const surplus = 2 // The runtime may start this many threads for itself during startThreads.
	for range n + surplus {
		pid, errno := newZombie()
		if errno == unix.EAGAIN || errno == unix.ENOMEM {
			return os.NewSyscallError("clone", errno)
		}
		if errno == 0 { // Other errors concern only this unusual kind of process.
			defer func() { _, _ = unix.Wait4(int(pid), nil, unix.WALL, nil) }()
		}
	}
	return nil
}

// newZombie creates a process that exits at once, and that only a wait with WALL reaps.
//
// Copying the memory would be slow, so the child runs on the stack of the suspended parent, as
// after vfork. Both of the child's system calls are made from the same place. The child therefore
// overwrites the parent's return addresses only with the same values.
//
//go:nosplit
//go:norace
func newZombie() (pid uintptr, errno syscall.Errno) {
	blocked := ^uint64(0) // The handlers of the Go runtime must not run in the child.
	var mask uint64
	_, _, errno = syscall.RawSyscall6(unix.SYS_RT_SIGPROCMASK, unix.SIG_SETMASK,
		uintptr(unsafe.Pointer(&blocked)), uintptr(unsafe.Pointer(&mask)), signalSetSize, 0, 0)
	first, second := cloneArguments(unix.CLONE_VM | unix.CLONE_VFORK)
	for call := uintptr(unix.SYS_CLONE); pid == 0 && errno == 0; call = unix.SYS_EXIT_GROUP {
		pid, _, errno = syscall.RawSyscall6(call, first, second, 0, 0, 0, 0)
	}
	_, _, _ = syscall.RawSyscall6(unix.SYS_RT_SIGPROCMASK, unix.SIG_SETMASK,
		uintptr(unsafe.Pointer(&mask)), 0, signalSetSize, 0, 0)
	return pid, errno
}
