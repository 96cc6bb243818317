package main

import (
	"os/exec"
	"syscall"
)

// dieWithParent covers a crash or kill -9 of this program.
func dieWithParent(cmd *exec.Cmd) { cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL} }
