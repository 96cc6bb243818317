package runner

import (
	"bufio"
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/treequorum/dmutex/cmd/internal/poll"
	"github.com/treequorum/dmutex/cmd/internal/stall"
)

// startBehindAPipe starts the supervisor on a new terminal that is not its standard input.
func startBehindAPipe(t testing.TB, args ...string) (*subject, *os.File) {
	t.Helper()
	person, program := openTerminal(t)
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
		t.Fatalf("got nothing, want %q", want)
	}
}

// Programs prompt on /dev/tty if standard input is not a terminal.
func TestCommandPromptsOnTheTerminalBehindAPipe(t *testing.T) {
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		s, person := startBehindAPipe(t, "sh", "-c", `read x </dev/tty; echo "got $x"; exit 3`)
		write(t, person, "hello\n")
		s.wantLine("got hello")
		if o := s.want(3, false); !o.foreground {
			t.Error("the program is not in the foreground again")
		}
	})
}

// ssh and sudo stop themselves for the terminal a moment after their group has stopped.
func TestLateStopForTheTerminalIsSeen(t *testing.T) {
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		s, person := startBehindAPipe(t, "sh", "-c", `read x </dev/tty; sh -c 'kill -TTIN $$; echo on'; exit 3`)
		write(t, person, "hello\n")
		s.wantLine("on")
		s.want(3, false)
	})
}

func TestSignalsEndAStoppedCommand(t *testing.T) {
	for _, sig := range []syscall.Signal{unix.SIGTERM, unix.SIGHUP, unix.SIGINT, unix.SIGQUIT} {
		t.Run(unix.SignalName(sig), func(t *testing.T) {
			t.Parallel()
			stall.Try(t, func(t testing.TB) {
				s := start(t, subjectOptions{}, "sh", "-c", `echo $$; kill -STOP $$; read x`)
				pid := s.number()
				poll.Until(t, patience, "the command has stopped", func() bool { return stateOf(pid) == 'T' })
				s.signal(sig)
				s.want(statusSignal+int(sig), false)
			})
		})
	}
}

const waitForFile = `while ! [ -e "$0" ]; do sleep 0.01; done; exit 3`

// A pager that reads the command's output gets the terminal, even if the command had it before.
func TestPagerHasTheTerminal(t *testing.T) {
	for name, ask := range map[string]string{"from the start": "", "after the command": "read x </dev/tty; "} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			stall.Try(t, func(t testing.TB) {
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
		})
	}
}

// Ctrl-C also reaches a command that does not have the terminal.
func TestInterruptKeyReachesAPipeline(t *testing.T) {
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		s, person, _ := startJob(t, subjectOptions{}.catcher(t), `"$@" | (trap "" INT; cat)`, os.Args[0], "INT:7")
		s.wantLine("up")
		write(t, person, "\x03")
		s.wantLine("INT")
		s.want(7, false)
	})
}

// No shell can bring an orphaned job to the foreground, so the job must not wait for that while it
// holds the lock.
func TestOrphanedJobThatWantsTheTerminalEnds(t *testing.T) {
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		for _, command := range []string{`read x </dev/tty`, `trap "" HUP; while :; do read x </dev/tty; done`} {
			s, _, _ := startJob(t, subjectOptions{}, `("$@" &); read y`, "sh", "-c", command)
			if o := s.result(); o.status != 129 && o.status != 137 {
				t.Errorf("%s: got %+v, want an end by HUP or KILL", command, o)
			}
		}
	})
}

// Ctrl-C aborts the calling script, as it does without a lock. If the command handles the signal,
// the script continues.
func TestInterruptKeyEndsAScript(t *testing.T) {
	for _, shell := range []string{"sh", "bash"} {
		for _, test := range []struct{ name, input, command, want string }{
			{"has the terminal", "", `echo up; read x`, ""},
			{"has another input", "</dev/null", `echo up; while :; do sleep 0.01; done`, ""},
			{"handles the key", "", `trap "exit 4" INT; echo up; while :; do sleep 0.01; done`, "status 4\n"},
		} {
			t.Run(shell+" "+test.name, func(t *testing.T) {
				t.Parallel()
				stall.Try(t, func(t testing.TB) {
					r, w := pipe(t)
					s, person := startAtTerminal(t, subjectOptions{
						prefix: []string{shell, "-c", `"$@" ` + test.input + `; echo "status $?" >&5`, shell}, extra: []*os.File{w},
					}, "sh", "-c", test.command)
					_ = w.Close()
					s.wantLine("up")
					write(t, person, "\x03")
					wantText(t, bufio.NewReader(r), test.want)
				})
			})
		}
	}
}

// If the lease was lost during a suspension, the command must not run even briefly, although its
// last deadline has not passed.
func TestLossWhileSuspendedIsSeenFirst(t *testing.T) {
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		s := startCatcher(t, subjectOptions{attr: &syscall.SysProcAttr{Setpgid: true}}, "CONT")
		s.signal(unix.SIGTSTP)
		poll.Until(t, patience, "the program has stopped", func() bool { return stateOf(s.cmd.Process.Pid) == 'T' })
		s.send("lost")
		s.signal(unix.SIGCONT)
		s.want(0, true)
		if line := s.line(); line != "" {
			t.Errorf("the command went on: %q", line)
		}
	})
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
		s.wantLine("WINCH")
		s.want(4, false)
	})
}

func TestClosedConnectionWakesTheSupervisorOnce(t *testing.T) {
	t.Parallel()
	sockets, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	closeAll(sockets[1])
	g := &guard{suspended: true, connections: sockets[:1]}
	defer g.setSuspended(false, nil)
	supervisor := exec.CommandContext(t.Context(), "sleep", "600")
	if err := supervisor.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = supervisor.Wait() })
	pid := supervisor.Process.Pid

	if g.wakeSupervisor(pid); len(g.connections) != 1 {
		t.Fatal("the guard discarded the connection before the supervisor had stopped")
	}
	_ = unix.Kill(pid, unix.SIGSTOP)
	if _, err := unix.Wait4(pid, nil, unix.WUNTRACED, nil); err != nil {
		t.Fatal(err)
	}
	if g.wakeSupervisor(pid); len(g.connections) != 0 || !g.suspended {
		t.Errorf("after the wake-up, the guard has %d connections and suspended is %t; want 0 and true", len(g.connections), g.suspended)
	}
}
