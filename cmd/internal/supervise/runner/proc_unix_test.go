//go:build linux || darwin

package runner

import (
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
)

func TestProcessIsListedUntilItIsReaped(t *testing.T) {
	cmd := exec.Command("sleep", "1000")
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = cmd.Process.Kill() }()
	pid := cmd.Process.Pid
	session, _ := unix.Getsid(0)
	start := Processes{}.StartTime(pid)
	var listed procStat
	complete := scanProcesses(func(s procStat) {
		if s.pid == pid {
			listed = s
		}
	})
	want := procStat{pid: pid, ppid: os.Getpid(), pgrp: pid, session: session, state: listed.state, start: start}
	if !complete || listed != want || start == 0 || !listed.running() || isStopped(pid) {
		t.Fatalf("got %+v, complete %v; want the running process %+v", listed, complete, want)
	}
	groupRuns := func() bool {
		_, running := Processes{}.GroupMember(pid, start)
		return running
	}
	_ = cmd.Process.Signal(unix.SIGSTOP)
	poll.Until(t, time.Minute, "the process has stopped", func() bool { return isStopped(pid) && groupRuns() })
	_ = cmd.Process.Kill()
	poll.Until(t, time.Minute, "the zombie does not count as running", func() bool { return !groupRuns() })
	_ = cmd.Wait()
	if s, err := readStat(pid); err == nil && s.start == start {
		t.Errorf("got %+v after the process was reaped", s)
	}
}

// On macOS, a pipe answers the request for the foreground group of a terminal.
func TestPipeIsNoTerminal(t *testing.T) {
	var ends [2]int
	if err := openPipe(&ends); err != nil {
		t.Fatal(err)
	}
	defer closeAll(ends[:]...)
	if isControllingTerminal(ends[0]) {
		t.Error("a pipe counts as the controlling terminal")
	}
}
