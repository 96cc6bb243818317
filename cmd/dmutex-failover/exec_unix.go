//go:build unix

package main

import (
	"os/exec"
	"syscall"
)

// killWithChildren has the end of the lock stop all that a script has started.
func killWithChildren(cmd *exec.Cmd) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
}
