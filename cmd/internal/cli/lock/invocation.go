package lock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/agent"
	"github.com/treequorum/dmutex/cmd/internal/cli/exit"
	"github.com/treequorum/dmutex/cmd/internal/console"
	"github.com/treequorum/dmutex/cmd/internal/supervise/runner"
	"github.com/treequorum/dmutex/cmd/internal/supervise/systemd"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
	"github.com/treequorum/dmutex/transport/x/advice"
	"github.com/treequorum/dmutex/transport/x/async"
)

// invocation holds the state of one run of "dmutex lock".
type invocation struct {
	waitReport waitReport

	opts     *options
	files    stdio
	attended bool                 // A person reads standard error.
	program  string               // The path of the command, or empty if there is no command.
	messages *console.AsyncWriter // Writes to standard error without blocking.
	service  *systemd.Relay       // It is nil unless this process reports to systemd.
	asked    time.Time            // When the lock was first requested.
	firstTry time.Time            // When the first call was made, after any backoff.

	inputEnded <-chan struct{} // It is closed at the end of standard input, and nil with a command.

	ttl         time.Duration // The TTL that the leases have or will have. It is zero while it is unknown.
	isCrowded   bool          // This process had to wait for a processor when it began.
	interrupted bool          // A signal has asked this process to exit.
}

// notStartedError means that a lease ended before any work began under it. It is therefore safe to
// acquire the lock again.
type notStartedError struct{ error }

// run acquires the lock, runs the command, and releases the lock.
func run(ctx context.Context, opts *options, files stdio) error {
	began := time.Now()
	_ = os.Unsetenv(agent.SecretVariable) // No child may inherit it. Only an invalid name would fail.
	notifies := systemd.Expected() && systemd.IsMainProcess()
	opts.job.Asked = began
	err := runner.ReserveForLocks(len(opts.names), countTrue(notifies, opts.health.enabled()))
	if err != nil {
		return opts.reportMiss(ctx, &exit.Error{Status: exit.CannotRun, Err: err})
	}
	r := &invocation{opts: opts, files: files, attended: isAttended(files), asked: began, ttl: opts.ttl}
	if opts.isJob() { // After a reboot, the agent may listen a few seconds later than the job starts.
		r.waitReport.lastContact = r.asked
	}
	if err := r.prepareWork(); err != nil {
		return opts.reportMiss(ctx, err)
	}
	runner.SurviveBrokenPipes()
	r.messages = console.NewAsyncWriter(files.err)
	defer r.messages.Close()
	if notifies {
		if r.service, err = systemd.StartRelay(); err != nil {
			r.printf("warning: %v", advice.Add(err))
		}
		defer r.service.Close()
	}
	delay := time.Since(began) // The steps above take a few milliseconds.
	r.isCrowded = delay >= crowdedDelay
	r.crowdBackoff().wait(ctx, delay)
	r.firstTry = time.Now()
	return r.runUntilStarted(ctx)
}

// prepareWork finds the command. Without one, it begins to read standard input.
func (r *invocation) prepareWork() error {
	if len(r.opts.command) == 0 {
		if endsAtOnce(r.files.in) {
			return errNoInput()
		}
		r.inputEnded = notifyEOF(r.files.in)
		return nil
	}
	path, status, err := runner.Find(r.opts.command[0])
	if err != nil {
		return &exit.Error{Status: status, Err: err}
	}
	if err := cmp.Or(runner.CheckSandbox(), r.opts.health.checkSandbox()); err != nil {
		return &exit.Error{Status: exit.CannotRun, Err: fmt.Errorf("cannot supervise the command: %w", err)}
	}
	r.program = path
	return nil
}

// runUntilStarted acquires the locks until work has begun under them. After the end of --wait, or
// with --try, it makes a second attempt, but no third. A job with --try keeps asking for as long
// as it would for a slow agent, because the other hosts may have left it to this one.
func (r *invocation) runUntilStarted(ctx context.Context) error {
	for retries := 0; ; retries++ {
		err := r.acquireAndRun(ctx)
		if _, again := errors.AsType[notStartedError](err); !again {
			return err
		}
		mustRun := r.opts.isJob() && r.outlastsSlowness()
		if retries > 0 && r.waitIsOver() && !mustRun {
			return gaveUpBeforeStart(err)
		}
		r.service.SetRole(systemd.Standby)
		r.reportRetry(err)
		if r.opts.isJob() {
			began := time.Now()
			delay := r.beginAgainDelay(retries)
			if !async.Sleep(ctx, delay) {
				return ctx.Err()
			}
			r.crowdBackoff().wait(ctx, time.Since(began)-delay)
		}
	}
}

// beginAgainDelay returns the delay before a job is requested again. Without --wait, a job may
// wait for wire.MaxJobWait.
func (r *invocation) beginAgainDelay(retries int) time.Duration {
	if r.opts.wait == nil {
		return client.OverloadDelay(retries, wire.MaxJobWait)
	}
	return client.OverloadDelay(retries, r.waitLeft())
}

// gaveUpBeforeStart returns the error for a lease that has ended unused, if the lock may not be
// requested again.
func gaveUpBeforeStart(loss error) error {
	return exit.Unavailablef("%s; nothing has started under the lock", console.Escape(loss.Error()))
}

// countTrue returns the number of conditions that are true.
func countTrue(conditions ...bool) (n int) {
	for _, condition := range conditions {
		if condition {
			n++
		}
	}
	return n
}

// acquireAndRun acquires each lock once, and works under the leases.
func (r *invocation) acquireAndRun(ctx context.Context) error {
	command := &runner.Config{
		Path:   r.program,
		Args:   r.opts.command,
		Stdin:  r.files.in,
		Stdout: r.files.out,
		Stderr: r.files.err,
	}
	if r.program != "" {
		defer runner.Prepare(command)()
	}
	signals, stop := runner.Signals()
	defer stop()
	waiting, stopWaiting := r.cancelOnSignal(ctx, signals)
	leases, err := r.acquireDespiteCrowd(waiting)
	if sig := stopWaiting(); sig != nil {
		r.interrupted = true
		err = exit.BySignal(sig)
	}
	switch {
	case err != nil:
		leases.discardAttempt()
		leases.release(ctx, nil)
		return r.opts.applyBusyStatus(err)
	case r.program == "":
		return r.holdUntilEOF(ctx, leases, signals)
	}
	command.Signals = signals
	return r.runCommand(ctx, leases, command)
}

// cancelOnSignal returns a context that is canceled when a signal other than a reload arrives. The
// function stop ends the monitoring and returns that signal, or nil.
func (r *invocation) cancelOnSignal(
	ctx context.Context,
	signals <-chan os.Signal,
) (_ context.Context, stop func() os.Signal) {
	ctx, cancel := context.WithCancel(ctx)
	received := make(chan os.Signal, 1)
	go func() {
		defer close(received)
		for ctx.Err() == nil {
			select {
			case sig := <-signals:
				if !r.opts.isReload(sig) {
					received <- sig
					cancel()
				}
			case <-ctx.Done():
			}
		}
	}()
	return ctx, func() os.Signal {
		cancel()
		return <-received
	}
}

// printf prints a message to standard error. It never blocks, so a slow reader cannot delay the
// handling of signals or of a lost lease.
func (r *invocation) printf(format string, args ...any) {
	_, _ = fmt.Fprintln(r.messages, advice.Prefix+advice.TrimPrefixes(fmt.Sprintf(format, args...)))
}
