package runner

import (
	"context"
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
	"github.com/treequorum/dmutex/dmutex/x/leaseclock"
)

func TestStatusIsThatOfTheCommand(t *testing.T) {
	dir := t.TempDir()
	write := func(name, text string, mode os.FileMode) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte(text), mode); err != nil {
			t.Fatal(err)
		}
		return path
	}
	plain := write("plain", "exit 5\n", 0o755)
	foreign := write("foreign", "\x7fELF\x00\x00\n", 0o755)
	tests := []struct {
		name string
		args []string
		want int
	}{
		{"success", []string{"true"}, 0},
		{"failure", []string{"sh", "-c", "exit 7"}, 7},
		{"killed by TERM", []string{"sh", "-c", "kill -TERM $$"}, 143},
		{"killed by KILL", []string{"sh", "-c", "kill -KILL $$"}, 137},
		{"a script without #!", []string{plain}, 5},
		{"a program for another machine", []string{foreign}, 126},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			start(t, subjectOptions{}, test.args...).want(test.want, false)
		})
	}
}

func TestStreamsAndDescriptorsPass(t *testing.T) {
	t.Parallel()
	r, w := pipe(t)
	s := start(t, subjectOptions{extra: []*os.File{w}}, "sh", "-c", `read x; echo "got $x"; echo fd >&5; ls /proc/self/fd | wc -l`)
	_ = w.Close()
	if _, err := io.WriteString(s.stdin, "hello\n"); err != nil {
		t.Fatal(err)
	}
	s.wantLine("got hello")
	plain := exec.Command("sh", "-c", "ls /proc/self/fd | wc -l")
	plain.ExtraFiles = []*os.File{os.Stdin} // It takes the place of descriptor 5.
	out, err := plain.Output()
	if err != nil {
		t.Fatal(err)
	}
	if got, want := s.line(), strings.TrimSpace(string(out)); got != want {
		t.Errorf("the command has %s descriptors, want %s as without a lease", got, want)
	}
	s.want(0, false)
	if text, err := io.ReadAll(r); err != nil || string(text) != "fd\n" {
		t.Errorf("descriptor 5 got %q (%v), want %q", text, err, "fd\n")
	}
}

// The command receives SIGTERM two grace periods before the deadline, and no SIGKILL if it exits.
func TestCommandGetsTermInTime(t *testing.T) {
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		s := startCatcher(t, subjectOptions{grace: 500 * time.Millisecond}, "TERM:0")
		deadline := leaseclock.Now() + 1500*time.Millisecond
		s.expireAt(deadline, s.group().ID)
		s.wantLine("TERM")
		o := s.want(0, true)
		s.wantNotBefore(o.at, deadline-2*s.grace)
		if o.at >= deadline {
			stall.Timing(t).Errorf("the result came %v after the deadline", o.at-deadline)
		}
	})
}

// A command that ignores SIGTERM is dead by the deadline, and so are its descendants inside and
// outside its group.
func TestStubbornCommandIsKilledBeforeTheDeadline(t *testing.T) {
	t.Parallel()
	stall.Repeat(t, func(t *testing.T) {
		exe, err := os.Executable()
		if err != nil {
			t.Fatal(err)
		}
		const grace = 500 * time.Millisecond
		script := `trap '' TERM
(while :; do sleep 1000; done) & echo $!
` + modeVariable + `=` + modeEscape + ` ` + exe + ` &
echo $$
while :; do sleep 1000; done`
		s := start(t, subjectOptions{grace: grace}, "sh", "-c", script)
		pids := []int{s.number(), s.number(), s.number()} // The last two arrive in either order.
		for _, pid := range pids {
			if !runs(pid) {
				t.Fatalf("process %d of %v does not run", pid, pids)
			}
		}
		deadline := leaseclock.Now() + 2*grace + 100*time.Millisecond
		s.expireAt(deadline, pids...)
		s.wantNotBefore(s.want(0, true).at, deadline-grace)
		s.wantDead("the result", pids...)
	})
}

// stubbornChild is a command whose child ignores SIGTERM and prints its own ID.
const stubbornChild = `(trap '' TERM; exec sh -c 'echo $$; exec sleep 1000') & wait`

// The supervisor waits for a grandchild that outlives the command.
func TestGrandchildIsWaitedForWhenTheLockIsLost(t *testing.T) {
	t.Parallel()
	stall.Repeat(t, func(t *testing.T) {
		s := start(t, subjectOptions{grace: 400 * time.Millisecond}, "sh", "-c", stubbornChild)
		child := s.number()
		g := s.group()
		deadline := leaseclock.Now() + time.Second
		s.expireAt(deadline, g.ID, child)
		s.wantNotBefore(s.want(0, true).at, deadline-s.grace)
		s.wantDead("the result", g.ID, child)
	})
}

// The caller releases the lock when Run returns. A grandchild must be dead by then, even if the
// command was terminated under a healthy lease.
func TestGrandchildIsWaitedForUnderAHealthyLease(t *testing.T) {
	t.Parallel()
	t.Run("drain", func(t *testing.T) {
		t.Parallel()
		stall.Repeat(t, func(t *testing.T) {
			s := start(t, subjectOptions{}, "sh", "-c", stubbornChild)
			g, child := s.group(), s.number()
			s.send("closing")
			poll.UntilFinal(t, patience, "the command is dead", func() bool { return !runs(g.ID) })
			stall.Sleep(100 * time.Millisecond) // A supervisor that does not wait has returned by now.
			lost := leaseclock.Now()
			s.send("lost")
			s.wantKilled("the loss", child)
			s.wantNotBefore(s.want(0, true).at, lost)
		})
	})
	t.Run("limit", func(t *testing.T) {
		t.Parallel()
		stall.Repeat(t, func(t *testing.T) {
			stall.Try(t, func(t testing.TB) {
				limit := leaseclock.Now() + startTime
				s := start(t, subjectOptions{limit: limit, stop: testGrace}, "sh", "-c", stubbornChild)
				s.expiring = true // A stall can delay the command's start beyond the limit.
				child := s.number()
				time.Sleep(limit + testGrace - leaseclock.Now())
				s.wantKilled("the limit and the stop timeout", child)
				s.wantNotBefore(s.result().at, limit+testGrace)
			})
		})
	})
}

func TestDaemonOutlivesANormalExit(t *testing.T) {
	t.Parallel()
	s := start(t, subjectOptions{}, "sh", "-c", `setsid sleep 100 >/dev/null 2>&1 & echo $!; exit 0`)
	pid := s.number()
	s.want(0, false)
	if !runs(pid) {
		t.Error("the background process was ended")
	}
	_ = syscall.Kill(pid, syscall.SIGKILL)
}

// If a signal kills the command, its descendants are terminated, even those outside its group.
func TestSignaledCommandLeavesNothing(t *testing.T) {
	t.Parallel()
	stall.Repeat(t, func(t *testing.T) {
		stall.Try(t, func(t testing.TB) {
			exe, err := os.Executable()
			if err != nil {
				t.Fatal(err)
			}
			s := start(t, subjectOptions{grace: longGrace}, "sh", "-c", `(trap '' TERM; while :; do sleep 1000; done) & echo $!
`+modeVariable+`=`+modeEscape+` `+exe+` &
while :; do sleep 1000; done`)
			pids := []int{s.number(), s.number()}
			s.signal(syscall.SIGTERM)
			// The deadline shortens the wait for the process that ignores SIGTERM.
			s.expireAt(leaseclock.Now()+1500*time.Millisecond, pids...)
			s.want(143, false)
			s.wantDead("the result", pids...)
		})
	})
}

func TestRenewalsKeepTheCommandRunning(t *testing.T) {
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		const lease = 1500 * time.Millisecond
		s := start(t, subjectOptions{lease: lease, grace: 100 * time.Millisecond}, "sh", "-c", `read x; exit 4`)
		began := leaseclock.Now()
		renew := time.NewTicker(100 * time.Millisecond)
		defer renew.Stop()
		for leaseclock.Now() < began+2*lease {
			<-renew.C
			s.setDeadline(leaseclock.Now() + lease)
		}
		_ = s.stdin.Close()
		s.want(4, false)
	})
}

// A renewal does not cancel a termination that has begun.
func TestRenewalAfterTermComesTooLate(t *testing.T) {
	t.Parallel()
	stall.Repeat(t, func(t *testing.T) {
		stall.Try(t, func(t testing.TB) {
			const grace = 500 * time.Millisecond
			s := startCatcher(t, subjectOptions{grace: grace}, "TERM")
			deadline := leaseclock.Now() + 2*grace + 100*time.Millisecond
			s.expireAt(deadline, s.group().ID)
			s.wantLine("TERM")
			s.setDeadline(deadline + time.Hour)
			s.wantNotBefore(s.want(0, true).at, deadline-grace)
		})
	})
}

// startStubborn starts a command with a child in another session. SIGTERM terminates neither
// process, because the command ignores it and the child is outside the group. startStubborn returns
// the IDs of both processes.
func startStubborn(t testing.TB, o subjectOptions) (*subject, []int) {
	t.Helper()
	s := start(t, o, "sh", "-c", `trap '' TERM; `+modeVariable+`=`+modeEscape+` "$0" & echo $$; exec sleep 1000`, os.Args[0])
	return s, []int{s.number(), s.number()}
}

func TestLossKillsAtOnce(t *testing.T) {
	t.Parallel()
	stall.Repeat(t, func(t *testing.T) {
		s, pids := startStubborn(t, subjectOptions{grace: hugeGrace})
		s.send("lost")
		s.wantKilled("the loss", pids...)
		s.want(0, true)
	})
}

func TestDrainSendsTermFirst(t *testing.T) {
	t.Parallel()
	s := startCatcher(t, subjectOptions{}, "TERM:3")
	s.send("closing")
	s.wantLine("TERM")
	s.wantStopped()
}

func TestDrainKillsByTheDeadline(t *testing.T) {
	t.Parallel()
	stall.Repeat(t, func(t *testing.T) {
		stall.Try(t, func(t testing.TB) {
			s := startCatcher(t, subjectOptions{grace: longGrace}, "TERM")
			deadline := leaseclock.Now() + 1200*time.Millisecond
			s.expireAt(deadline, s.group().ID)
			s.send("closing")
			s.wantLine("TERM")
			s.wantNotBefore(s.want(0, true).at, deadline-s.grace)
		})
	})
}

func TestStoppedCommandIsKilled(t *testing.T) {
	t.Parallel()
	stall.Repeat(t, func(t *testing.T) {
		s := start(t, subjectOptions{}, "sh", "-c", `echo $$; kill -STOP $$; exit 1`)
		pid := s.number()
		poll.Until(t, patience, "the command has stopped itself", func() bool { return stateOf(pid) == 'T' })
		deadline := leaseclock.Now() + 600*time.Millisecond
		s.expireAt(deadline, pid)
		s.wantNotBefore(s.want(0, true).at, deadline-2*s.grace)
	})
}

// A stopped command is continued, so that it can handle SIGTERM.
func TestStoppedCommandSeesTerm(t *testing.T) {
	t.Parallel()
	s := startCatcher(t, subjectOptions{}, "TERM:0")
	g := s.group()
	if err := syscall.Kill(g.ID, syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	poll.Until(t, patience, "the command has stopped", func() bool { return stateOf(g.ID) == 'T' })
	s.send("closing")
	s.wantLine("TERM")
	s.wantStopped()
}

func TestStopBeforeTheRegistrationPreventsTheStart(t *testing.T) {
	t.Parallel()
	stall.Repeat(t, func(t *testing.T) {
		s := start(t, subjectOptions{manual: true}, "echo", "ran")
		s.group()
		s.send("closing\ngo")
		s.wantStopped()
		s.wantLine("")
	})
}

// On a busy host, the start of the guard can take longer than a short TTL.
func TestSlowGuardUsesTheLatestDeadline(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		signal    unix.Signal
		extension time.Duration
		output    string
		lost      bool
	}{
		"renewed":     {extension: time.Hour, output: "ran"},
		"stopped":     {signal: unix.SIGSTOP, extension: time.Hour, output: "ran"},
		"not renewed": {lost: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := start(t, subjectOptions{lease: 3 * testGrace, env: []string{slowGuardVariable + "=1"}}, "echo", "ran")
			_ = unix.Kill(s.number(), test.signal)
			s.setDeadline(s.deadline + test.extension)
			stall.Sleep(3 * testGrace)
			_ = s.stdin.Close()
			s.want(0, test.lost)
			s.wantLine(test.output)
		})
	}
}

func TestCommandWaitsForItsRegistration(t *testing.T) {
	t.Parallel()
	stall.Repeat(t, func(t *testing.T) {
		s := start(t, subjectOptions{manual: true}, "sh", "-c", `echo $$`)
		g := s.group()
		cmdline, err := os.ReadFile("/proc/" + strconv.Itoa(g.ID) + "/cmdline")
		isGate := strings.Contains(string(cmdline), guardArgument) || strings.Contains(string(cmdline), execArgument)
		if err != nil || !isGate {
			t.Fatalf("before the announcement the group's leader is %q (%v), want the gate", cmdline, err)
		}
		if s := (Processes{}).StartTime(g.ID); s != g.LeaderStart || s == 0 {
			t.Errorf("start time %d, announced %d", s, g.LeaderStart)
		}
		s.send("go")
		if pid := s.number(); pid != g.ID {
			t.Errorf("the command is process %d, its group was announced as %d", pid, g.ID)
		}
		s.want(0, false)
	})
}

func TestFailedRegistrationRunsNothing(t *testing.T) {
	t.Parallel()
	stall.Repeat(t, func(t *testing.T) {
		s := start(t, subjectOptions{manual: true}, "echo", "ran")
		s.group()
		s.send("refuse")
		if o := s.result(); o.lost || !strings.Contains(o.err, ErrNotRegistered.Error()) {
			t.Errorf("got %+v, want %q", o, ErrNotRegistered)
		}
		if text, _ := io.ReadAll(s.stdout); len(text) != 0 {
			t.Errorf("the command ran and printed %q", text)
		}
	})
}

// An unresponsive agent must not delay the termination.
func TestLossBeforeTheRegistrationRunsNothing(t *testing.T) {
	t.Parallel()
	stall.Repeat(t, func(t *testing.T) {
		s := start(t, subjectOptions{manual: true}, "echo", "ran")
		s.group()
		s.setDeadline(leaseclock.Now() + 3*testGrace)
		s.want(0, true)
		if text, _ := io.ReadAll(s.stdout); len(text) != 0 {
			t.Errorf("the command ran and printed %q", text)
		}
	})
}

func TestHelpersRefuseDirectCalls(t *testing.T) {
	for _, args := range [][]string{{execArgument}, {execArgument, "/bin/true"}, {guardArgument}, {guardArgument, "x", "/bin/true", "true"}} {
		if err := exec.Command(os.Args[0], args...).Run(); err == nil {
			t.Errorf("the helper ran with %q", args)
		}
	}
}

func groupRuns(group int, leaderStart uint64) bool {
	_, running := Processes{}.GroupMember(group, leaderStart)
	return running
}

func TestAwaitExit(t *testing.T) {
	skipOnMacOS(t, "pidfd_open")
	cmd := exec.Command("sleep", "60")
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() { _, _ = cmd.Process.Kill(), cmd.Wait() }()
	await := func(timeout time.Duration) error {
		ctx, cancel := context.WithTimeout(t.Context(), timeout)
		defer cancel()
		return Processes{}.AwaitExit(ctx, cmd.Process.Pid)
	}
	switch err := await(10 * time.Millisecond); {
	case errors.Is(err, unix.ENOSYS), errors.Is(err, unix.EPERM):
		t.Skip("pidfd_open is not available here")
	case err == nil:
		t.Error("AwaitExit returned nil while the process runs")
	}
	time.AfterFunc(10*time.Millisecond, func() { _ = cmd.Process.Kill() })
	if err := await(patience); err != nil || runs(cmd.Process.Pid) {
		t.Errorf("a process that is killed: %v, running: %v", err, runs(cmd.Process.Pid))
	}
	if err := await(patience); err != nil {
		t.Errorf("a zombie: %v", err)
	}
	_ = cmd.Wait()
	if err := await(patience); err != nil {
		t.Errorf("a reaped process: %v", err)
	}
}

// Go raises the limit for itself, but a command that calls select needs the original one.
func TestCommandInheritsTheLimitOfOpenFiles(t *testing.T) {
	t.Parallel()
	limited := []string{"sh", "-c", `ulimit -Sn 100; exec "$@"`, "sh"}
	start(t, subjectOptions{prefix: limited}, "sh", "-c", "ulimit -Sn").wantLine("100")
}

// The gate is a copy of the guard. It must not keep the guard's signal handlers, which need the Go
// runtime.
func TestGateHasNoSignalHandlers(t *testing.T) {
	skipOnMacOS(t, "a gate without the Go runtime")
	t.Parallel()
	g := start(t, subjectOptions{manual: true}, "true").group()
	poll.Until(t, patience, "the gate waits without handlers", func() bool {
		text, _ := os.ReadFile("/proc/" + strconv.Itoa(g.ID) + "/status")
		return strings.Contains(string(text), "SigCgt:\t0000000000000000")
	})
}

func TestZombiesAreDead(t *testing.T) {
	cmd := exec.Command("sh", "-c", "read x")
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	pid := cmd.Process.Pid
	var p Processes
	begun := p.StartTime(pid)
	if begun == 0 || !p.Alive(pid, begun) || !groupRuns(pid, begun) {
		t.Errorf("a process that runs: start %d, alive %v, group alive %v", begun, p.Alive(pid, begun), groupRuns(pid, begun))
	}
	if p.Alive(pid, begun+1) || groupRuns(pid, begun+1) {
		t.Error("a process with another start time counts as the same one")
	}
	_ = in.Close()
	poll.Until(t, patience, "the process is a zombie", func() bool { return stateOf(pid) == 'Z' })
	if err := unix.Kill(-pid, 0); err != nil {
		t.Errorf("a zombie's group cannot be signaled: %v; this test proves nothing", err)
	}
	if p.Alive(pid, begun) || groupRuns(pid, begun) {
		t.Errorf("a zombie: alive %v, group alive %v", p.Alive(pid, begun), groupRuns(pid, begun))
	}
	_ = cmd.Wait()
	if p.Alive(pid, begun) || groupRuns(pid, begun) {
		t.Errorf("a reaped process: alive %v, group alive %v", p.Alive(pid, begun), groupRuns(pid, begun))
	}
}

func TestGroupOutlivesItsLeader(t *testing.T) {
	cmd := exec.Command("sh", "-c", "sleep 100 >/dev/null 2>&1 & echo $!")
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	out, err := cmd.Output()
	if err != nil {
		t.Fatal(err)
	}
	child, err := strconv.Atoi(strings.TrimSpace(string(out)))
	if err != nil {
		t.Fatal(err)
	}
	group := cmd.Process.Pid
	if !groupRuns(group, 1) {
		t.Error("the group is dead while a member runs")
	}
	if err := syscall.Kill(child, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	poll.UntilFinal(t, patience, "the group is dead", func() bool { return !groupRuns(group, 1) })
}

// The environment reaches the guard through a pipe, which holds only 64 KiB.
func TestEnvironmentPassesUnchanged(t *testing.T) {
	t.Parallel()
	env := []string{"BINARY=\xff\xfe", "LARGE=" + strings.Repeat("x", 100_000)}
	start(t, subjectOptions{env: env}, "sh", "-c", `echo "$BINARY ${#LARGE}"`).wantLine("\xff\xfe 100000")
}
