package main

import (
	"os/exec"
	"syscall"
)

// dieWithParent makes the kernel kill the child if this program crashes or is killed.
func dieWithParent(cmd *exec.Cmd) { cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL} }
