//go:build unix

package runner

import (
	"errors"
	"os"
	"runtime"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/treequorum/dmutex/cmd/internal/supervise/runner/machine"
)

// child represents the user's command within the guard.
type child struct {
	pid   int
	start uint64 // The start time of the process, which distinguishes it from a later one with the same ID.
	gate  int
	// events delivers messageStopped, and the events Exit and Empty.
	events chan message
}

// startChild creates the command's process in a new process group. The process waits on a pipe
// (see startGate), and executes the command only after open is called. It inherits the standard
// streams of this process.
func startChild(path string, argv, env []string) (*child, error) {
	var pipe [2]int
	if err := openPipe(&pipe); err != nil {
		return nil, err
	}
	c := &child{gate: pipe[1], events: make(chan message, 2)}
	started := make(chan error)
	go c.run(pipe[0], path, argv, env, started)
	err := <-started
	closeAll(pipe[0])
	if err != nil {
		closeAll(pipe[1])
		return nil, err
	}
	return c, nil
}

// run forks and then waits for the command. It stays on one thread, because the kernel sends the
// parent-death signal when the thread that forked exits.
func (c *child) run(gate int, path string, argv, env []string, started chan<- error) {
	runtime.LockOSThread()
	pid, err := startGate(gate, path, argv, env)
	if err != nil {
		started <- err
		return
	}
	c.pid = pid
	c.start = Processes{}.StartTime(pid)
	started <- nil
	c.wait()
	awaitOrphans(pid, c.start)
	c.events <- eventMessage(machine.Event{Kind: machine.Empty})
}

// wait reports the stops and the exit of the command. It also reaps the orphans that this process
// inherits meanwhile.
func (c *child) wait() {
	for {
		var ws unix.WaitStatus
		pid, err := unix.Wait4(-1, &ws, unix.WUNTRACED, nil)
		switch {
		case errors.Is(err, unix.EINTR):
		case err != nil: // There is no child, so the command was reaped elsewhere.
			c.events <- eventMessage(exitEvent(machine.BySignal, statusSignal+int(unix.SIGKILL)))
			return
		case pid != c.pid:
		case ws.Exited():
			c.events <- eventMessage(exitEvent(machine.ByItself, ws.ExitStatus()))
			return
		case ws.Signaled():
			c.events <- eventMessage(exitEvent(machine.BySignal, statusSignal+int(ws.Signal())))
			return
		default: // On macOS, the methods Stopped and StopSignal do not recognize SIGSTOP.
			c.events <- message{Kind: messageStopped, Signal: int32(uint8(ws >> 8))}
		}
	}
}

// open writes to the pipe on which the child waits, so that the child executes the command.
func (c *child) open() {
	_, _ = unix.Write(c.gate, []byte{1}) // If the child has died, wait reports that.
	closeAll(c.gate)
}

// wake continues the stopped processes of the command's group, so that they can handle a signal.
func (c *child) wake() {
	isStoppedMember := func(s procStat) bool { return s.pgrp == c.pid && s.state == 'T' }
	processes, complete := descendants(c.pid, os.Getpid())
	if !complete || slices.ContainsFunc(processes, isStoppedMember) {
		_ = unix.Kill(-c.pid, unix.SIGCONT)
	}
}
