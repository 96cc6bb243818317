package simcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/treequorum/dmutex/node/lab/mutant"
)

// errNotInstrumented reports that the command needs a mutant, which this build does not contain.
var errNotInstrumented = errors.New("this build contains no mutants")

// checkMutant returns an error if this build cannot run with the named mutant, if there is one.
func checkMutant(name string) error {
	if name == "" {
		return nil
	}
	if err := mutant.Check(name); err != nil {
		return err
	}
	if !mutant.Instrumented() {
		return errNotInstrumented
	}
	return nil
}

// runInstrumented builds dmutexlab with the mutants, and runs the command in that build. It returns
// the exit status, and an error if the program could not report its own failure.
func runInstrumented(ctx context.Context, args []string, stdout, stderr io.Writer) (int, error) {
	dir, err := os.MkdirTemp("", "dmutexlab")
	if err != nil {
		return 1, err
	}
	defer os.RemoveAll(dir)
	program, err := buildInstrumented(ctx, dir)
	if err != nil {
		return 1, err
	}
	cmd := exec.CommandContext(ctx, program, append([]string{"sim"}, args...)...)
	cmd.Stdout = stdout
	cmd.Stderr = stderr
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) } // It prints a summary.
	err = cmd.Run()
	if cmd.ProcessState == nil || !cmd.ProcessState.Exited() {
		return 1, err
	}
	return cmd.ProcessState.ExitCode(), nil
}

// buildInstrumented builds dmutexlab with the mutants in dir, and returns the path of the program.
func buildInstrumented(ctx context.Context, dir string) (string, error) {
	overlay, err := mutant.WriteOverlay(dir, "")
	if err != nil {
		return "", err
	}
	build := exec.CommandContext(ctx, "go", "build", "-overlay", overlay, "-o", dir,
		"github.com/treequorum/dmutex/cmd/dmutexlab")
	if output, err := build.CombinedOutput(); err != nil {
		return "", fmt.Errorf("cannot build the mutants: %w\n%s", err, output)
	}
	return filepath.Join(dir, "dmutexlab"), nil
}
