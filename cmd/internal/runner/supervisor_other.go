//go:build !unix

package runner

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"time"

	"github.com/treequorum/dmutex/transport/async"
)

// Helper returns false, because Run starts no helper processes on this system.
func Helper([]string, io.Writer) (status int, is bool) { return 0, false }

// Reserve does nothing on this system.
func Reserve(_, _ int) error { return nil }

// Run runs a command under a lease and blocks until the command has exited. If the lease is lost,
// only the command itself is terminated, not its descendants.
func Run(cfg *Config) (Result, error) {
	if async.IsClosed(cfg.Lease.Stopping()) {
		return Result{Stopped: true, NotStarted: true}, nil
	}
	cmd := &exec.Cmd{Path: cfg.Path, Args: cfg.Args, Env: cfg.Env, Stdin: cfg.Stdin, Stdout: cfg.Stdout, Stderr: cfg.Stderr}
	if err := cmd.Start(); err != nil {
		return Result{Status: statusCannotExecute}, fmt.Errorf("command %q cannot be executed: %w", cfg.Args[0], err)
	}
	exited := make(chan int, 1)
	go func() {
		_ = cmd.Wait() // ProcessState has the result.
		exited <- cmd.ProcessState.ExitCode()
	}()
	return supervise(cfg, cmd.Process, exited), nil
}

// supervise enforces the lease until the command has exited.
func supervise(cfg *Config, process *os.Process, exited <-chan int) Result {
	var result Result
	w := schedule{grace: cfg.Grace, stopTimeout: cfg.StopTimeout, limit: cfg.Limit}
	lost := cfg.Lease.Lost()
	stopping := cfg.Lease.Stopping()
	watch := watcher{cfg: cfg}
	defer watch.close()
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		switch w.step(Now(), cfg.Lease.Deadline()) {
		case actTerminate:
			_ = process.Signal(os.Interrupt)
		case actKill:
			_ = process.Kill()
		case actNothing:
		}
		watch.update(!w.ending)
		timer.Reset(w.wait(Now(), cfg.Lease.Deadline(), cfg.Tick))
		select {
		case <-timer.C:
		case status := <-exited:
			result.Status = status
			result.TerminatedAt = w.terminatedAt
			result.Overdue = w.overdue
			result.Stopped = !w.overdue && w.healthy && cfg.holdsLease()
			if !w.overdue && !result.Stopped {
				result.Lost = w.ending || Now() >= cfg.Lease.Deadline()
			}
			result.stopSignals(cfg.Signals)
			return result
		case sig := <-cfg.Signals:
			result.noteSignal(sig)
			watch.noteSignal(sig)
			_ = process.Signal(sig)
		case <-lost:
			lost = nil
			w.killNow(Now())
		case <-stopping:
			stopping = nil
			if w.stop(Now()) {
				_ = process.Signal(os.Interrupt)
			}
		}
	}
}
