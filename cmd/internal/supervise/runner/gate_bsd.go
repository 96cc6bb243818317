//go:build unix && !linux

package runner

import (
	"io"
	"os"
	"strconv"
)

// startGate creates a process in a new process group, which executes a command as soon as it can
// read a byte from pipe. Until then the process is this program, in the role of runExec.
func startGate(pipe int, path string, argv, env []string) (pid int, err error) {
	args := append([]string{execArgument, strconv.Itoa(pipe), path}, argv...)
	return spawn(args, env, [3]uintptr{0, 1, 2}, []int{pipe})
}

// runExec is the main function of the command's process. The arguments are the pipe, the command's
// path and its argv.
func runExec(args []string, stderr io.Writer) int {
	if len(args) < 3 {
		return refuseDirectCall(stderr)
	}
	fd, err := strconv.Atoi(args[0])
	if err != nil {
		return refuseDirectCall(stderr)
	}
	pipe := os.NewFile(uintptr(fd), "gate")
	_, err = pipe.Read(make([]byte, 1))
	_ = pipe.Close()
	if err != nil { // The guard has exited.
		return statusCannotExecute
	}
	return execCommand(args[1], args[2:], stderr)
}
