package fleet

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"sync"
)

// maxStderr is how many bytes at the end of a process's standard error are recorded.
const maxStderr = 2 << 10

// launcher starts all processes from one operating system thread that lives as long as the
// launcher. Linux sends the parent-death signal when the starting thread exits, not the process, so
// that thread must not be one that the Go runtime may end.
type launcher struct{ jobs chan func() }

// newLauncher returns a launcher. Close it after its last process has exited.
func newLauncher() *launcher {
	l := &launcher{jobs: make(chan func())}
	go func() {
		runtime.LockOSThread() // The thread stays locked, so it exits with the goroutine.
		for job := range l.jobs {
			job()
		}
	}()
	return l
}

// close ends the thread. On Linux this kills the processes that it has started.
func (l *launcher) close() { close(l.jobs) }

// start starts cmd. If log is not nil, it receives a copy of the standard error.
func (l *launcher) start(cmd *exec.Cmd, log io.WriteCloser) (*Process, error) {
	p := &Process{cmd: cmd, done: make(chan struct{})}
	cmd.Stderr = &p.stderr
	if log != nil {
		cmd.Stderr = io.MultiWriter(&p.stderr, log)
	}
	allowSignals(cmd)
	dieWithParent(cmd)
	started := make(chan error)
	l.jobs <- func() { started <- cmd.Start() }
	if err := <-started; err != nil {
		return nil, fmt.Errorf("start %s: %w", strings.Join(cmd.Args, " "), err)
	}
	go func() {
		defer close(p.done)
		_ = cmd.Wait() // ProcessState carries the same information.
		if log != nil {
			_ = log.Close()
		}
	}()
	return p, nil
}

// Process is a started program. It is safe for concurrent use.
type Process struct {
	cmd    *exec.Cmd
	stderr tail
	done   chan struct{}
}

// PID returns the process ID.
func (p *Process) PID() int { return p.cmd.Process.Pid }

// Done returns a channel that is closed when the process has exited and no other process holds its
// standard error open.
func (p *Process) Done() <-chan struct{} { return p.done }

// Status waits for Done and returns the exit status, or -1 if a signal killed the process.
func (p *Process) Status() int {
	<-p.done
	return p.cmd.ProcessState.ExitCode()
}

// Stderr returns the end of what the process has written to standard error so far.
func (p *Process) Stderr() string { return p.stderr.text() }

// failure describes an unexpected exit.
func (p *Process) failure() error {
	stderr := p.Stderr()
	for _, taken := range []string{
		"another process listens there", // The port for peers is in use.
		" is taken",                     // The port of the API is in use.
	} {
		if strings.Contains(stderr, taken) {
			return fmt.Errorf("%w: %s", errPortTaken, stderr)
		}
	}
	return fmt.Errorf("%v: %s", p.cmd.ProcessState, stderr)
}

// Signal sends a signal. Its error matches [os.ErrProcessDone] when the process is dead.
func (p *Process) Signal(s os.Signal) error { return sendSignal(p.cmd.Process, s) }

// Kill kills the process, even if it is paused, and waits for Done.
func (p *Process) Kill() error {
	if err := p.Signal(os.Kill); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return err
	}
	return p.wait(context.Background())
}

// wait waits for Done, for at most endTime.
func (p *Process) wait(ctx context.Context) error {
	tooSlow := fmt.Errorf("process %d did not exit within %v", p.PID(), endTime)
	ctx, cancel := context.WithTimeoutCause(ctx, endTime, tooSlow)
	defer cancel()
	select {
	case <-p.done:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// tail keeps the end of what is written to it.
type tail struct {
	mu  sync.Mutex
	end []byte
}

// Write never fails.
func (t *tail) Write(p []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.end = append(t.end, p...)
	if excess := len(t.end) - maxStderr; excess > 0 {
		t.end = append(t.end[:0], t.end[excess:]...)
	}
	return len(p), nil
}

// text returns the recorded bytes without surrounding white space.
func (t *tail) text() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return strings.TrimSpace(string(t.end))
}
