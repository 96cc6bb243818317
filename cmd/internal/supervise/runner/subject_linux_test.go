package runner

import (
	"bufio"
	"bytes"
	"cmp"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
	"github.com/treequorum/dmutex/dmutex/x/leaseclock"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

// subject is a running supervisor.
type subject struct {
	t       testing.TB
	cmd     *exec.Cmd
	control *os.File
	events  chan string
	stdin   io.WriteCloser
	stdout  *bufio.Reader
	stderr  bytes.Buffer
	seen    atomic.Int64 // The command's group, once it is known.
	guard   atomic.Int64
	grace   time.Duration
	// deadline is the latest deadline that the test has set.
	deadline time.Duration
	// expiring is set if a deadline is so close that a stall can end the command prematurely.
	expiring bool
}

type subjectOptions struct {
	grace  time.Duration
	stop   time.Duration // The stop timeout. The default is an hour.
	limit  time.Duration
	lease  time.Duration // The time until the first deadline.
	manual bool          // The test confirms the registration itself.
	stdin  *os.File      // The default is a pipe.
	attr   *syscall.SysProcAttr
	extra  []*os.File
	prefix []string // A program that starts the supervisor.
	env    []string
}

const (
	testGrace = 200 * time.Millisecond
	longGrace = 400 * time.Millisecond // It leaves a busy machine time to kill several processes.
	patience  = 20 * time.Second       // It limits waits for certain events, and measures nothing.
	// atOnce is how long a busy machine may take for a kill that is due immediately.
	atOnce = 1500 * time.Millisecond
	// startTime is how long a busy machine may take to start the supervisor, the guard and the command.
	startTime = 1500 * time.Millisecond
	// hugeGrace is so long that a kill which is one grace period late cannot pass as immediate.
	hugeGrace = time.Minute
)

// start runs a command under a lease in a new supervisor process.
func start(t testing.TB, o subjectOptions, args ...string) *subject {
	t.Helper()
	testsize.LeaveToCI(t)
	exe, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	if o.grace == 0 {
		o.grace = testGrace
	}
	if o.lease == 0 {
		o.lease = time.Hour
	}
	argv := append(append(o.prefix, exe), args...)
	s := &subject{t: t, cmd: exec.Command(argv[0], argv[1:]...), events: make(chan string, 16), grace: o.grace}
	s.cmd.Env = append(os.Environ(), modeVariable+"="+modeRun, "RUNNER_TEST_GRACE="+o.grace.String(), "RUNNER_TEST_LIMIT="+o.limit.String(),
		"RUNNER_TEST_STOP="+cmp.Or(o.stop, time.Hour).String(),
		"GORACE=atexit_sleep_ms=0") // Otherwise the race detector delays each exit by a second.
	s.cmd.Env = append(s.cmd.Env, o.env...)
	s.cmd.SysProcAttr = o.attr
	s.cmd.WaitDelay = time.Second // Processes left by a failed test may keep the pipes open.
	controlRead, controlWrite := pipe(t)
	eventsRead, eventsWrite := pipe(t)
	s.control = controlWrite
	s.cmd.ExtraFiles = append([]*os.File{controlRead, eventsWrite}, o.extra...)
	if o.stdin != nil {
		s.cmd.Stdin = o.stdin
	} else if s.stdin, err = s.cmd.StdinPipe(); err != nil {
		t.Fatal(err)
	}
	out, err := s.cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	s.stdout = bufio.NewReader(out)
	s.cmd.Stderr = &s.stderr
	s.setDeadline(leaseclock.Now() + o.lease)
	if !o.manual {
		s.send("go")
	}
	if err := s.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	_, _ = controlRead.Close(), eventsWrite.Close()
	go s.readEvents(eventsRead)
	t.Cleanup(s.end)
	return s
}

func pipe(t testing.TB) (r, w *os.File) {
	t.Helper()
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	return r, w
}

func (s *subject) readEvents(r *os.File) {
	defer close(s.events)
	lines := bufio.NewScanner(r)
	for lines.Scan() {
		var g Group
		if _, err := fmt.Sscanf(lines.Text(), "group %d %d %d", &g.ID, &g.LeaderStart, &g.Guard); err == nil {
			s.seen.Store(int64(g.ID))
			s.guard.Store(int64(g.Guard))
		}
		s.events <- lines.Text()
	}
	_ = r.Close()
}

// end kills all processes, even after a failed test.
func (s *subject) end() {
	_ = s.cmd.Process.Signal(syscall.SIGCONT)
	_ = s.cmd.Process.Kill()
	_ = s.control.Close()
	_ = s.cmd.Wait()
	if group := s.seen.Load(); group > 1 {
		_ = unix.Kill(-int(group), unix.SIGKILL)
	}
	if guard := int(s.guard.Load()); guard > 1 {
		_ = unix.Kill(guard, unix.SIGCONT)
		poll.UntilFinal(s.t, patience, "the guard is gone", func() bool { return !runs(guard) })
	}
	if s.t.Failed() {
		s.t.Logf("standard error: %s", s.stderr.String())
	}
}

func (s *subject) send(line string) { _, _ = fmt.Fprintln(s.control, line) }

func (s *subject) setDeadline(d time.Duration) {
	s.deadline = d
	s.expiring = s.expiring || d < leaseclock.Now()+patience
	s.send(fmt.Sprintf("deadline %d", d))
}

// expireAt sets the deadline, and checks in the background that the processes are dead by then. The
// check is final, and it takes place even if the test ends earlier.
func (s *subject) expireAt(deadline time.Duration, pids ...int) {
	s.setDeadline(deadline)
	var check sync.WaitGroup
	check.Go(func() {
		time.Sleep(deadline - s.grace - leaseclock.Now())
		stall.Sleep(s.grace) // SIGKILL is due now, and has one grace period to take effect.
		s.wantDead("the deadline", pids...)
	})
	s.t.Cleanup(check.Wait)
}

// wantDead checks that no process has outlived an event. It kills those that have.
func (s *subject) wantDead(event string, pids ...int) {
	s.t.Helper()
	for _, pid := range pids {
		if runs(pid) {
			s.t.Errorf("process %d of %v still runs after %s", pid, pids, event)
			_ = unix.Kill(pid, unix.SIGKILL)
		}
	}
}

// wantKilled checks that an event kills the processes immediately. The check is final. It must
// precede the wait for the result, because that wait would hide a late kill.
func (s *subject) wantKilled(event string, pids ...int) {
	s.t.Helper()
	stall.SleepUntil(atOnce, func() bool { return !slices.ContainsFunc(pids, runs) })
	s.wantDead(event, pids...)
}

// wantNotBefore checks that the command has not ended too early.
func (s *subject) wantNotBefore(ended, earliest time.Duration) {
	s.t.Helper()
	if ended < earliest {
		s.t.Errorf("the command ended %v too early", earliest-ended)
	}
}

// stopWith stops the supervisor with a signal, after it has had time to pass the deadline to the
// guard, and before it begins the termination.
func (s *subject) stopWith(sig syscall.Signal) {
	s.t.Helper()
	stall.Sleep(300 * time.Millisecond)
	s.signal(sig)
	tooLate := func() bool { return leaseclock.Now() >= s.deadline-2*s.grace }
	poll.Until(s.t, patience, "the supervisor has stopped", func() bool { return isStopped(s.cmd.Process.Pid) || tooLate() })
	if tooLate() {
		stall.Timing(s.t).Fatal("the termination began before the test had stopped the supervisor")
	}
}

// reporter returns the t for a failure. The failure is one of timing if the command has ended
// prematurely under a short lease.
func (s *subject) reporter(premature bool) testing.TB {
	if premature && s.expiring {
		return stall.Timing(s.t)
	}
	return s.t
}

// timeoutReporter returns the t for a timeout. The failure is final once a command has started,
// because that command may have outlived its lease.
func (s *subject) timeoutReporter() testing.TB {
	if s.seen.Load() != 0 {
		return s.t
	}
	return stall.Timing(s.t)
}

func (s *subject) event() string {
	s.t.Helper()
	select {
	case line, ok := <-s.events:
		if !ok {
			s.t.Fatal("the program ended without a word")
		}
		return line
	case <-time.After(patience):
		s.timeoutReporter().Fatal("the program says nothing")
	}
	return ""
}

func (s *subject) group() Group {
	s.t.Helper()
	var g Group
	line := s.event()
	if _, err := fmt.Sscanf(line, "group %d %d %d %d", &g.ID, &g.LeaderStart, &g.Guard, &g.GuardStart); err != nil {
		s.reporter(strings.HasPrefix(line, "result ")).Fatalf("got %q, want a group", line)
	}
	return g
}

// outcome is the result of Run, its time, and whether the supervisor was then in the foreground.
type outcome struct {
	stopped    bool
	status     int
	lost       bool
	at         time.Duration
	foreground bool
	err        string
}

// result returns the outcome. It skips the group if the test has not read it.
func (s *subject) result() outcome {
	s.t.Helper()
	line := s.event()
	if strings.HasPrefix(line, "group") {
		line = s.event()
	}
	var o outcome
	if _, err := fmt.Sscanf(line, "result %d %t %d %t %t", &o.status, &o.lost, &o.at, &o.foreground, &o.stopped); err != nil {
		s.t.Fatalf("got %q, want a result: %v", line, err)
	}
	o.err = strings.SplitN(line, " ", 7)[6]
	return o
}

// want checks the result.
func (s *subject) want(status int, lost bool) outcome {
	s.t.Helper()
	o := s.result()
	if o.status != status && !lost || o.lost != lost {
		s.reporter(o.lost).Errorf("got status %d, lost %v (%s); want status %d, lost %v", o.status, o.lost, o.err, status, lost)
	}
	return o
}

// wantStopped checks that the command was stopped under a healthy lease.
func (s *subject) wantStopped() {
	s.t.Helper()
	if o := s.result(); !o.stopped || o.lost {
		s.reporter(o.lost).Errorf("got stopped %v, lost %v (%s); want a stop without a loss", o.stopped, o.lost, o.err)
	}
}

// line returns the next line of the command's output.
func (s *subject) line() string {
	s.t.Helper()
	text := make(chan string, 1)
	go func() {
		line, _ := s.stdout.ReadString('\n')
		text <- strings.TrimSpace(line)
	}()
	select {
	case line := <-text:
		return line
	case <-time.After(patience):
		s.timeoutReporter().Fatal("the command prints nothing")
	}
	return ""
}

func (s *subject) wantLine(want string) {
	s.t.Helper()
	if got := s.line(); got != want {
		s.reporter(got == "").Fatalf("the command printed %q, want %q", got, want)
	}
}

// wantLineAfterSignal is like wantLine, after the command has printed a signal that it must receive
// only once. The guard recognizes a duplicate by its time, so a stall can let one through.
func (s *subject) wantLineAfterSignal(signal, want string) {
	s.t.Helper()
	switch got := s.line(); got {
	case want:
	case signal:
		stall.Timing(s.t).Fatalf("the command received %s twice", signal)
	default:
		s.t.Fatalf("the command printed %q, want %q", got, want)
	}
}

func (s *subject) number() int {
	s.t.Helper()
	line := s.line()
	n, err := strconv.Atoi(line)
	if err != nil {
		s.reporter(line == "").Fatalf("the command printed %q, want a number", line)
	}
	return n
}

func (s *subject) signal(sig os.Signal) {
	s.t.Helper()
	if err := s.cmd.Process.Signal(sig); err != nil {
		s.t.Fatal(err)
	}
}

func runs(pid int) bool {
	s, err := readStat(pid)
	return err == nil && s.running()
}

func stateOf(pid int) byte {
	s, err := readStat(pid)
	if err != nil {
		return 0
	}
	return s.state
}
