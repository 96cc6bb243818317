//go:build !linux

package main

import "os/exec"

// dieWithParent needs Linux. Elsewhere only its context ends a child.
func dieWithParent(*exec.Cmd) {}
