package runner

import (
	"bufio"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
	"github.com/treequorum/dmutex/cmd/internal/lab/pty"
	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
	"github.com/treequorum/dmutex/cmd/internal/supervise/runner/machine"
	"github.com/treequorum/dmutex/dmutex/x/leaseclock"
)

// startBehindAPipe starts the supervisor on a new terminal that is not its standard input.
func startBehindAPipe(t testing.TB, args ...string) (*subject, *os.File) {
	t.Helper()
	person, program := pty.OpenWithoutEcho(t)
	const extra = 5 // The first extra descriptor of the supervisor.
	return start(t, subjectOptions{
		extra: []*os.File{program}, attr: &syscall.SysProcAttr{Setsid: true, Setctty: true, Ctty: extra},
	}, args...), person
}

// startJob runs script in a shell with job control. In the script, "$@" starts the supervisor. The
// reader receives what the script writes to descriptor 5.
func startJob(t testing.TB, o subjectOptions, script string, args ...string) (*subject, *os.File, *bufio.Reader) {
	t.Helper()
	if _, err := exec.LookPath("bash"); err != nil {
		t.Skip("no shell with job control here")
	}
	r, w := pipe(t)
	o.prefix, o.extra = []string{"bash", "--norc", "-i", "-c", script, "bash"}, []*os.File{w}
	s, person := startAtTerminal(t, o, args...)
	_ = w.Close()
	return s, person, bufio.NewReader(r)
}

// wantText reads a line. An empty text stands for the end of the file.
func wantText(t testing.TB, r *bufio.Reader, want string) {
	t.Helper()
	text := make(chan string, 1)
	go func() {
		line, _ := r.ReadString('\n')
		text <- line
	}()
	select {
	case line := <-text:
		if line != want {
			t.Fatalf("got %q, want %q", line, want)
		}
	case <-time.After(patience):
		stall.Timing(t).Fatalf("got nothing, want %q", want)
	}
}

// Programs prompt on /dev/tty if standard input is not a terminal.
func TestCommandPromptsOnTheTerminalBehindAPipe(t *testing.T) {
	t.Parallel()
	s, person := startBehindAPipe(t, "sh", "-c", `read x </dev/tty; echo "got $x"; exit 3`)
	write(t, person, "hello\n")
	s.wantLine("got hello")
	if o := s.want(3, false); !o.foreground {
		t.Error("the program is not in the foreground again")
	}
}

// ssh and sudo stop themselves for the terminal a moment after their group has stopped.
func TestLateStopForTheTerminalIsSeen(t *testing.T) {
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		s, person := startBehindAPipe(t, "sh", "-c", `read x </dev/tty; sh -c 'kill -TTIN $$; echo on'; exit 3`)
		write(t, person, "hello\n")
		wantText(stall.Timing(t), s.stdout, "on\n") // The supervisor watches for only a second.
		s.want(3, false)
	})
}

func TestSignalsEndAStoppedCommand(t *testing.T) {
	t.Parallel()
	for _, sig := range []syscall.Signal{unix.SIGTERM, unix.SIGHUP, unix.SIGINT, unix.SIGQUIT} {
		t.Run(unix.SignalName(sig), func(t *testing.T) {
			t.Parallel()
			s := start(t, subjectOptions{}, "sh", "-c", `echo $$; kill -STOP $$; read x`)
			pid := s.number()
			poll.Until(t, patience, "the command has stopped", func() bool { return stateOf(pid) == 'T' })
			s.signal(sig)
			s.want(statusSignal+int(sig), false)
		})
	}
}

const waitForFile = `while ! [ -e "$0" ]; do sleep 0.01; done; exit 3`

// A pager that reads the command's output gets the terminal, even if the command had it before.
func TestPagerHasTheTerminal(t *testing.T) {
	t.Parallel()
	for name, ask := range map[string]string{"from the start": "", "after the command": "read x </dev/tty; "} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			end := t.TempDir() + "/end"
			s, person, pager := startJob(t, subjectOptions{}, `"$@" | { read up; read key </dev/tty; echo "pager got $key" >&5; cat; }`,
				"sh", "-c", ask+"echo up; "+waitForFile, end)
			if ask != "" {
				write(t, person, "for the command\n")
			}
			write(t, person, "key\n")
			wantText(t, pager, "pager got key\n")
			if err := os.WriteFile(end, nil, 0o600); err != nil {
				t.Fatal(err)
			}
			s.want(3, false)
		})
	}
}

// Ctrl-C also reaches a command that does not have the terminal.
func TestInterruptKeyReachesAPipeline(t *testing.T) {
	t.Parallel()
	s, person, _ := startJob(t, subjectOptions{}.catcher(t), `"$@" | (trap "" INT; cat)`, os.Args[0], "INT:7")
	s.wantLine("up")
	write(t, person, "\x03")
	s.wantLine("INT")
	s.want(7, false)
}

// Ctrl-C reaches neither the supervisor nor the guard, and a background process ignores it.
func TestTrappedInterruptKeyLeavesNothing(t *testing.T) {
	skipOnMacOS(t, "the dead man's switch")
	t.Parallel()
	s, person := startAtTerminal(t, subjectOptions{}, "sh", "-c", `trap 'exit 1' INT; sh -c 'echo $$; exec sleep 1000' & wait`)
	worker := s.number()
	write(t, person, "\x03")
	s.want(1, false)
	s.wantDead("the result", worker)
}

// The test holds the flock of a nested command, so the supervisor waits after the command's exit.
func TestInterruptKeyEndsTheWaitForANestedCommand(t *testing.T) {
	skipOnMacOS(t, "the wait for nested commands")
	t.Parallel()
	s, person := startAtTerminal(t, subjectOptions{}, "sh", "-c", `sleep 1000 & echo $!; read x`)
	worker := s.number()
	nested, err := os.Open(fmt.Sprintf("/proc/%d/fd", s.cmd.Process.Pid))
	if err != nil || unix.Flock(int(nested.Fd()), unix.LOCK_SH) != nil {
		t.Fatal("cannot join the supervisor:", err)
	}
	defer nested.Close()
	write(t, person, "\n")
	poll.Until(t, patience, "the supervisor has the terminal", func() bool {
		group, _ := unix.IoctlGetInt(int(person.Fd()), unix.TIOCGPGRP)
		return group == s.cmd.Process.Pid
	})
	write(t, person, "\x03")
	s.want(0, false)
	s.wantDead("the result", worker)
}

// No shell can bring an orphaned job to the foreground, so the job must not wait for that while it
// holds the lock.
func TestOrphanedJobThatWantsTheTerminalEnds(t *testing.T) {
	t.Parallel()
	for _, command := range []string{`read x </dev/tty`, `trap "" HUP; while :; do read x </dev/tty; done`} {
		s, _, _ := startJob(t, subjectOptions{}, `("$@" &); read y`, "sh", "-c", command)
		if o := s.result(); o.status != 129 && o.status != 137 {
			t.Errorf("%s: got %+v, want an end by HUP or KILL", command, o)
		}
	}
}

// Ctrl-C aborts the calling script, as it does without a lock. If the command handles the signal,
// the script continues.
func TestInterruptKeyEndsAScript(t *testing.T) {
	t.Parallel()
	for _, shell := range []string{"sh", "bash"} {
		for _, test := range []struct{ name, input, command, want string }{
			{"has the terminal", "", `echo up; read x`, ""},
			{"has another input", "</dev/null", `echo up; while :; do sleep 0.01; done`, ""},
			{"handles the key", "", `trap "exit 4" INT; echo up; while :; do sleep 0.01; done`, "status 4\n"},
		} {
			t.Run(shell+" "+test.name, func(t *testing.T) {
				t.Parallel()
				r, w := pipe(t)
				s, person := startAtTerminal(t, subjectOptions{
					prefix: []string{shell, "-c", `"$@" ` + test.input + `; echo "status $?" >&5`, shell}, extra: []*os.File{w},
				}, "sh", "-c", test.command)
				_ = w.Close()
				s.wantLine("up")
				write(t, person, "\x03")
				wantText(t, bufio.NewReader(r), test.want)
			})
		}
	}
}

// If the lease was lost during a suspension, the command must not run even briefly, although its
// last deadline has not passed.
func TestLossWhileSuspendedIsSeenFirst(t *testing.T) {
	t.Parallel()
	stall.Repeat(t, func(t *testing.T) {
		s := startCatcher(t, subjectOptions{grace: hugeGrace, attr: &syscall.SysProcAttr{Setpgid: true}}, "CONT")
		s.signal(unix.SIGTSTP)
		poll.Until(t, patience, "the program has stopped", func() bool { return stateOf(s.cmd.Process.Pid) == 'T' })
		s.send("lost")
		s.signal(unix.SIGCONT)
		s.wantKilled("the loss", s.group().ID)
		s.want(0, true)
		if line := s.line(); line != "" {
			t.Errorf("the command went on: %q", line)
		}
	})
}

// Another program continues the command of a suspended job, while the supervisor stays stopped.
func TestContinuedCommandOfASuspendedJobIsKilled(t *testing.T) {
	t.Parallel()
	for name, scenario := range map[string]func(s *subject, g Group){
		"before the deadline": func(s *subject, g Group) {
			_ = unix.Kill(g.ID, unix.SIGCONT)
			s.expireAt(s.deadline, g.ID)
		},
		"after the deadline": func(s *subject, g Group) {
			time.Sleep(s.deadline + testGrace/2 - leaseclock.Now())
			_ = unix.Kill(g.ID, unix.SIGCONT)
			s.wantKilled("the deadline", g.ID)
		},
		"beside a stopped guard": func(s *subject, g Group) {
			skipOnMacOS(s.t, "the dead man's switch")
			stall.Sleep(100 * time.Millisecond) // The guard learns of the suspension.
			_ = unix.Kill(g.Guard, unix.SIGSTOP)
			_ = unix.Kill(g.ID, unix.SIGCONT)
			time.Sleep(2 * time.Second) // The kernel's timer is due by now. See machine.Guard.
			s.wantKilled("the kernel's timer", g.ID)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			stall.Repeat(t, func(t *testing.T) {
				stall.Try(t, func(t testing.TB) { scenario(suspendUnderShortLease(t)) })
			})
		})
	}
}

// suspendUnderShortLease starts a job, and suspends it shortly before its deadline. The deadline is
// set after the start, which is slow on a busy machine.
func suspendUnderShortLease(t testing.TB) (*subject, Group) {
	t.Helper()
	o := subjectOptions{grace: longGrace, attr: &syscall.SysProcAttr{Setpgid: true}}
	s := start(t, o, "sh", "-c", `echo up; exec sleep 1000`)
	s.wantLine("up")
	g := s.group()
	s.setDeadline(leaseclock.Now() + 2500*time.Millisecond)
	s.stopWith(syscall.SIGTSTP)
	return s, g
}

// The shell continues the job and the supervisor continues the command, but the command sees only
// one SIGCONT.
func TestContinuedCommandIsContinuedOnce(t *testing.T) {
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		s := startCatcher(t, subjectOptions{attr: &syscall.SysProcAttr{Setpgid: true}}, "CONT", "WINCH:4")
		s.signal(unix.SIGTSTP)
		poll.Until(t, patience, "the program has stopped", func() bool { return stateOf(s.cmd.Process.Pid) == 'T' })
		s.signal(unix.SIGCONT)
		s.wantLine("CONT")
		s.signal(unix.SIGWINCH) // A second SIGCONT would arrive before this signal.
		s.wantLineAfterSignal("CONT", "WINCH")
		s.want(4, false)
	})
}

// suspendedJob is a job that Ctrl-Z has suspended. Its command echoes one line from the terminal.
type suspendedJob struct {
	*subject
	person              *os.File
	shell               *bufio.Reader
	stopAgent           func()
	supervisor, command int
}

// suspendJob starts a pipeline and suspends it. The shell then waits for a line from the terminal,
// brings the job to the foreground, and prints the status of the job.
func suspendJob(t testing.TB, pipeline string) *suspendedJob {
	t.Helper()
	socket := fmt.Sprintf("@runner-test-%d-%d", os.Getpid(), leaseclock.Now())
	listener, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	j := &suspendedJob{stopAgent: func() { _ = listener.Close() }} // This also closes the pending connections.
	t.Cleanup(j.stopAgent)
	j.subject, j.person, j.shell = startJob(t, subjectOptions{env: []string{agentVariable + "=" + socket}},
		pipeline+`; echo suspended >&5; read x; fg >/dev/null; echo "status $?" >&5`, "sh", "-c", `read x; echo up; read x; echo "got $x"`)
	write(t, j.person, "\n") // After this line, the command has the terminal.
	j.wantLine("up")
	g := j.group()
	guard, err := readStat(g.Guard)
	if err != nil {
		t.Fatal(err)
	}
	j.supervisor, j.command = guard.ppid, g.ID
	write(t, j.person, "\x1a")
	wantText(t, j.shell, "suspended\n")
	return j
}

// finish brings the job to the foreground, and checks that the job runs to its end.
func (j *suspendedJob) finish() {
	j.t.Helper()
	write(j.t, j.person, "\nhello\n")
	wantText(j.t, j.shell, "status 0\n")
	j.wantLine("got hello")
	j.want(0, false)
}

func TestJobComesToTheForegroundWhileItsAgentIsDown(t *testing.T) {
	t.Parallel()
	for _, pipeline := range []string{`"$@"`, `"$@" | cat`} {
		t.Run(pipeline, func(t *testing.T) {
			t.Parallel()
			j := suspendJob(t, pipeline)
			j.stopAgent()
			poll.Until(t, patience, "the guard has woken the supervisor", func() bool { return !isStopped(j.supervisor) })
			j.finish()
		})
	}
}

// A nested "dmutex lock" runs and stops again when its agent restarts.
func TestStopDuringASuspensionDoesNotSuspendTheJobAgain(t *testing.T) {
	t.Parallel()
	j := suspendJob(t, `"$@"`)
	guard := int(j.guard.Load())
	sockets := 2 // They lead to the supervisor and to the dead man's switch.
	if usesMacOSFiles() {
		sockets = 1
	}
	poll.Until(t, patience, "the guard knows of the suspension", func() bool { return countSockets(guard) > sockets })
	_ = unix.Kill(j.command, unix.SIGCONT)
	_ = unix.Kill(j.command, unix.SIGSTOP)
	poll.UntilFinal(t, patience, "the command has stopped again", func() bool { return isStopped(j.command) })
	j.finish()
}

// countSockets returns the number of sockets that a process has open.
func countSockets(pid int) (count int) {
	files, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", pid))
	for _, file := range files {
		if info, err := os.Stat(file); err == nil && info.Mode()&os.ModeSocket != 0 {
			count++
		}
	}
	return count
}

// Only a supervisor that runs can learn of a forced unlock.
func TestSupervisorWithoutAConnectionIsWokenAgain(t *testing.T) {
	t.Parallel()
	stall.Repeat(t, func(t *testing.T) {
		j := suspendJob(t, `"$@"`)
		j.stopAgent()
		poll.Until(t, patience, "the guard has woken the supervisor", func() bool { return !isStopped(j.supervisor) })
		_ = unix.Kill(j.supervisor, unix.SIGSTOP)
		j.send("lost")
		j.wantKilled("the loss", j.command)
		_ = unix.Kill(j.supervisor, unix.SIGCONT) // SIGSTOP may have taken effect only after the kill.
		j.want(0, true)
	})
}

func TestOnlyACurrentConnectionWakesTheSupervisor(t *testing.T) {
	t.Parallel()
	ours, theirs, err := channels()
	if err != nil {
		t.Fatal(err)
	}
	defer closeAll(append(ours.all(), theirs.all()...)...)
	connection, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer closeAll(connection[0])
	_ = unix.Shutdown(connection[1], unix.SHUT_RDWR)
	closeAll(connection[1])
	supervisor := exec.CommandContext(t.Context(), "sleep", "600")
	if err := supervisor.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = supervisor.Wait() })
	pid := supervisor.Process.Pid
	_ = unix.Kill(pid, unix.SIGSTOP)
	poll.Until(t, patience, "the supervisor has stopped", func() bool { return isStopped(pid) })

	g := &guard{files: theirs, connections: connection[:1]}
	if !g.stoppedWithClosedConnection(pid) {
		t.Error("the guard ignores a closed connection")
	}
	(&guardHandle{orders: outbox{fd: ours.Control}}).order(machine.Event{Kind: machine.Suspend})
	if g.stoppedWithClosedConnection(pid) {
		t.Error("the guard acts on a connection that a pending order replaces")
	}
}
