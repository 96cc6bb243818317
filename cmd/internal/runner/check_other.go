//go:build !unix

package runner

import (
	"context"
	"os"
)

// Check runs a line with [Shell], and returns nil if the shell exits with 0. When the shell exits
// or ctx ends, Check kills the shell's process group, or only the shell on Windows.
func Check(ctx context.Context, line string, env []string) error {
	output, writer, err := os.Pipe()
	if err != nil {
		return err
	}
	explain := readCheckOutput(output)
	cmd := shellCommand(ctx, line)
	cmd.Env = env
	cmd.Stdout = writer
	cmd.Stderr = writer
	err = cmd.Run()
	_ = writer.Close()
	if cmd.Process != nil {
		_ = cmd.Cancel() // Usually no process is left.
	}
	return explain(err)
}
