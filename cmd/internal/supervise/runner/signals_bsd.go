//go:build unix && !linux

package runner

import (
	"os"
	"os/signal"
	"time"

	"golang.org/x/sys/unix"
)

// On this system, Go can neither block a signal nor restore its default action.

// stopSignal returns the signal that suspends this process.
func stopSignal(unix.Signal) (_ unix.Signal, restore func()) { return unix.SIGSTOP, func() {} }

// takeFromBackground moves the group of this process to the foreground. It ignores SIGTTOU, which
// the kernel would otherwise send to the group.
func (t *terminal) takeFromBackground() {
	signal.Ignore(unix.SIGTTOU)
	defer signal.Notify(t.signals, unix.SIGTTOU)
	_ = unix.IoctlSetPointerInt(t.fd, unix.TIOCSPGRP, t.group)
}

// Die kills this process with the signal in d, if that is SIGHUP, SIGINT or SIGTERM. The Go runtime
// does not die of other signals, so only the exit status can show those.
func Die(d Death) {
	if d.Signal != unix.SIGHUP && d.Signal != unix.SIGINT && d.Signal != unix.SIGTERM {
		return
	}
	signal.Reset(d.Signal)
	target := os.Getpid()
	if d.Job {
		target = 0
	}
	_ = unix.Kill(target, d.Signal)
	time.Sleep(time.Second) // Another thread may receive the signal.
}
