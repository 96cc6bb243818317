package main

import "os/exec"

// killWithChildren does nothing here: only the shell is killed.
func killWithChildren(*exec.Cmd) {}
