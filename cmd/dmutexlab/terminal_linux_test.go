//go:build slow

package main

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// openTerminal returns both ends of a pseudo-terminal of 80 by 24 cells.
func openTerminal(t *testing.T) (person, program *os.File) {
	t.Helper()
	fd, err := unix.Open("/dev/ptmx", unix.O_RDWR|unix.O_NOCTTY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		t.Skipf("this machine has no pseudo-terminals: %v", err)
	}
	person = os.NewFile(uintptr(fd), "/dev/ptmx")
	t.Cleanup(func() { person.Close() })
	n, err := unix.IoctlGetInt(fd, unix.TIOCGPTN)
	if err == nil {
		err = unix.IoctlSetPointerInt(fd, unix.TIOCSPTLCK, 0)
	}
	if err == nil {
		err = unix.IoctlSetWinsize(fd, unix.TIOCSWINSZ, &unix.Winsize{Col: 80, Row: 24})
	}
	if err == nil {
		program, err = os.OpenFile(fmt.Sprint("/dev/pts/", n), os.O_RDWR|syscall.O_NOCTTY, 0)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { program.Close() })
	return person, program
}

// readUntil reads from a terminal until text has appeared, and returns what it has read.
func readUntil(t *testing.T, person *os.File, text string) string {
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
			person, program := openTerminal(t)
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
