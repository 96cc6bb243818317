package runner

import (
	"bufio"
	"io"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/pty"
	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
	"github.com/treequorum/dmutex/dmutex/x/leaseclock"
)

// startAtTerminal starts the supervisor as the leader of a session on a new terminal.
func startAtTerminal(t testing.TB, o subjectOptions, args ...string) (*subject, *os.File) {
	t.Helper()
	person, program := pty.OpenWithoutEcho(t)
	o.stdin = program
	o.attr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	s := start(t, o, args...)
	return s, person
}

func write(t testing.TB, w io.Writer, text string) {
	t.Helper()
	if _, err := io.WriteString(w, text); err != nil {
		t.Fatal(err)
	}
}

func TestCommandReadsTheTerminal(t *testing.T) {
	t.Parallel()
	s, person := startAtTerminal(t, subjectOptions{}, "sh", "-c", `read x; echo "got $x"; exit 3`)
	write(t, person, "hello\n")
	s.wantLine("got hello")
	if o := s.want(3, false); !o.foreground {
		t.Error("the program is not in the foreground again")
	}
}

// The shell would report a stopped job if the command read the terminal from the background.
func TestCommandReadsTheTerminalOfAShell(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("bash"); err != nil {
		t.Skip("no shell with job control here")
	}
	shellRead, shellWrite := pipe(t)
	o := subjectOptions{
		prefix: []string{"bash", "--norc", "-i", "-c", `"$@"; echo "shell $?" >&5`, "bash"}, extra: []*os.File{shellWrite},
	}
	s, person := startAtTerminal(t, o, "sh", "-c", `read x; echo "got $x"; exit 3`)
	_ = shellWrite.Close()
	write(t, person, "hello\n")
	s.wantLine("got hello")
	s.want(3, false)
	if line, err := bufio.NewReader(shellRead).ReadString('\n'); err != nil || line != "shell 3\n" {
		t.Errorf("the shell says %q (%v), want the command's status only", line, err)
	}
}

func TestInterruptKeyReachesTheCommandOnce(t *testing.T) {
	t.Parallel()
	s, person := startAtTerminal(t, subjectOptions{}.catcher(t), os.Args[0], "INT", "QUIT:7")
	s.wantLine("up")
	write(t, person, "\x03")
	s.wantLine("INT")
	write(t, person, "\x1c")
	s.wantLine("QUIT") // A second SIGINT would arrive first.
	s.want(7, false)
}

// The script outlasts SIGHUP, so only a signal to its group reaches its child.
func TestHangupOfTheTerminalReachesTheGroup(t *testing.T) {
	t.Parallel()
	s, person := startAtTerminal(t, subjectOptions{}, "sh", "-c", `trap : HUP; sh -c 'echo up; exec sleep 99'; echo $?`)
	s.wantLine("up")
	_ = person.Close()
	s.wantLine("129")
}

// Ctrl-Z returns the terminal to the shell. fg continues the command if the lease was renewed, and
// kills it otherwise.
func TestStopKeyAndForeground(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("bash"); err != nil {
		t.Skip("no shell with job control here")
	}
	t.Run("renewed", func(t *testing.T) {
		t.Parallel()
		stall.Try(t, func(t testing.TB) { stopAndForeground(t, true) })
	})
	t.Run("not renewed", func(t *testing.T) {
		t.Parallel()
		stall.Repeat(t, func(t *testing.T) {
			stall.Try(t, func(t testing.TB) { stopAndForeground(t, false) })
		})
	})
}

func stopAndForeground(t testing.TB, renewed bool) {
	script := `"$@"; echo "shell $?" >&5; read y; fg >/dev/null; echo "shell $?" >&5`
	shellRead, shellWrite := pipe(t)
	o := subjectOptions{
		prefix: []string{"bash", "--norc", "-i", "-c", script, "bash"}, extra: []*os.File{shellWrite},
	}
	s, person := startAtTerminal(t, o, "sh", "-c", `echo up; read x; echo "got $x"; exit 3`)
	_ = shellWrite.Close()
	shell := bufio.NewReader(shellRead)
	s.wantLine("up")
	s.setDeadline(leaseclock.Now() + 800*time.Millisecond)
	g := s.group()
	write(t, person, "\x1a")
	if line, err := shell.ReadString('\n'); err != nil || line != "shell 147\n" {
		stall.Timing(t).Fatalf("the shell says %q (%v), want the status of a stopped job", line, err)
	}
	if state := stateOf(g.ID); state != 'T' {
		s.reporter(!runs(g.ID)).Fatalf("the command's state is %q, want stopped", state)
	}
	timer := time.NewTimer(time.Second) // This is beyond the deadline.
	<-timer.C
	if renewed {
		s.setDeadline(leaseclock.Now() + time.Hour)
	}
	write(t, person, "on\n") // The shell's read consumes this line.
	status := "shell 3\n"
	if renewed {
		write(t, person, "hello\n")
		s.wantLine("got hello")
		s.want(3, false)
	} else {
		s.want(0, true)
		status = "shell "
	}
	if line, err := shell.ReadString('\n'); err != nil || !strings.HasPrefix(line, status) {
		t.Errorf("the shell says %q (%v), want %q", line, err, status)
	}
	s.wantDead("its job", g.ID)
}

func TestBackgroundJobLeavesTheTerminalAlone(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("bash"); err != nil {
		t.Skip("no shell with job control here")
	}
	script := `"$@" & read y; echo "shell got $y" >&5; wait`
	shellRead, shellWrite := pipe(t)
	o := subjectOptions{prefix: []string{"bash", "--norc", "-i", "-c", script, "bash"}, extra: []*os.File{shellWrite}}
	s, person := startAtTerminal(t, o, "sh", "-c", `echo up; while ! [ -e "$0" ]; do sleep 0.01; done; exit 3`, t.TempDir()+"/go")
	_ = shellWrite.Close()
	s.wantLine("up")
	write(t, person, "hello\n")
	line, err := bufio.NewReader(shellRead).ReadString('\n')
	if err != nil || line != "shell got hello\n" {
		t.Errorf("the shell says %q (%v): the terminal was taken from it", line, err)
	}
	if err := os.WriteFile(s.cmd.Args[len(s.cmd.Args)-1], nil, 0o600); err != nil {
		t.Fatal(err)
	}
	s.want(3, false)
}

// Without a shell that could continue the job, Ctrl-Z must not suspend it.
func TestStopKeyWithoutAShell(t *testing.T) {
	t.Parallel()
	s, person := startAtTerminal(t, subjectOptions{}.catcher(t), os.Args[0], "CONT", "read")
	s.wantLine("up")
	write(t, person, "\x1a")
	s.wantLine("CONT")
	write(t, person, "hello\n")
	s.wantLine("got hello")
	s.want(0, false)
}
