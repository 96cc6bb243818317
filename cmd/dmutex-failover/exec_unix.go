//go:build unix

package main

import (
	"os/exec"
	"syscall"
)

// killWithChildren makes the cancellation of cmd kill its whole process group, so that no child
// continues after the lock is lost.
func killWithChildren(cmd *exec.Cmd) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
}
