package cli

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/agent"
	"github.com/treequorum/dmutex/cmd/internal/cli/option"
	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
	"github.com/treequorum/dmutex/cmd/internal/supervise/runner"
	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/lab/testutil"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

func TestMain(m *testing.M) {
	if os.Getenv(fleet.ProgramVariable) != "" {
		os.Exit(Main())
	}
	if status, is := runner.Helper(os.Args[1:], os.Stderr); is { // A test has called execute in its own process.
		os.Exit(status)
	}
	for _, entry := range os.Environ() { // These variables would configure agents and commands.
		if name, _, _ := strings.Cut(entry, "="); strings.HasPrefix(name, agent.EnvPrefix) || name == "CI" {
			_ = os.Unsetenv(name)
		}
	}
	stall.CatchIgnored()
	stall.FindUtilities()
	stall.RaiseParallel()
	os.Exit(m.Run())
}

const (
	testTTL  = 2 * time.Second
	longTTL  = "1m"             // No stall ends a lease with this TTL.
	patience = 30 * time.Second // It limits waits for certain events, and measures nothing.
)

// process is one running dmutex command, whose input and output the test controls. Start a cluster
// with [startMembers] instead.
type process struct {
	t      testing.TB
	cmd    *exec.Cmd
	stdin  io.WriteCloser
	stdout *bufio.Reader
	stderr testutil.Log
	exit   chan int
	// printed reports whether the test has read any output. If so, a command may be running.
	printed atomic.Bool
}

// programEnvironment makes the test binary act as dmutex. It also disables the race detector's
// delay of one second at exit. A plain "go test" skips the test here, before any process starts.
func programEnvironment(t testing.TB, api string) []string {
	t.Helper()
	testsize.LeaveToCI(t)
	own := filepath.Dir(t.TempDir()) // All processes of a test share it, because --dev keeps its state there.
	return append(os.Environ(), fleet.ProgramVariable+"=1", "DMUTEX_API="+api, "GORACE=atexit_sleep_ms=0", "TMPDIR="+own)
}

// launch starts the program with api as DMUTEX_API.
func launch(t testing.TB, api string, args ...string) *process {
	t.Helper()
	return launchAs(t, nil, api, args...)
}

// launchJob starts the program in a process group of its own, as a shell does.
func launchJob(t testing.TB, api string, args ...string) *process {
	t.Helper()
	return launchAs(t, &syscall.SysProcAttr{Setpgid: true}, api, args...)
}

func launchAs(t testing.TB, attr *syscall.SysProcAttr, api string, args ...string) *process {
	t.Helper()
	exe, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(exe, args...)
	cmd.SysProcAttr = attr
	return launchCommand(t, api, cmd)
}

// launchCommand starts a command that is the program, or that executes it.
func launchCommand(t testing.TB, api string, cmd *exec.Cmd) *process {
	t.Helper()
	var err error
	p := &process{t: t, cmd: cmd, exit: make(chan int, 1)}
	p.cmd.Env = programEnvironment(t, api)
	p.cmd.Stderr = &p.stderr
	p.cmd.WaitDelay = 5 * time.Second // Processes left by a failed test may keep the pipes open.
	if p.stdin, err = p.cmd.StdinPipe(); err != nil {
		t.Fatal(err)
	}
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	p.cmd.Stdout = w
	p.stdout = bufio.NewReader(r)
	if err := p.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	_ = w.Close()
	go func() {
		_ = p.cmd.Wait()
		p.exit <- statusOf(p.cmd.ProcessState)
	}()
	t.Cleanup(func() {
		_ = p.cmd.Process.Signal(syscall.SIGCONT)
		_ = p.cmd.Process.Kill()
		_ = r.Close()
		if t.Failed() {
			t.Logf("dmutex %q wrote: %s", cmd.Args[1:], p.stderr.String())
		}
	})
	return p
}

// atTerminal runs the program on a terminal until it exits, and returns its output.
func atTerminal(t testing.TB, api string, args ...string) string {
	t.Helper()
	exe, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command("script", "--quiet", "--return", "--command", strings.Join(append([]string{exe}, args...), " "), os.DevNull)
	cmd.Env = programEnvironment(t, api)
	text, err := cmd.Output()
	if errors.Is(err, exec.ErrNotFound) {
		t.Skip(err)
	}
	if err != nil {
		t.Errorf("dmutex %q at a terminal: %v, %s", args, err, text)
	}
	return string(text)
}

func statusOf(state *os.ProcessState) int {
	if ws, ok := state.Sys().(syscall.WaitStatus); ok && ws.Signaled() {
		return -int(ws.Signal())
	}
	return state.ExitCode()
}

// timeoutReporter returns the t for a timeout. The failure is final if a command may be running,
// because that command may have outlived its lock.
func (p *process) timeoutReporter() testing.TB {
	if p.printed.Load() {
		return p.t
	}
	return stall.Timing(p.t)
}

// status waits for the process to exit.
func (p *process) status() int {
	p.t.Helper()
	select {
	case status := <-p.exit:
		p.exit <- status
		return status
	case <-time.After(patience):
		p.timeoutReporter().Fatalf("dmutex %q does not end; it wrote: %s", p.cmd.Args[1:], p.stderr.String())
	}
	return 0
}

func (p *process) want(status int) {
	p.t.Helper()
	got := p.status()
	if got == status {
		return
	}
	message := fmt.Sprintf("dmutex %q: status %d, want %d; it wrote: %s", p.cmd.Args[1:], got, status, p.stderr.String())
	if fleet.TimedOut(got) {
		stall.Timing(p.t).Fatal(message) // The rest of the test would fail as a consequence.
	}
	p.t.Error(message)
}

// reporter returns the t for an unexpected line of output. The failure is one of timing if the
// output has ended because the process timed out.
func (p *process) reporter(line string) testing.TB {
	p.t.Helper()
	if line != "" {
		return p.t
	}
	return fleet.Reporter(p.t, p.status())
}

// line returns the next line of standard output.
func (p *process) line() string {
	p.t.Helper()
	text := make(chan string, 1)
	go func() {
		line, _ := p.stdout.ReadString('\n')
		text <- strings.TrimSuffix(line, "\n")
	}()
	select {
	case line := <-text:
		p.printed.Store(true)
		return line
	case <-time.After(patience):
		p.timeoutReporter().Fatalf("dmutex %q prints nothing; it wrote: %s", p.cmd.Args[1:], p.stderr.String())
	}
	return ""
}

func (p *process) wantLine(want string) {
	p.t.Helper()
	if got := p.line(); got != want {
		p.reporter(got).Fatalf("dmutex %q printed %q, want %q; it wrote: %s", p.cmd.Args[1:], got, want, p.stderr.String())
	}
}

func (p *process) number() int {
	p.t.Helper()
	line := p.line()
	n, err := strconv.Atoi(line)
	if err != nil {
		p.reporter(line).Fatalf("dmutex %q printed %q, want a number; it wrote: %s", p.cmd.Args[1:], line, p.stderr.String())
	}
	return n
}

func (p *process) wantMessage(text string) {
	p.t.Helper()
	if !strings.Contains(p.stderr.String(), text) {
		p.t.Errorf("dmutex %q wrote %q, want something about %q", p.cmd.Args[1:], p.stderr.String(), text)
	}
}

// awaitMessage is like wantMessage for a process that may write the text later.
func (p *process) awaitMessage(text string) {
	p.t.Helper()
	poll.Until(p.t, patience, "it writes "+text, func() bool { return strings.Contains(p.stderr.String(), text) })
}

func (p *process) signal(sig syscall.Signal) {
	p.t.Helper()
	if err := p.cmd.Process.Signal(sig); err != nil {
		p.t.Fatal(err)
	}
}

// awaitWaiters waits until n callers are waiting for the lock a. A timeout is final, because the
// missing waiter may be a second holder.
func awaitWaiters(t testing.TB, address string, n int) {
	t.Helper()
	client := (&option.Agent{Addr: address}).Client()
	poll.UntilFinal(t, patience, fmt.Sprintf("%d wait for a", n), func() bool {
		answer, err := client.InspectLock(context.Background(), "a")
		return err == nil && answer.Waiting == n
	})
}

func runs(pid int) bool {
	var p runner.Processes
	start := p.StartTime(pid)
	return start != 0 && p.Alive(pid, start)
}

// stopped reports whether the process is stopped by a signal.
func stopped(t testing.TB, pid int) bool {
	t.Helper()
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	return err == nil && strings.Contains(string(text), "State:\tT")
}

// startMembers starts the agents of a cluster, by default with testTTL. They log in JSON, and may
// not be ready yet.
func startMembers(t testing.TB, cfg fleet.Config) *fleet.Fleet {
	t.Helper()
	cfg.TTL = cmp.Or(cfg.TTL, testTTL)
	cfg.Env = append(cfg.Env, "DMUTEX_LOG_FORMAT=json")
	f := fleet.NewForTest(t, cfg)
	if err := f.StartAll(t.Context()); err != nil {
		stall.Timing(t).Fatal(err)
	}
	return f
}

// peersFlag returns the value of --peers for a list of members.
func peersFlag(peers []dmutex.Peer) string {
	var entries []string
	for _, p := range peers {
		entries = append(entries, p.Name+"="+p.Addr)
	}
	return strings.Join(entries, ",")
}

// kill sends SIGKILL to agents.
func kill(t testing.TB, f *fleet.Fleet, names ...string) {
	t.Helper()
	for _, name := range names {
		if err := f.Kill(name); err != nil {
			t.Fatal(err)
		}
	}
}

// startFounder is like startAgent, for the only running member of a new cluster with these peers.
// It runs "dmutex init" in the background.
func startFounder(t testing.TB, peers string, args ...string) (*process, string) {
	t.Helper()
	p, api := startAgent(t, append([]string{"--peers", peers, "--state", t.TempDir()}, args...)...)
	launch(t, api, "init")
	return p, api
}

// startAgent runs the command "dmutex agent", and returns it with the address of its API.
func startAgent(t testing.TB, args ...string) (*process, string) {
	t.Helper()
	args = append([]string{"agent", "--api", "127.0.0.1:0", "--ttl", testTTL.String(), "--log-format", "json"}, args...)
	p := launch(t, "", args...)
	var api string
	poll.Until(t, patience, "the agent has started", func() bool {
		select {
		case status := <-p.exit:
			t.Fatalf("the agent ended with status %d: %s", status, p.stderr.String())
		default:
		}
		for line := range strings.Lines(p.stderr.String()) {
			var fields struct{ API, Msg string }
			if json.Unmarshal([]byte(line), &fields) == nil && fields.Msg == "agent started" {
				api = fields.API
			}
		}
		return api != ""
	})
	return p, api
}
