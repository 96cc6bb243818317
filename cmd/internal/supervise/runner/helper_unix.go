//go:build unix

package runner

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// As its first argument, one of these makes this program act as a helper process: the guard, the
// process that becomes the command, or the parent of a check.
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

// execCommand replaces this process with the command. If the kernel refuses, it does what a shell
// does: it passes a script to sh, or else prints the error and returns the exit status.
func execCommand(path string, argv []string, stderr io.Writer) int {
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
