//go:build unix

package runner

import (
	"context"
	"os/exec"
	"syscall"
)

// Shell is the program that runs the line of a [Check].
const Shell = "/bin/sh"

// shellPrefix is what users write before a line of [Shell] to make it a command.
const shellPrefix = "sh -c"

// shellCommand returns a command that runs a line in a new process group. Its Cancel function kills
// the group.
func shellCommand(ctx context.Context, line string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, Shell, "-c", line)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	return cmd
}
