//go:build !linux

package fleet

import "os/exec"

// dieWithParent does nothing, because this system has no parent-death signal.
func dieWithParent(*exec.Cmd) {}
