//go:build slow

package main

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/chaos"
	"github.com/treequorum/dmutex/cmd/internal/lab/demo"
	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
)

// lab returns a command that runs this test binary as dmutexlab.
func lab(t testing.TB, args ...string) *exec.Cmd {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), self, args...)
	// By default, the race detector delays every exit by a second.
	cmd.Env = append(os.Environ(), labVariable+"=1", "GORACE=atexit_sleep_ms=0")
	return cmd
}

// runJSON runs a command that was given --json, and returns its report and its exit status. The
// result of the demo has all fields of the report of chaos.
func runJSON(t testing.TB, cmd *exec.Cmd) (report demo.Result, status int) {
	t.Helper()
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	stdout, err := cmd.Output()
	if _, exited := errors.AsType[*exec.ExitError](err); err != nil && !exited {
		t.Fatalf("run %v: %v", cmd.Args, err)
	}
	d := json.NewDecoder(bytes.NewReader(stdout))
	d.DisallowUnknownFields()
	if err := d.Decode(&report); err != nil || d.More() {
		t.Fatalf("want exactly one JSON object, got %v\n%s\n%s", err, stdout, &stderr)
	}
	return report, cmd.ProcessState.ExitCode()
}

// wantProgress checks that the workers have acquired locks in time. It returns how many of the
// report's failures are due to a lack of progress.
func wantProgress(t testing.TB, r demo.Result) (failures int) {
	t.Helper()
	if r.Acquisitions == 0 || r.Tokens == 0 {
		failures++
	}
	if len(r.Healing.Stuck) != 0 {
		failures++
	}
	if failures > 0 {
		stall.Timing(t).Errorf("want leases, tokens and no stuck worker, got %+v", r)
	}
	return failures
}

func TestDemoPasses(t *testing.T) {
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		r, status := runJSON(t, lab(t, "demo", "--json", "--nodes", "3", "--for", "12s"))
		if r.Overlaps != 0 || r.TokenFaults != 0 {
			t.Errorf("want no overlap and no token out of order, got %+v", r)
		}
		slow := wantProgress(t, r)
		if len(r.Failures) != slow || (status == 0) != r.OK || r.Nodes != 3 {
			t.Errorf("status %d, report %+v; want a pass with three nodes", status, r)
		}
		if r.Faults[chaos.Kill] != 2 || r.Handoffs < 6 {
			stall.Timing(t).Errorf("want two kills and at least six handoffs in the time of the demo, got %+v", r)
		}
		// A node that does not get a reply in time asks further members.
		if want := (demo.Messages{ShortLock: 3, Broadcast: 6}); r.OK && r.Messages != want {
			stall.Timing(t).Errorf("the messages are %+v, want %+v", r.Messages, want)
		}
	})
}

func TestChaosFindsNoViolation(t *testing.T) {
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		svg := filepath.Join(t.TempDir(), "run.svg")
		r, status := runJSON(t, lab(t, "chaos", "--json", "--nodes", "3", "--for", "8s", "--seed", "1", "--svg", svg))
		if r.Overlaps != 0 || r.TokenFaults != 0 {
			t.Errorf("want no overlap and no token out of order, got %+v", r)
		}
		wantProgress(t, r)
		if r.Total < 10 {
			stall.Timing(t).Errorf("want at least 10 faults in the time of the run, got %+v", r)
		}
		if l := r.Leaks; l.Old.Bytes == 0 || l.Old.Goroutines == 0 || l.Old.Descriptors == 0 || l.Fresh.Goroutines == 0 {
			t.Errorf("the resources were not measured: %+v", l)
		}
		// A busy machine may fail the availability check, but the status must match the verdict.
		if (status == 0) != r.OK || status > 1 {
			t.Errorf("exit status %d, ok %v: %v", status, r.OK, r.Failures)
		}
		if text, err := os.ReadFile(svg); err != nil || !bytes.HasPrefix(text, []byte("<svg ")) {
			t.Errorf("the SVG file: %v, %.40q", err, text)
		}
	})
}

// Agents that grant one lock to several nodes must fail both the demo and chaos.
func TestMutantAgentsFail(t *testing.T) {
	t.Parallel()
	program := filepath.Join(t.TempDir(), "dmutexlab")
	overlay, err := exec.CommandContext(t.Context(), "go", "run", "../../node/lab/mutant/overlay", "ManyGrants", t.TempDir()).Output()
	if err != nil {
		t.Fatalf("overlay: %v", err)
	}
	if out, err := exec.CommandContext(t.Context(), "go", "build", "-overlay", strings.TrimSpace(string(overlay)), "-o", program, ".").CombinedOutput(); err != nil {
		t.Fatalf("go build: %v\n%s", err, out)
	}
	for _, args := range []string{"demo --for 12s", "chaos --for 8s --seed 1 --faults kill,stop,isolate"} {
		stall.Try(t, func(t testing.TB) {
			cmd := exec.CommandContext(t.Context(), program, strings.Fields(args+" --nodes 3 --json")...)
			r, status := runJSON(t, cmd)
			if r.Overlaps == 0 && r.Acquisitions < 20 {
				stall.Timing(t).Fatalf("%s: only %d leases in the time of the run, and no overlap", args, r.Acquisitions)
			}
			if r.OK || status != exitFailure || r.Overlaps == 0 || !strings.Contains(strings.Join(r.Failures, " "), "overlaps") {
				t.Errorf("%s: status %d, %d overlaps, failures %v; want a failure because of overlaps", args, status, r.Overlaps, r.Failures)
			}
		})
	}
}

// On systems without a parent-death signal, nothing else stops the agents of a killed demo.
func TestAgentExitsWhenItsInputCloses(t *testing.T) {
	t.Parallel()
	cmd := lab(t, "agent", "--dev", "--api", "127.0.0.1:0")
	cmd.Env = append(cmd.Env, fleet.ProgramVariable+"=1")
	stdin, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	startAndAwait(t, cmd, "agent started")
	timeout := time.AfterFunc(30*time.Second, func() { _ = cmd.Process.Kill() })
	stdin.Close()
	if err := cmd.Wait(); !timeout.Stop() {
		t.Errorf("the agent had to be killed: %v", err)
	}
}

// startAndAwait starts cmd and returns its output when it has printed a line that contains text.
func startAndAwait(t testing.TB, cmd *exec.Cmd, text string) io.Closer {
	t.Helper()
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	cmd.Stderr = cmd.Stdout
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	for lines := bufio.NewScanner(out); lines.Scan(); {
		if strings.Contains(lines.Text(), text) {
			return out
		}
	}
	t.Fatalf("%v ended without printing %q", cmd.Args, text)
	return nil
}

// childrenOf lists the live children of pid.
func childrenOf(t testing.TB, pid int) []string {
	t.Helper()
	stats, err := filepath.Glob("/proc/[0-9]*/stat")
	if err != nil {
		t.Fatal(err)
	}
	var children []string
	for _, path := range stats {
		text, err := os.ReadFile(path)
		if err != nil {
			continue // The process has exited.
		}
		// The format is "pid (name) state ppid ...".
		_, rest, _ := strings.Cut(string(text), ") ")
		if fields := strings.Fields(rest); len(fields) > 1 && fields[1] == fmt.Sprint(pid) {
			children = append(children, filepath.Dir(path))
		}
	}
	return children
}

// isAgent reports whether a directory in /proc belongs to a running agent. A zombie has no command
// line.
func isAgent(dir string) bool {
	text, err := os.ReadFile(filepath.Join(dir, "cmdline"))
	return err == nil && strings.Contains(string(text), "\x00agent\x00")
}

// The agents must exit however the demo ends.
func TestDemoLeavesNoAgentBehind(t *testing.T) {
	for _, tc := range []struct {
		sig    syscall.Signal
		status int // The status is -1 if the signal kills the process.
	}{{syscall.SIGINT, 130}, {syscall.SIGTERM, 130}, {syscall.SIGHUP, 130}, {syscall.SIGKILL, -1}} {
		t.Run(tc.sig.String(), func(t *testing.T) {
			t.Parallel()
			cmd := lab(t, "demo", "--nodes", "3", "--for", "60s")
			cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
			startAndAwait(t, cmd, "holds the lock")
			children := childrenOf(t, cmd.Process.Pid)
			if len(children) != 3 {
				t.Errorf("the demo has the children %v, want 3", children)
			}
			pid := cmd.Process.Pid
			if tc.sig == syscall.SIGINT {
				pid = -pid // A terminal interrupts the whole process group.
			}
			if err := syscall.Kill(pid, tc.sig); err != nil {
				t.Fatal(err)
			}
			_ = cmd.Wait() // The exit status is checked below.
			if got := cmd.ProcessState.ExitCode(); got != tc.status {
				t.Errorf("exit status %d, want %d", got, tc.status)
			}
			awaitDeath(t, children)
		})
	}
}

// The demo removes its state directories if its reader exits early, as in "dmutexlab demo | head".
func TestDemoCleansUpAfterItsReaderExits(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	cmd := lab(t, "demo", "--nodes", "3", "--for", "10m")
	cmd.Env = append(cmd.Env, "TMPDIR="+dir)
	startAndAwait(t, cmd, "holds the lock").Close()
	timeout := time.AfterFunc(time.Minute, func() { _ = cmd.Process.Kill() })
	defer timeout.Stop()
	_ = cmd.Wait() // The exit status is checked below.
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 || cmd.ProcessState.ExitCode() != exitInterrupted {
		t.Errorf("the demo ended with %v, and left %v behind (%v)", cmd.ProcessState, left, err)
	}
}

// awaitDeath waits until the agents have exited.
func awaitDeath(t testing.TB, dirs []string) {
	t.Helper()
	poll.Until(t, 30*time.Second, fmt.Sprint("the agents exit after their parent: ", dirs), func() bool {
		return !slices.ContainsFunc(dirs, isAgent)
	})
}
