//go:build slow

package main

import (
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
	"github.com/treequorum/dmutex/cmd/internal/lab/pty"
	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
)

// endOfUsage is the last sentence that a cluster prints when it is ready.
const endOfUsage = "Ctrl-C deletes the cluster."

// usage is what a cluster has printed about its agents.
type usage struct{ commands, sockets, pages []string }

func readUsage(t testing.TB, out *os.File) usage {
	t.Helper()
	text := readUntil(t, out, endOfUsage)
	all := func(pattern string) []string {
		found := regexp.MustCompile(pattern).FindAllString(text, -1)
		if len(found) != clusterSize {
			t.Fatalf("want %s for each agent in\n%s", pattern, text)
		}
		return found
	}
	return usage{commands: all(`go run [^\r\n]*`), sockets: all(`/\S+\.sock`), pages: all(`http://\S+`)}
}

func (u usage) dir() string { return filepath.Dir(u.sockets[0]) }

// startCluster starts cmd in its own process group, and returns its output.
func startCluster(t testing.TB, cmd *exec.Cmd) *os.File {
	t.Helper()
	out, in, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer in.Close()
	cmd.Stdout, cmd.Stderr = in, in
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _, _ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL), cmd.Wait(), out.Close() })
	return out
}

// wantOutput runs the dmutex program with an agent's socket, and checks that its output matches.
func wantOutput(t testing.TB, socket, pattern string, args ...string) {
	t.Helper()
	cmd := lab(t, args...)
	cmd.Env = append(cmd.Env, fleet.ProgramVariable+"=1", "DMUTEX_API="+socket, "CI=")
	if _, err := cmd.StdinPipe(); err != nil { // See runAgent.
		t.Fatal(err)
	}
	if out, err := cmd.CombinedOutput(); err != nil || !regexp.MustCompile(pattern).Match(out) {
		fleet.Reporter(t, cmd.ProcessState.ExitCode()).Fatalf("dmutex %v: %v; want %s in\n%s", args, err, pattern, out)
	}
}

func TestClusterWorks(t *testing.T) {
	stall.Try(t, func(t testing.TB) {
		cmd := lab(t, "cluster")
		keyboard, err := cmd.StdinPipe()
		if err != nil {
			t.Fatal(err)
		}
		began := time.Now()
		out := startCluster(t, cmd)
		other := startCluster(t, lab(t, "cluster")) // Its input is empty.
		u := readUsage(t, out)
		if took := time.Since(began); took > 10*time.Second {
			stall.Timing(t).Errorf("the cluster was ready after %v, want 10 s at most", took)
		}
		n1, n2, n3 := u.sockets[0], u.sockets[1], u.sockets[2]
		wantOutput(t, n1, `^All 3 members are up; locks keep working even if one fails\n\n`, "status")
		wantOutput(t, n2, `^\d+\n$`, "lock", "job", "--once", "ever", "--", "printenv", "DMUTEX_TOKEN")
		wantOutput(t, n3, ``, "value", "color", "--set", "green")
		wantOutput(t, readUsage(t, other).sockets[0], `no job has a recorded run`, "jobs")

		enter := func(line, answer string) {
			fmt.Fprintln(keyboard, line)
			readUntil(t, out, answer)
		}
		enter("kill n4", "NAME is one of n1, n2, n3")
		enter("restart n1", "n1 has restarted")
		enter("kill n2", "n2 was killed")
		enter("kill n2", "n2 is not running")
		wantOutput(t, n1, `^green`, "value", "color")
		enter("kill n1\nkill n3\nrestart n1\nrestart n2\nrestart n3", "n3 has restarted")
		wantOutput(t, n2, ``, "lock", "nightly", "--require-token", "--", "true")
		wantOutput(t, n2, `^green`, "value", "color")
		wantOutput(t, n2, `succeeded`, "jobs")
	})
}

// The printed commands work in a checkout. Other users cannot open the agents' sockets. They can
// reach the TCP ports, which serve the status page but refuse to acquire a lock.
func TestClusterIsUsableOnlyByItsUser(t *testing.T) {
	t.Parallel()
	u := readUsage(t, startCluster(t, lab(t, "cluster")))
	for _, line := range u.commands {
		cmd := exec.CommandContext(t.Context(), "sh", "-c", line)
		cmd.Dir = "../.."
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Errorf("%s: %v\n%s", line, err, out)
		}
	}
	if dir, err := os.Stat(u.dir()); err != nil || dir.Mode().Perm() != 0o700 {
		t.Errorf("the directory of the sockets is not private: %v, %v", dir, err)
	}
	wantOutput(t, u.sockets[0], `"secrets"`, "status", "--json")
	for _, page := range u.pages {
		shown, err := http.Get(page)
		if err != nil {
			t.Fatal(err)
		}
		defer shown.Body.Close()
		lock := strings.TrimSuffix(page, "/ui") + "/v1/locks/x/acquire"
		refused, err := http.Post(lock, "application/json", strings.NewReader("{}"))
		if err != nil {
			t.Fatal(err)
		}
		defer refused.Body.Close()
		if shown.StatusCode != http.StatusOK || refused.StatusCode != http.StatusForbidden {
			t.Errorf("%s: the page has %s, and a lock has %s", page, shown.Status, refused.Status)
		}
	}
}

// descendantsOf lists the directories in /proc of all processes below pid.
func descendantsOf(t testing.TB, pid int) (all []string) {
	t.Helper()
	for _, child := range childrenOf(t, pid) {
		if _, err := fmt.Sscanf(child, "/proc/%d", &pid); err != nil {
			t.Fatal(err)
		}
		all = append(append(all, child), descendantsOf(t, pid)...)
	}
	return all
}

// awaitNoTrace waits until the processes have exited, and the directory is gone.
func awaitNoTrace(t testing.TB, processes []string, dir string) {
	t.Helper()
	runs := func(process string) bool {
		line, _ := os.ReadFile(filepath.Join(process, "cmdline")) // A zombie has none.
		return len(line) > 0
	}
	poll.Until(t, 30*time.Second, fmt.Sprint(processes, " and ", dir, " are gone"), func() bool {
		_, err := os.Stat(dir)
		return errors.Is(err, fs.ErrNotExist) && !slices.ContainsFunc(processes, runs)
	})
}

func TestClusterLeavesNothingBehind(t *testing.T) {
	const process, group = 1, -1 // A negative pid makes kill(2) signal the process group.
	const killed = -1            // The exit code of a process that a signal has killed.
	for name, tc := range map[string]struct {
		sig    syscall.Signal
		target int
		goRun  bool
		status int
	}{
		"Ctrl-C":            {sig: syscall.SIGINT, target: group, status: 0},
		"hangup":            {sig: syscall.SIGHUP, target: group, status: 0},
		"SIGTERM":           {sig: syscall.SIGTERM, target: process, status: 0},
		"SIGKILL":           {sig: syscall.SIGKILL, target: process, status: killed},
		"SIGKILL to all":    {sig: syscall.SIGKILL, target: group, status: killed},
		"SIGTERM to go run": {sig: syscall.SIGTERM, target: process, goRun: true, status: killed},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cmd := lab(t, "cluster")
			if tc.goRun {
				cmd = exec.CommandContext(t.Context(), "go", "run", ".", "cluster")
				cmd.Env = append(os.Environ(), "GOTMPDIR="+t.TempDir())
			}
			u := readUsage(t, startCluster(t, cmd))
			processes := descendantsOf(t, cmd.Process.Pid)
			if len(processes) <= clusterSize {
				t.Errorf("found only the processes %v", processes)
			}
			if err := syscall.Kill(tc.target*cmd.Process.Pid, tc.sig); err != nil {
				t.Fatal(err)
			}
			if err := cmd.Wait(); cmd.ProcessState.ExitCode() != tc.status {
				t.Errorf("the cluster ended with %v, want the status %d", err, tc.status)
			}
			awaitNoTrace(t, processes, u.dir())
		})
	}
}

// As a background job of a shell, the cluster keeps running. It takes commands after "fg".
func TestClusterInTheBackground(t *testing.T) {
	t.Parallel()
	person, program := pty.Open(t)
	self := lab(t)
	shell := exec.CommandContext(t.Context(), "sh", "-mc", `"$0" cluster & read -r line; fg`, self.Path)
	shell.Env = self.Env
	shell.Stdin, shell.Stdout, shell.Stderr = program, program, program
	shell.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	if err := shell.Start(); err != nil {
		t.Fatal(err)
	}
	u := readUsage(t, person)
	processes := descendantsOf(t, shell.Process.Pid)
	wantOutput(t, u.sockets[0], `members`, "status")
	fmt.Fprint(person, "\nkill n3\n")
	readUntil(t, person, "n3 was killed")
	fmt.Fprint(person, "\x03")
	if err := shell.Wait(); err != nil {
		t.Errorf("after Ctrl-C: %v", err)
	}
	awaitNoTrace(t, processes, u.dir())
}
