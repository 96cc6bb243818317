//go:build slow

package cli

import (
	"io"
	"net"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
	"github.com/treequorum/dmutex/transport/lab/freeport"
)

// launchUnread starts the program with a standard error whose reader has closed it.
func launchUnread(t testing.TB, address string, args ...string) (*exec.Cmd, io.Reader) {
	t.Helper()
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = w.Close() }()
	_ = r.Close()
	return launchWith(t, w, address, args...)
}

// launchBlocked starts the program with a full pipe as its standard error, so that every write
// blocks.
func launchBlocked(t testing.TB, address string, args ...string) (*exec.Cmd, io.Reader) {
	t.Helper()
	var ends [2]int
	if err := syscall.Pipe2(ends[:], syscall.O_CLOEXEC|syscall.O_NONBLOCK); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = syscall.Close(ends[0]) })
	for _, size := range []int{4096, 1} {
		for block := make([]byte, size); ; {
			if _, err := syscall.Write(ends[1], block); err != nil {
				break
			}
		}
	}
	if err := syscall.SetNonblock(ends[1], false); err != nil {
		t.Fatal(err)
	}
	w := os.NewFile(uintptr(ends[1]), "full pipe")
	defer func() { _ = w.Close() }()
	return launchWith(t, w, address, args...)
}

// launchWith starts the program with the given standard error.
func launchWith(t testing.TB, stderr *os.File, address string, args ...string) (*exec.Cmd, io.Reader) {
	t.Helper()
	exe, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(exe, args...)
	cmd.Env = programEnvironment(t, address)
	cmd.Stderr = stderr
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Process.Kill() })
	return cmd, out
}

// endWithin sends SIGTERM, and SIGKILL if the process has not exited within the limit.
func endWithin(t testing.TB, cmd *exec.Cmd, limit time.Duration) int {
	t.Helper()
	if err := cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	timer := time.AfterFunc(limit, func() { _ = cmd.Process.Kill() })
	defer timer.Stop()
	_ = cmd.Wait()
	return statusOf(cmd.ProcessState)
}

func TestLockSurvivesABrokenStandardError(t *testing.T) {
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		agent, address := startAgent(t, "--dev")
		status := func(ready string, f func(), args ...string) int {
			cmd, out := launchUnread(t, address, args...)
			line := make([]byte, len(ready))
			if _, err := io.ReadFull(out, line); err != nil || string(line) != ready {
				t.Fatalf("the command printed %q (%v), want %q", line, err, ready)
			}
			f()
			_ = cmd.Wait()
			return statusOf(cmd.ProcessState)
		}
		holder := launch(t, address, "lock", "a", "--", "sh", "-c", `echo in; cat`)
		holder.wantLine("in")
		if got := status("", func() {}, "lock", "a", "--wait", "2500ms", "--", "true"); got != exitBusy {
			t.Errorf("a wait ended with %d, want %d", got, exitBusy)
		}
		// The command must not inherit the immunity to SIGPIPE.
		if got := status("", func() {}, "lock", "b", "--", "sh", "-c", "kill -PIPE $$; exit 3"); got != exitSignal+int(syscall.SIGPIPE) {
			t.Errorf("a command that SIGPIPE ends gave %d", got)
		}
		if got := status("up\n", func() { agent.signal(syscall.SIGKILL) }, "lock", "c", "--", "sh", "-c", "echo up; exec sleep 30"); got != exitLost {
			t.Errorf("a loss ended with %d, want %d", got, exitLost)
		}
	})
}

func TestAgentSurvivesABrokenStandardError(t *testing.T) {
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		address := freeport.Addrs(t, 1)[0]
		cmd, _ := launchUnread(t, "", "agent", "--dev", "--api", address, "--log-level", "debug")
		for range 2 {
			// The first call waits for the agent to start.
			launch(t, address, "lock", "a", "--", "true").want(0)
		}
		if err := cmd.Process.Signal(syscall.SIGTERM); err != nil {
			t.Fatal(err)
		}
		_ = cmd.Wait()
		if status := statusOf(cmd.ProcessState); status != 0 {
			t.Errorf("the agent ended with status %d, want 0", status)
		}
	})
}

func TestAgentDoesNotWaitForTheReaderOfItsLog(t *testing.T) {
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		address := freeport.Addrs(t, 1)[0]
		agent, _ := launchBlocked(t, "", "agent", "--dev", "--api", address, "--log-level", "debug", "--ttl", testTTL.String())
		poll.Until(t, patience, "the agent listens", func() bool {
			conn, err := net.Dial("tcp", address)
			if err == nil {
				_ = conn.Close()
			}
			return err == nil
		})
		holder := launch(t, address, "lock", "a", "--", "sh", "-c", "echo in; exec sleep 60")
		holder.wantLine("in")
		holder.signal(syscall.SIGKILL) // The agent logs a lease that ends without a release.
		launch(t, address, "lock", "a", "--wait", "20s", "--", "true").want(0)
		if status := endWithin(t, agent, patience); status != 0 {
			t.Errorf("the agent ended with status %d, want 0", status)
		}
	})
}

// A waiter whose standard error blocks still handles signals and runs its command.
func TestLockDoesNotWaitForTheReaderOfItsMessages(t *testing.T) {
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		address := freeport.Addrs(t, 1)[0] // Without an agent, a waiter prints a message.
		waiter, out := launchBlocked(t, address, "lock", "a", "--wait", "1h", "--", "echo", "ran")
		other, _ := launchBlocked(t, address, "lock", "a", "--wait", "1h", "--", "echo", "ran")
		talks := launch(t, address, "lock", "a", "--wait", "1h", "--", "true")
		poll.UntilFinal(t, patience, "waiters that began before have said so", func() bool { return strings.Contains(talks.stderr.String(), "waiting for a") })
		if status := endWithin(t, other, patience); status != -int(syscall.SIGTERM) {
			t.Errorf("a waiter that got SIGTERM ended with status %d", status)
		}
		startAgent(t, "--dev", "--api", address)
		defer time.AfterFunc(patience, func() { _ = waiter.Process.Kill() }).Stop()
		if text, err := io.ReadAll(out); string(text) != "ran\n" {
			t.Errorf("the command printed %q (%v)", text, err)
		}
		_ = waiter.Wait()
		if status := statusOf(waiter.ProcessState); status != 0 {
			t.Errorf("the waiter ended with status %d, want 0", status)
		}
		talks.want(0)
	})
}
