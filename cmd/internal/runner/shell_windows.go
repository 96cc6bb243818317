package runner

import (
	"context"
	"os/exec"
	"syscall"
)

// Shell is the program that runs the line of a [Check].
const Shell = "cmd"

// shellCommand returns a command that runs a line. Its Cancel function kills only the shell.
func shellCommand(ctx context.Context, line string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, Shell)
	cmd.SysProcAttr = &syscall.SysProcAttr{CmdLine: Shell + ` /S /C "` + line + `"`} // The shell has its own rules for quotes.
	return cmd
}
