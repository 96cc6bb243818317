package main

import (
	"bufio"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/stall"
)

// childrenOf lists the live children of pid.
func childrenOf(t testing.TB, pid int) []string {
	t.Helper()
	stats, err := filepath.Glob("/proc/[0-9]*/stat")
	if err != nil {
		t.Fatal(err)
	}
	var children []string
	for _, path := range stats {
		text, err := os.ReadFile(path)
		if err != nil {
			continue // gone meanwhile
		}
		// pid (name) state ppid ...
		_, rest, _ := strings.Cut(string(text), ") ")
		if fields := strings.Fields(rest); len(fields) > 1 && fields[1] == fmt.Sprint(pid) {
			children = append(children, filepath.Dir(path))
		}
	}
	return children
}

// lives reports whether the process of a directory in /proc still runs the demo;
// a zombie has no command line.
func lives(dir string) bool {
	text, err := os.ReadFile(filepath.Join(dir, "cmdline"))
	return err == nil && strings.Contains(string(text), "demo\x00agent")
}

// TestProgramLeavesNothingBehind ends the parent in the ways that it can end.
func TestProgramLeavesNothingBehind(t *testing.T) {
	if testing.Short() {
		t.Skip("runs real processes for several seconds")
	}
	for _, tc := range []struct {
		sig    syscall.Signal
		status int // -1: killed by the signal
	}{{syscall.SIGINT, 130}, {syscall.SIGTERM, 130}, {syscall.SIGKILL, -1}} {
		t.Run(tc.sig.String(), func(t *testing.T) {
			t.Parallel()
			stall.Try(t, func(t testing.TB) {
				cmd := program(t, "demo", "--nodes", "3", "--for", "60s")
				cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
				out, err := cmd.StdoutPipe()
				if err != nil {
					t.Fatal(err)
				}
				if err := cmd.Start(); err != nil {
					t.Fatal(err)
				}
				for lines := bufio.NewScanner(out); lines.Scan(); {
					if strings.Contains(lines.Text(), "first to have the lock") {
						break
					}
				}
				children := childrenOf(t, cmd.Process.Pid)
				if len(children) != 3 {
					t.Errorf("it has the children %v, want 3", children)
				}
				whom := cmd.Process.Pid
				if tc.sig == syscall.SIGINT {
					whom = -whom // a terminal interrupts all
				}
				if err := syscall.Kill(whom, tc.sig); err != nil {
					t.Fatal(err)
				}
				_ = cmd.Wait() // the status tells
				if got := cmd.ProcessState.ExitCode(); got != tc.status {
					t.Errorf("exit status %d, want %d", got, tc.status)
				}
				awaitDeath(t, children)
			})
		})
	}
}

// awaitDeath gives the kernel a moment.
func awaitDeath(t testing.TB, dirs []string) {
	t.Helper()
	poll := time.NewTicker(10 * time.Millisecond)
	defer poll.Stop()
	limit := time.After(30 * time.Second)
	for _, dir := range dirs {
		for lives(dir) {
			select {
			case <-poll.C:
			case <-limit:
				t.Fatalf("%s still lives 30s after its parent", dir)
			}
		}
	}
}
