package main

import "os/exec"

// killWithChildren does nothing on Windows, where cancellation kills only the shell.
func killWithChildren(*exec.Cmd) {}
