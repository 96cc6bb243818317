package runner

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// As its first argument, one of these makes this program act as a helper process: the gate, which
// waits and then executes the command, or the guard, which is the command's parent.
const (
	gateArgument  = "__gate"
	guardArgument = "__guard"
)

// Helper must be called at the start of a program that calls [Run], with the arguments after the
// program's name. If Run started this process as one of its helpers (the gate or the guard; see the
// package documentation), Helper performs that role, and returns the exit status and true.
func Helper(args []string, stderr io.Writer) (status int, is bool) {
	switch {
	case len(args) > 0 && args[0] == gateArgument:
		return runGate(args[1:], stderr), true
	case len(args) > 0 && args[0] == guardArgument:
		return runGuard(args[1:], stderr), true
	}
	return 0, false
}

func refuseDirectCall(stderr io.Writer) (status int) {
	const usage = 64
	_, _ = fmt.Fprintln(stderr, "dmutex: this is an internal command; use dmutex lock")
	return usage
}

// runGate waits until its parent, the guard, writes a byte to a pipe, and then executes the
// command. It returns only if the guard has died or the command cannot be executed. The arguments
// are the pipe's descriptor, the guard's process ID, the command's path, and the command's argv.
func runGate(args []string, stderr io.Writer) int {
	if len(args) < 4 {
		return refuseDirectCall(stderr)
	}
	fd, errFd := strconv.Atoi(args[0])
	parent, errParent := strconv.Atoi(args[1])
	if errFd != nil || errParent != nil {
		return refuseDirectCall(stderr)
	}
	// The parent-death signal is a property of a thread, so the same thread must set it and call
	// exec.
	runtime.LockOSThread()
	if err := unix.Prctl(unix.PR_SET_PDEATHSIG, uintptr(unix.SIGKILL), 0, 0, 0); err != nil {
		_, _ = fmt.Fprintf(stderr, "dmutex: cannot tie the command to this process: %v\n", err)
		return statusCannotExecute
	}
	if os.Getppid() != parent || !waitForByte(fd) {
		return statusSignal + int(unix.SIGKILL) // The parent has died, so nobody reads this status.
	}
	return execute(args[2], args[3:], stderr)
}

// waitForByte blocks until the pipe has a byte or its writer has closed it. It then closes the
// pipe, which the command must not inherit.
func waitForByte(fd int) bool {
	defer func() { _ = unix.Close(fd) }()
	var b [1]byte
	for {
		n, err := unix.Read(fd, b[:])
		if !errors.Is(err, unix.EINTR) {
			return n == 1 && err == nil
		}
	}
}

// execute replaces this process with the command. It returns only if that fails.
func execute(path string, argv []string, stderr io.Writer) int {
	err := syscall.Exec(path, argv, os.Environ())
	if errors.Is(err, unix.ENOEXEC) && isText(path) { // Shells run a script without "#!" themselves.
		err = syscall.Exec("/bin/sh", append([]string{"sh", path}, argv[1:]...), os.Environ())
	}
	_, _ = fmt.Fprintf(stderr, "dmutex: %s: %v\n", path, err)
	if errors.Is(err, unix.ENOENT) {
		return statusNotFound
	}
	return statusCannotExecute
}

// isText distinguishes a script from a binary for another architecture. As in shells, a file is
// text if its first line has no zero byte.
func isText(path string) bool {
	file, err := os.Open(path)
	if err != nil {
		return false
	}
	defer func() { _ = file.Close() }()
	line, _ := bufio.NewReader(io.LimitReader(file, 256)).ReadString('\n')
	return !strings.ContainsRune(line, 0)
}
