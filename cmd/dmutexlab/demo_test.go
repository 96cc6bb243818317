package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/demo"
	"github.com/treequorum/dmutex/cmd/internal/stall"
	historytest "github.com/treequorum/dmutex/dmutex/dmutextest/history"
)

// labVariable makes the test binary run main instead of the tests.
const labVariable = "TEST_LAB"

func TestMain(m *testing.M) {
	if os.Getenv(labVariable) != "" {
		main()
	}
	os.Exit(m.Run())
}

func runInProcess(args ...string) (status int, stdout, stderr string) {
	var out, errOut strings.Builder
	status = run(args, &out, &errOut)
	return status, out.String(), errOut.String()
}

// program is the dmutex program with arguments: this test binary, see TestMain.
func program(t testing.TB, args ...string) *exec.Cmd {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), self, args...)
	cmd.Env = append(os.Environ(), labVariable+"=1", "GORACE=atexit_sleep_ms=0") // else it waits a second at its end
	return cmd
}

// runProgram returns what the program printed and its exit status.
func runProgram(t testing.TB, args ...string) (stdout, stderr string, status int) {
	t.Helper()
	cmd := program(t, args...)
	var out, trouble bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &trouble
	err := cmd.Run()
	var exit *exec.ExitError
	if err != nil && !errors.As(err, &exit) {
		t.Fatalf("run %v: %v", cmd.Args, err)
	}
	return out.String(), trouble.String(), cmd.ProcessState.ExitCode()
}

// resultOf checks that stdout is one JSON object with exactly the fields that it
// should have.
func resultOf(t testing.TB, stdout, stderr string) demo.Result {
	t.Helper()
	var r demo.Result
	d := json.NewDecoder(strings.NewReader(stdout))
	d.DisallowUnknownFields()
	if err := d.Decode(&r); err != nil || strings.Count(stdout, "\n") != 1 {
		t.Fatalf("want one line of JSON, got %v\n%s\n%s", err, stdout, stderr)
	}
	return r
}

// checkHistory reads the file of --history, and returns what the check says. An
// unknown outcome is an error, as a bad one is.
func checkHistory(t testing.TB, path string, r *demo.Result) error {
	t.Helper()
	file, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	ops, err := historytest.Read(file)
	if err != nil {
		t.Fatal(err)
	}
	tokens := 0
	for _, op := range ops {
		if op.Token != 0 {
			tokens++
		}
	}
	if len(ops) != 2*r.Acquisitions {
		t.Errorf("%d operations, want a lock and an unlock of each of %d holds", len(ops), r.Acquisitions)
	}
	if r.OK && tokens*10 < r.Acquisitions*9 {
		t.Errorf("%d of %d holds had a token, want nine in ten", tokens, r.Acquisitions)
	}
	return historytest.Check(ops, 2*time.Minute)
}

func TestProgram(t *testing.T) {
	if testing.Short() {
		t.Skip("runs real processes for several seconds")
	}
	t.Run("passes", func(t *testing.T) {
		t.Parallel()
		stall.Try(t, func(t testing.TB) {
			file := filepath.Join(t.TempDir(), "history")
			stdout, stderr, status := runProgram(t, "demo", "--nodes", "3", "--for", "8s", "--json", "--seed", "1", "--history", file)
			r := resultOf(t, stdout, stderr)
			if err := checkHistory(t, file, &r); r.Overlaps != 0 || errors.Is(err, historytest.ErrViolated) {
				stall.Broken(t, "result %s, history: %v; want no overlaps", stdout, err)
			} else if err != nil {
				t.Error(err)
			}
			if status != 0 || stderr != "" || !r.OK {
				t.Errorf("status %d, stderr %q, result %s; want 0, nothing", status, stderr, stdout)
			}
			if r.Nodes != 3 || r.Seed != 1 || r.Killed == "" || r.Restarted != r.Killed || len(r.PerNode) != 3 {
				t.Errorf("result %s; want 3 nodes, seed 1, one killed and restarted", stdout)
			}
			if r.Acquisitions < 80 || r.Handovers < 20 || r.MessagesPerLock <= 0 || r.KeepalivesPerS <= 0 {
				t.Errorf("result %s; want at least 80 acquisitions, 20 hand-overs, and messages counted", stdout)
			}
		})
	})
	t.Run("fails without the lock", func(t *testing.T) {
		t.Parallel()
		stall.Try(t, func(t testing.TB) {
			file := filepath.Join(t.TempDir(), "history")
			stdout, stderr, status := runProgram(t, "demo", "--nodes", "3", "--for", "6s", "--json", "--break", "--history", file)
			r := resultOf(t, stdout, stderr)
			if err := checkHistory(t, file, &r); !errors.Is(err, historytest.ErrViolated) {
				t.Errorf("the history of processes without the lock: %v, want it violated", err)
			}
			if status != 1 || r.OK || r.Overlaps == 0 || !strings.Contains(stderr, "overlaps") {
				t.Errorf("status %d, stderr %q, result %s; want 1, the overlaps told", status, stderr, stdout)
			}
		})
	})
	t.Run("wrong usage", func(t *testing.T) {
		t.Parallel()
		stall.Try(t, func(t testing.TB) {
			if _, stderr, status := runProgram(t, "demo", "--history", t.TempDir()); status != 1 || stderr == "" {
				t.Errorf("history in a directory: status %d, stderr %q; want 64 and a message", status, stderr)
			}
			for _, args := range [][]string{{"--for", "1s"}, {"--nodes", "2"}, {"--nodes", "x"}, {"more"}, {"--no-such-flag"}} {
				stdout, stderr, status := runProgram(t, append([]string{"demo"}, args...)...)
				if status != 64 || stdout != "" || !strings.HasPrefix(stderr, "dmutex: ") {
					t.Errorf("demo %v: status %d, stdout %q, stderr %q; want 64 and a message", args, status, stdout, stderr)
				}
			}
		})
	})
	// As on systems where nothing else ends the agents of a demo that was killed.
	t.Run("an agent ends with its input", func(t *testing.T) {
		t.Parallel()
		stall.Try(t, func(t testing.TB) {
			_, stderr, status := runProgram(t, "demo", "agent", "--dev", "--api", "127.0.0.1:0")
			if status != 0 || !strings.Contains(stderr, "agent started") {
				t.Errorf("status %d, stderr %q; want 0 after a start: its standard input is empty", status, stderr)
			}
		})
	})
}
