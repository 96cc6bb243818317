//go:build unix

package runner

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// As its first argument, one of these makes this program act as a helper process: the guard, which
// is the command's parent, the substitute for a command that the kernel refused to execute, or the
// parent of a check.
const (
	guardArgument = "__guard"
	execArgument  = "__exec"
	checkArgument = "__check"
)

// Helper must be called at the start of a program that calls [Run], with the arguments after the
// program's name. If Run started this process as one of its helpers (see the package
// documentation), Helper performs that role, and returns the exit status and true.
func Helper(args []string, stderr io.Writer) (status int, is bool) {
	switch {
	case len(args) > 0 && args[0] == execArgument:
		return runExec(args[1:], stderr), true
	case len(args) > 0 && args[0] == guardArgument:
		return runGuard(args[1:], stderr), true
	case len(args) > 0 && args[0] == checkArgument:
		return runCheck(args[1:], stderr), true
	}
	return 0, false
}

func refuseDirectCall(stderr io.Writer) (status int) {
	const usage = 64
	_, _ = fmt.Fprintln(stderr, "dmutex: this is an internal command; use dmutex lock")
	return usage
}

// runExec runs in the command's process after the kernel has refused to execute the command. It
// does what a shell does then: it passes a script to sh, or else prints the error and returns the
// exit status. The arguments are the command's path and its argv.
func runExec(args []string, stderr io.Writer) int {
	if len(args) < 2 {
		return refuseDirectCall(stderr)
	}
	path := args[0]
	argv := args[1:]
	// The parent-death signal is a property of a thread, so the same thread must set it and call
	// exec.
	runtime.LockOSThread()
	if err := unix.Prctl(unix.PR_SET_PDEATHSIG, uintptr(unix.SIGKILL), 0, 0, 0); err != nil {
		_, _ = fmt.Fprintf(stderr, "dmutex: cannot tie the command to this process: %v\n", err)
		return statusCannotExecute
	}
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
