package runner

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/treequorum/dmutex/transport/x/advice"
)

// Check runs a line with [Shell], and returns nil if the shell exits with 0. Otherwise the error
// has the exit status and a line of the output.
//
// All descendants of the shell are killed when the shell exits, when ctx ends, and when this
// process dies. Check returns when they are dead, or a second after they were killed.
func Check(ctx context.Context, line string, env []string) error {
	output, writer, err := os.Pipe()
	if err != nil {
		return err
	}
	explain := readCheckOutput(output)
	j, err := startCheck(line, env, writer)
	_ = writer.Close()
	if err != nil {
		return explain(fmt.Errorf("cannot start the check: %w", advice.Add(err)))
	}
	defer j.close()
	j.resume()
	select {
	case status := <-j.exited:
		if status != 0 {
			err = fmt.Errorf("exit status %d", status)
		}
	case <-ctx.Done():
		err = errors.New("the check was killed")
	}
	j.kill()
	j.awaitEmpty(checkCleanUpTime)
	return explain(err)
}

func startCheck(line string, env []string, output *os.File) (*job, error) {
	input, err := os.Open(os.DevNull)
	if err != nil {
		return nil, err
	}
	defer func() { _ = input.Close() }()
	return newShellJob(line, env, [3]*os.File{input, output, output})
}
