//go:build !unix

package main

import (
	"io"
	"os/exec"
)

// detach does nothing, because this system cannot kill a process group.
func detach(*exec.Cmd) {}

// fromForeground returns in, because this system has no background jobs.
func fromForeground(in io.Reader) io.Reader { return in }
