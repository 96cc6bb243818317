package runner

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/windows"

	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
	"github.com/treequorum/dmutex/cmd/internal/supervise/runner/machine"
	"github.com/treequorum/dmutex/dmutex/x/leaseclock"
)

// These variables make the test binary a command, and name the directory for its files.
const (
	roleVariable = "TEST_ROLE"
	dirVariable  = "TEST_DIR"
)

func TestMain(m *testing.M) {
	dir := os.Getenv(dirVariable)
	switch os.Getenv(roleVariable) {
	case "":
		os.Exit(m.Run())
	case "echo":
		input, _ := io.ReadAll(os.Stdin)
		fmt.Printf("%q %s ", os.Args[1:], input)
		fmt.Fprint(os.Stderr, os.Getenv("TEST_VALUE"))
	case "parent":
		startDaemon()
		for !exists(filepath.Join(dir, "exit")) {
			time.Sleep(10 * time.Millisecond)
		}
	case "daemon":
		os.WriteFile(filepath.Join(dir, "pid"), []byte(strconv.Itoa(os.Getpid())), 0o600)
		time.Sleep(2 * time.Minute)
	}
	os.Exit(3)
}

// startDaemon starts a process that is as independent of this one as Windows allows.
func startDaemon() {
	self, _ := os.Executable()
	for _, breakaway := range []uint32{windows.CREATE_BREAKAWAY_FROM_JOB, 0} {
		cmd := exec.Command(self)
		cmd.Env = append(os.Environ(), roleVariable+"=daemon")
		cmd.SysProcAttr = &syscall.SysProcAttr{CreationFlags: breakaway | windows.DETACHED_PROCESS | windows.CREATE_NEW_PROCESS_GROUP}
		if cmd.Start() == nil {
			return
		}
	}
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// fixedLease is a lease that is never renewed.
type fixedLease struct {
	deadline       time.Duration
	lost, stopping chan struct{}
}

func (l *fixedLease) Deadline() time.Duration   { return l.deadline }
func (l *fixedLease) Lost() <-chan struct{}     { return l.lost }
func (l *fixedLease) Stopping() <-chan struct{} { return l.stopping }
func (l *fixedLease) Renewed() <-chan struct{}  { return nil }

// command is the test binary in a role.
type command struct {
	Config
	lease fixedLease
	dir   string
}

func newCommand(t *testing.T, role string) *command {
	self, err := os.Executable()
	must(t, err)
	c := &command{dir: t.TempDir(), lease: fixedLease{leaseclock.Now() + time.Hour, make(chan struct{}), make(chan struct{})}}
	output, err := os.Create(filepath.Join(c.dir, "output"))
	must(t, err)
	t.Cleanup(func() { output.Close() })
	c.Config = Config{
		Path: self, Args: []string{self}, Env: append(os.Environ(), roleVariable+"="+role, dirVariable+"="+c.dir),
		Stdout: output, Stderr: output, Lease: &c.lease, Signals: make(chan os.Signal, 1),
		Grace: time.Second, StopTimeout: 100 * time.Millisecond, Tick: time.Second,
	}
	return c
}

func (c *command) read(name string) string {
	text, _ := os.ReadFile(filepath.Join(c.dir, name))
	return string(text)
}

func (c *command) exit() { os.WriteFile(filepath.Join(c.dir, "exit"), nil, 0o600) }

// endWithDaemon calls run, which starts the role "parent", and calls end once the daemon runs. The
// daemon must be dead when run returns.
func (c *command) endWithDaemon(t *testing.T, run, end func()) {
	t.Helper()
	done := make(chan struct{})
	go func() {
		defer close(done)
		run()
	}()
	poll.Until(t, time.Minute, "the daemon runs", func() bool { return c.read("pid") != "" })
	pid, _ := strconv.Atoi(c.read("pid"))
	daemon, err := windows.OpenProcess(windows.PROCESS_QUERY_LIMITED_INFORMATION, false, uint32(pid))
	must(t, err)
	defer windows.CloseHandle(daemon)
	end()
	<-done
	var status uint32
	must(t, windows.GetExitCodeProcess(daemon, &status))
	if status != 137 {
		t.Errorf("the daemon has the status %d, want that of a killed process", status)
	}
}

func TestCommandReceivesArgumentsVariablesAndStreams(t *testing.T) {
	c := newCommand(t, "echo")
	args := []string{"a b", "", `"ü\`}
	c.Args = append(c.Args, args...)
	c.Env = append(c.Env, "TEST_VALUE=old", "test_value=né w")
	input, writer, err := os.Pipe()
	must(t, err)
	defer input.Close()
	writer.WriteString("input")
	writer.Close()
	c.Stdin = input
	result, err := Run(&c.Config)
	must(t, err)
	exited := result == Result{Status: 3, Cause: machine.Leftovers} // On Windows, every exit ends the descendants.
	if got, want := c.read("output"), fmt.Sprintf("%q input né w", args); got != want || !exited {
		t.Errorf("got %q and %+v, want %q and the status 3", got, result, want)
	}
}

func TestBatchFileReceivesItsArguments(t *testing.T) {
	c := newCommand(t, "echo")
	script := filepath.Join(c.dir, "a %OS% job.CMD")
	must(t, os.WriteFile(script, []byte(`@"`+c.Path+`" %*`), 0o600))
	args := []string{"a b", "c&d", "", `C:\a b\`, "e"}
	c.Path = script
	c.Args = append([]string{script}, args...)
	result, err := Run(&c.Config)
	must(t, err)
	if got, want := c.read("output"), fmt.Sprintf("%q  ", args); got != want || result.Status != 3 {
		t.Errorf("got %q and %+v, want %q and the status 3", got, result, want)
	}
}

func TestBatchFileRefusesLineBreaks(t *testing.T) {
	c := newCommand(t, "echo")
	c.Path = "job.bat"
	c.Args = []string{c.Path, "a\nb"}
	if result, err := Run(&c.Config); err == nil || !result.NotStarted {
		t.Errorf("got %+v, %v, want a refusal", result, err)
	}
}

func TestFindGivesAdviceForWindows(t *testing.T) {
	dir, err := os.Getwd()
	must(t, err)
	for name, want := range map[string]string{"echo a": "write cmd /c before it", "./none": "not found in " + dir} {
		if _, _, err := Find(name); err == nil || !strings.HasSuffix(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", name, err, want)
		}
	}
}

func TestRunReturnsAfterTheLastDescendant(t *testing.T) {
	for name, test := range map[string]struct {
		end func(*command)
		ok  func(Result) bool
	}{
		"exit": {(*command).exit, func(r Result) bool { return r.Status == 3 && r.Cause <= machine.Leftovers }},
		"loss": {func(c *command) { close(c.lease.lost) }, func(r Result) bool { return r.Cause == machine.LeaseEnded }},
		"stop": {func(c *command) { close(c.lease.stopping) }, func(r Result) bool { return r.Cause == machine.Requested }},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCommand(t, "parent")
			var result Result
			var err error
			c.endWithDaemon(t, func() { result, err = Run(&c.Config) }, func() { test.end(c) })
			if err != nil || !test.ok(result) {
				t.Errorf("got %+v, %v", result, err)
			}
		})
	}
}

func TestCommandDoesNotStartAfterItsLease(t *testing.T) {
	for name, end := range map[string]func(*fixedLease){
		"loss":     func(l *fixedLease) { close(l.lost) },
		"stop":     func(l *fixedLease) { close(l.stopping) },
		"deadline": func(l *fixedLease) { l.deadline = leaseclock.Now() },
	} {
		c := newCommand(t, "echo")
		end(&c.lease)
		result, err := Run(&c.Config)
		want := machine.LeaseEnded
		if name == "stop" {
			want = machine.Requested
		}
		if err != nil || !result.NotStarted || result.Cause != want || c.read("output") != "" {
			t.Errorf("%s: got %+v, %v, and the output %q", name, result, err, c.read("output"))
		}
	}
}

func TestCheckKillsItsDescendants(t *testing.T) {
	for _, want := range []string{"exit status 3", "killed"} {
		c := newCommand(t, "parent")
		ctx, cancel := context.WithCancel(t.Context())
		end := c.exit
		if want == "killed" {
			end = cancel
		}
		var err error
		c.endWithDaemon(t, func() { err = Check(ctx, `"`+c.Path+`"`, c.Env) }, end)
		cancel()
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	must(t, Check(t.Context(), "exit 0", os.Environ()))
}
