//go:build unix

package runner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/treequorum/dmutex/dmutex/x/leaseclock"
	"github.com/treequorum/dmutex/transport/x/advice"
)

// checkPassed is the report of a check that has succeeded. Any other report describes a failure.
const checkPassed = "ok"

// Check runs a line with [Shell], and returns nil if the shell exits with 0. Otherwise the error
// has the exit status and a line of the output. ctx must have a deadline. Call Check only from
// [Config.WhileRunning], because [Run] reaps its helper process.
//
// The helper process kills all descendants of the shell when the shell exits, when ctx ends, and
// when this process dies. Check returns when they are dead, or a second after the end of ctx.
func Check(ctx context.Context, line string, env []string) error {
	deadline, _ := ctx.Deadline()
	helper, err := startCheck(line, env, leaseclock.Now()+time.Until(deadline))
	if err != nil {
		return fmt.Errorf("cannot start the check: %w", advice.Add(err))
	}
	defer func() { _ = helper.Close() }()
	defer context.AfterFunc(ctx, func() {
		_, _ = helper.Write([]byte{0}) // If this fails, the helper has exited.
		_ = helper.SetReadDeadline(time.Now().Add(checkCleanUpTime))
	})()
	report, _ := io.ReadAll(io.LimitReader(helper, maxCheckOutput)) // After an error, the report is empty.
	if string(report) == checkPassed {
		return nil
	}
	return errors.New(cmp.Or(string(report), "the check was killed"))
}

// startCheck starts the helper process of a check, and returns a socket that is connected to its
// standard input and output. The Go runtime can write to standard error, as with GODEBUG, so that
// stream must stay out of the report.
func startCheck(line string, env []string, deadline time.Duration) (*os.File, error) {
	if err := checkRoomForHelper(); err != nil {
		return nil, err
	}
	ends, err := newSocketPair(unix.SOCK_STREAM)
	if err != nil {
		return nil, err
	}
	defer closeAll(ends[1])
	if err = unix.SetNonblock(ends[0], true); err == nil { // Package os then waits without a thread.
		const closed = ^uintptr(0) // The runtime of the helper opens /dev/null in its place.
		theirs := uintptr(ends[1])
		_, err = spawn([]string{checkArgument, deadline.String(), line}, env, [3]uintptr{theirs, theirs, closed}, nil)
	}
	if err != nil {
		closeAll(ends[0])
		return nil, err
	}
	return os.NewFile(uintptr(ends[0]), "check"), nil
}

// runCheck is the main function of the helper process of a check. The arguments are the deadline
// and the line. Any input, or its end, cancels the check. The report goes to standard output.
func runCheck(args []string, stderr io.Writer) int {
	if len(args) != 2 {
		return refuseDirectCall(stderr)
	}
	deadline, err := time.ParseDuration(args[0])
	if err != nil {
		return refuseDirectCall(stderr)
	}
	limitProcessors()
	// This process must outlive the check, even after "killall dmutex" or a signal to the service.
	setProcessName("dmutex-check")
	_, stop := Signals()
	defer stop()
	// The timeout is needed only if the process that called Check is stopped.
	ctx, cancel := context.WithTimeout(context.Background(), deadline+checkCleanUpTime-leaseclock.Now())
	defer cancel()
	go func() {
		_, _ = os.Stdin.Read(make([]byte, 1))
		cancel()
	}()
	report := checkPassed
	if err := superviseCheck(ctx, args[1], deadline); err != nil {
		report = advice.Add(err).Error()
	}
	_, _ = os.Stdout.WriteString(report)
	return 0
}

// superviseCheck runs the shell until it exits or ctx ends, and then kills all of its descendants.
func superviseCheck(ctx context.Context, line string, deadline time.Duration) error {
	const lastResort = 10 * time.Second
	if err := cmp.Or(becomeSubreaper(), Reserve(blockingCalls, 0)); err != nil {
		return err
	}
	output, writer, err := os.Pipe()
	if err != nil {
		return err
	}
	explain := readCheckOutput(output)
	cmd := shellCommand(ctx, line)
	cmd.Stdout = writer
	cmd.Stderr = writer
	err = cmd.Start()
	_ = writer.Close()
	if err != nil {
		return explain(err)
	}
	deadman, _ := newDeadman(cmd.Process.Pid, deadline+lastResort) // Run has warned if the kernel does not provide it.
	defer deadman.disarm()
	err = cmd.Wait()
	for hasOrphans(cmd.Process.Pid, 0) { // The shell is reaped, so a process with its ID is a later one.
		killAll(cmd.Process.Pid, os.Getpid())
		time.Sleep(5 * time.Millisecond) // Nothing announces a process that was forked meanwhile.
	}
	return explain(err)
}
