//go:build slow

package main

import (
	"os"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/treequorum/dmutex/cmd/internal/lab/pty"
)

// readUntil reads from a terminal until text has appeared, and returns what it has read.
func readUntil(t testing.TB, person *os.File, text string) string {
	t.Helper()
	if err := person.SetReadDeadline(time.Now().Add(time.Minute)); err != nil {
		t.Fatal(err)
	}
	var seen strings.Builder
	for buffer := make([]byte, 4096); !strings.Contains(seen.String(), text); {
		n, err := person.Read(buffer)
		if err != nil {
			t.Fatalf("wait for %q: %v; the terminal has received %q", text, err, seen.String())
		}
		seen.Write(buffer[:n])
	}
	return seen.String()
}

func TestDemoAtATerminal(t *testing.T) {
	const leaveAltScreen, showCursor = "\x1b[?1049l", "\x1b[?25h"
	green := regexp.MustCompile(`\x1b\[([0-9]+;)*32[;m]`)
	for noColor, wantColor := range map[string]bool{"": true, "yes": false} {
		t.Run("NO_COLOR="+noColor, func(t *testing.T) {
			t.Parallel()
			person, program := pty.Open(t)
			modes := func() unix.Termios {
				modes, err := unix.IoctlGetTermios(int(program.Fd()), unix.TCGETS)
				if err != nil {
					t.Fatal(err)
				}
				return *modes
			}
			before := modes()
			cmd := lab(t, "demo", "--nodes", "3", "--for", "60s")
			cmd.Env = append(cmd.Env, "TERM=xterm-256color", "NO_COLOR="+noColor)
			cmd.Stdin, cmd.Stdout, cmd.Stderr = program, program, program
			cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
			if err := cmd.Start(); err != nil {
				t.Fatal(err)
			}
			if screen := readUntil(t, person, "grants from"); green.MatchString(screen) != wantColor {
				t.Errorf("want color: %v; the terminal has received %q", wantColor, screen)
			}
			children := childrenOf(t, cmd.Process.Pid)
			if len(children) != 3 || modes() == before {
				t.Errorf("the demo has the children %v and the modes %+v, want 3 children and raw mode", children, modes())
			}

			if _, err := person.WriteString("\x03"); err != nil {
				t.Fatal(err)
			}
			rest := readUntil(t, person, "interrupted")
			_ = cmd.Wait() // The exit status is checked below.
			if got := cmd.ProcessState.ExitCode(); got != exitInterrupted {
				t.Errorf("exit status %d, want %d", got, exitInterrupted)
			}
			if modes() != before || !strings.Contains(rest, leaveAltScreen) || !strings.Contains(rest, showCursor) {
				t.Errorf("the terminal was not restored: its modes are %+v, and it has received %q", modes(), rest)
			}
			awaitDeath(t, children)
		})
	}
}
