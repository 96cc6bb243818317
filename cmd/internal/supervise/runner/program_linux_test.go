package runner

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/signal"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
	"github.com/treequorum/dmutex/cmd/internal/supervise/runner/machine"
	"github.com/treequorum/dmutex/dmutex/x/leaseclock"
)

// A supervisor receives signals and reaps all of its children, so it cannot run inside the test
// process. The tests therefore start the test binary again. modeVariable selects its role.
const (
	modeVariable = "RUNNER_TEST_MODE"
	modeRun      = "run"    // Run the arguments under a lease that descriptor 3 controls.
	modeCatch    = "catch"  // Act as a command that prints its signals.
	modeEscape   = "escape" // Print the process ID, start a new session, and wait.
)

// If quietVariable is set, the supervisor and the guard do not read the clock periodically.
const quietVariable = "RUNNER_TEST_QUIET"

// agentVariable can name a Unix socket. A suspended supervisor watches a connection to that socket.
const agentVariable = "RUNNER_TEST_AGENT"

// If slowGuardVariable is set, the guard prints its process ID, and waits until its input is closed.
const slowGuardVariable = "RUNNER_TEST_SLOW_GUARD"

func TestMain(m *testing.M) {
	if os.Getenv(slowGuardVariable) != "" && os.Args[1] == guardArgument {
		fmt.Println(os.Getpid())
		_, _ = io.Copy(io.Discard, os.Stdin)
	}
	if len(os.Args) > 1 && os.Args[1] == execArgument {
		// The helper runs on a secondary thread, which does not inherit the parent-death signal.
		runtime.LockOSThread()
		status := make(chan int)
		go func() { status <- runExec(os.Args[2:], os.Stderr) }()
		os.Exit(<-status)
	}
	if status, is := Helper(os.Args[1:], os.Stderr); is {
		os.Exit(status)
	}
	mode := os.Getenv(modeVariable)
	switch mode {
	case "":
		stall.CatchIgnored()
		stall.FindUtilities()
		stall.RaiseParallel()
		os.Exit(m.Run())
	case modeRun:
		os.Exit(programRun())
	case modeCatch:
		programCatch(os.Args[1:])
	case modeEscape:
		programEscape()
	default:
		fmt.Fprintln(os.Stderr, "unknown mode", mode)
		os.Exit(2)
	}
}

// scriptedLease is a lease that lines on descriptor 3 control.
type scriptedLease struct {
	mu       sync.Mutex
	deadline time.Duration
	held     chan struct{}
	lost     chan struct{}
	closing  chan struct{}
	announce chan error
}

func (l *scriptedLease) Deadline() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.deadline
}
func (l *scriptedLease) Lost() <-chan struct{}     { return l.lost }
func (l *scriptedLease) Stopping() <-chan struct{} { return l.closing }
func (l *scriptedLease) Renewed() <-chan struct{}  { return l.held }

func (l *scriptedLease) read(r io.Reader) {
	lines := bufio.NewScanner(r)
	for lines.Scan() {
		word, value, _ := strings.Cut(lines.Text(), " ")
		switch word {
		case "deadline":
			ns, err := strconv.ParseInt(value, 10, 64)
			if err != nil {
				panic(err)
			}
			l.mu.Lock()
			l.deadline = time.Duration(ns)
			l.mu.Unlock()
			select {
			case l.held <- struct{}{}:
			default:
			}
		case "lost":
			close(l.lost)
		case "closing":
			close(l.closing)
		case "go":
			l.announce <- nil
		case "refuse":
			l.announce <- errors.New("refused")
		}
	}
}

// programRun is the supervisor. It writes the group and then the result to descriptor 4.
func programRun() int {
	control, events := os.NewFile(3, "control"), os.NewFile(4, "events")
	unix.CloseOnExec(3)
	unix.CloseOnExec(4)
	signals, stop := Signals()
	defer stop()
	lease := &scriptedLease{
		held: make(chan struct{}, 1), lost: make(chan struct{}), closing: make(chan struct{}), announce: make(chan error, 1),
	}
	input := bufio.NewReader(control)
	first, err := input.ReadString('\n') // Run needs a deadline from the start.
	if err != nil {
		panic(err)
	}
	lease.read(strings.NewReader(first))
	go lease.read(input)
	grace, err := time.ParseDuration(os.Getenv("RUNNER_TEST_GRACE"))
	limit, limitErr := time.ParseDuration(os.Getenv("RUNNER_TEST_LIMIT"))
	stopTimeout, stopErr := time.ParseDuration(os.Getenv("RUNNER_TEST_STOP"))
	if err = errors.Join(err, limitErr, stopErr); err != nil {
		panic(err)
	}
	if err := os.Setenv(modeVariable, os.Getenv("RUNNER_TEST_CHILD")); err != nil {
		panic(err)
	}
	path, status, err := Find(os.Args[1])
	if err != nil {
		_, _ = fmt.Fprintf(events, "result %d false %d false false %v\n", status, leaseclock.Now(), err)
		return status
	}
	cfg := &Config{
		Path: path, Args: os.Args[1:], Env: os.Environ(), Stdin: os.Stdin, Stdout: os.Stdout, Stderr: os.Stderr,
		Lease: lease, Grace: grace, StopTimeout: stopTimeout, Limit: limit, Tick: 50 * time.Millisecond, Signals: signals,
		Warn: func(err error) { fmt.Fprintln(os.Stderr, err) },
		Register: func(g Group) error {
			_, _ = fmt.Fprintf(events, "group %d %d %d %d\n", g.ID, g.LeaderStart, g.Guard, g.GuardStart)
			return <-lease.announce
		},
	}
	if os.Getenv(quietVariable) != "" {
		cfg.Tick = time.Hour
	}
	if socket := os.Getenv(agentVariable); socket != "" {
		cfg.Monitor = func() ([]net.Conn, error) {
			conn, err := net.Dial("unix", socket)
			return []net.Conn{conn}, err
		}
	}
	result, err := Run(cfg)
	foreground := controllingTerminal(os.Stdin, nil) != nil && controllingTerminal(os.Stdin, nil).isOurs()
	_, _ = fmt.Fprintf(events, "result %d %v %d %v %v %v\n", result.Status, result.Cause == machine.LeaseEnded, leaseclock.Now(), foreground, result.Cause == machine.Requested, err)
	Die(result.Death)
	return result.Status
}

// programCatch prints "up", and then the name of each signal that it receives. An argument
// NAME:STATUS makes it exit on that signal. The argument "read" makes it echo one line of input and
// exit. A shell script would not do, because shells lose signals while they fork.
func programCatch(args []string) {
	signals := make(chan os.Signal, 16)
	ends := make(map[string]int)
	for _, arg := range args {
		name, status, isEnd := strings.Cut(arg, ":")
		if name == "read" {
			go func() {
				line, _ := bufio.NewReader(os.Stdin).ReadString('\n')
				fmt.Println("got", strings.TrimSpace(line))
				os.Exit(0)
			}()
			continue
		}
		signal.Notify(signals, unix.SignalNum("SIG"+name))
		if isEnd {
			ends[name], _ = strconv.Atoi(status)
		}
	}
	fmt.Println("up")
	for sig := range signals {
		name := strings.TrimPrefix(unix.SignalName(sig.(syscall.Signal)), "SIG")
		fmt.Println(name)
		if status, ok := ends[name]; ok {
			os.Exit(status)
		}
	}
}

// startCatcher starts a command that prints its signals, and waits until the command is ready.
func startCatcher(t testing.TB, o subjectOptions, args ...string) *subject {
	t.Helper()
	s := start(t, o.catcher(t), append([]string{os.Args[0]}, args...)...)
	s.wantLine("up")
	return s
}

// catcher makes the test binary act as programCatch when it is run as the command.
func (o subjectOptions) catcher(t testing.TB) subjectOptions {
	t.Helper()
	o.env = append(o.env, "RUNNER_TEST_CHILD="+modeCatch)
	return o
}

// usesMacOSFiles reports whether .ci/macos has built the tests.
func usesMacOSFiles() bool { return controlSocket == unix.SOCK_STREAM }

// skipOnMacOS skips the test of a feature that the files for macOS lack.
func skipOnMacOS(t testing.TB, feature string) {
	t.Helper()
	if usesMacOSFiles() {
		t.Skip("macOS lacks " + feature)
	}
}

func programEscape() {
	if usesMacOSFiles() { // Only the group is within reach, so the process evades only SIGTERM.
		signal.Ignore(unix.SIGTERM)
	} else if _, err := unix.Setsid(); err != nil {
		panic(err)
	}
	fmt.Println(os.Getpid())
	_ = os.Stdout.Close()
	for {
		_ = unix.Pause()
	}
}
