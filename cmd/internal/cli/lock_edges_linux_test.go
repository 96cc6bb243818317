package cli

import (
	"errors"
	"io"
	"net"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/fleet"
	"github.com/treequorum/dmutex/dmutex/dmutextest/still"
)

// launchUnread starts the program with a standard error whose reader is gone.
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

// launchBlocked starts the program with a standard error that takes nothing: a pipe
// that is full, and whose reader stands still.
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

// launchWith starts the program with a standard error.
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

// Nobody reads what lock says: its exit statuses stay what they are.
func TestLockSurvivesABrokenStandardError(t *testing.T) {
	t.Parallel()
	still.Try(t, func(t testing.TB) {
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
		// What lock survives must still end the command.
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
	still.Try(t, func(t testing.TB) {
		address := freeAddresses(t, 1)[0]
		cmd, _ := launchUnread(t, "", "agent", "--dev", "--api", address, "--log-level", "debug")
		for range 2 {
			launch(t, address, "lock", "a", "--", "true").want(0) // the first waits for the agent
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

// A waiter that is suspended gets the lock and cannot say anything: others must not wait
// until somebody continues it. Then it asks again, as long as it may wait.
func TestSuspendedWaiterHoldsNobodyUp(t *testing.T) {
	t.Parallel()
	still.Try(t, func(t testing.TB) {
		_, address := startAgent(t, "--dev")
		holder := launch(t, address, "lock", "a", "--", "sh", "-c", `echo in; cat`)
		holder.wantLine("in")
		patient := launch(t, address, "lock", "a", "--", "echo", "ran")
		awaitWaiters(t, address, 1)
		hasty := launch(t, address, "lock", "a", "--wait", "4s", "--", "echo", "ran")
		awaitWaiters(t, address, 2)
		for _, p := range []*process{patient, hasty} {
			p.signal(syscall.SIGSTOP)
			eventually(t, "it is stopped", func() bool { return stopped(t, p.cmd.Process.Pid) })
		}
		_ = holder.stdin.Close()
		holder.want(0)
		next := launch(t, address, "lock", "a", "--wait", "20s", "--", "sh", "-c", `echo in; cat`)
		next.wantLine("in")
		for _, p := range []*process{patient, hasty} {
			p.signal(syscall.SIGCONT)
		}
		hasty.want(exitBusy)
		eventually(t, "the first asks again", func() bool { return strings.Contains(patient.stderr.String(), "asking again") })
		_ = next.stdin.Close()
		next.want(0)
		patient.wantLine("ran")
		patient.want(0)
	})
}

// An agent whose log stands still serves and ends as any other.
func TestAgentDoesNotWaitForTheReaderOfItsLog(t *testing.T) {
	t.Parallel()
	still.Try(t, func(t testing.TB) {
		address := freeAddresses(t, 1)[0]
		agent, _ := launchBlocked(t, "", "agent", "--dev", "--api", address, "--log-level", "debug", "--ttl", testTTL.String())
		eventually(t, "the agent listens", func() bool {
			conn, err := net.Dial("tcp", address)
			if err == nil {
				_ = conn.Close()
			}
			return err == nil
		})
		holder := launch(t, address, "lock", "a", "--", "sh", "-c", "echo in; exec sleep 60")
		holder.wantLine("in")
		holder.signal(syscall.SIGKILL) // without a release, which the agent logs
		launch(t, address, "lock", "a", "--wait", "20s", "--", "true").want(0)
		if status := endWithin(t, agent, 15*time.Second); status != 0 {
			t.Errorf("the agent ended with status %d, want 0", status)
		}
	})
}

// A waiter whose messages nobody takes obeys signals, and runs its command once it has
// the lock.
func TestLockDoesNotWaitForTheReaderOfItsMessages(t *testing.T) {
	t.Parallel()
	still.Try(t, func(t testing.TB) {
		address := freeAddresses(t, 1)[0] // without an agent there is something to say
		waiter, out := launchBlocked(t, address, "lock", "a", "--wait", "1h", "--", "echo", "ran")
		other, _ := launchBlocked(t, address, "lock", "a", "--wait", "1h", "--", "echo", "ran")
		talks := launch(t, address, "lock", "a", "--wait", "1h", "--", "true")
		eventually(t, "waiters that began before have said so", func() bool { return strings.Contains(talks.stderr.String(), "waiting for a") })
		if status := endWithin(t, other, 5*time.Second); status != -int(syscall.SIGTERM) {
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

// endWithin sends SIGTERM, and SIGKILL when that is not obeyed in time.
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

// The reason of a loss is the one of the loss, not of what came after.
func TestLossTellsItsReason(t *testing.T) {
	t.Parallel()
	still.Try(t, func(t testing.TB) {
		agent, address := startAgent(t, "--dev")
		p := launch(t, address, "lock", "a", "--", "sh", "-c", loop)
		p.number()
		agent.signal(syscall.SIGSTOP)
		p.want(exitLost)
		p.wantMessage("not renewed: the agent did not answer in time")
		agent.signal(syscall.SIGKILL)

		f := startMembers(t, fleet.Config{Members: fleet.Names(3)})
		p = launch(t, f.API("n3"), "lock", "a", "--wait", "20s", "--", "sh", "-c", loop)
		p.number()
		kill(t, f, "n1", "n2")
		p.want(exitLost)
		p.wantMessage("has not been renewed")
		// The agent says the latter, when it does so before this is over.
		if text := p.stderr.String(); !strings.Contains(text, "(not renewed: too few members answered)") && !strings.Contains(text, "(cut off") {
			t.Errorf("it wrote %q, want the reason", text)
		}
	})
}

// The members answer again when the command has been told to end: the lock counts as lost, and
// the agent is not blamed.
func TestRenewalComesTooLate(t *testing.T) {
	t.Parallel()
	still.Try(t, func(t testing.TB) {
		f := startMembers(t, fleet.Config{Members: fleet.Names(3), Flags: func(string) []string { return []string{"--ttl", "3s"} }})
		others := func(do func(name string) error) {
			if err := errors.Join(do("n1"), do("n2")); err != nil {
				t.Fatal(err)
			}
		}
		p := launch(t, f.API("n3"), "lock", "a", "--wait", "20s", "--grace", "500ms", "--", "sh", "-c",
			"trap 'echo told' TERM; echo in; while :; do sleep 0.05; done")
		p.wantLine("in")
		others(f.Stop)
		p.wantLine("told")
		others(f.Continue)
		p.want(exitLost)
		p.wantMessage("lost a (not renewed in time: the members answered too late)")
		eventually(t, "the loss among the events", func() bool {
			events, _ := f.On("n3", "events").Output()
			return strings.Contains(string(events), "was lost: given up")
		})
	})
}

// A port that accepts and says nothing is no agent, and is not waited for for
// ever.
func TestSilentPortIsGivenUp(t *testing.T) {
	t.Parallel()
	still.Try(t, func(t testing.TB) {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = l.Close() }()
		began := time.Now()
		p := launch(t, l.Addr().String(), "lock", "a", "--try", "--", "true")
		p.want(exitUnavailable)
		p.wantMessage("within 5s: it is stopped or overloaded")
		if took := time.Since(began); took > 15*time.Second {
			t.Errorf("it took %v", took)
		}
	})
}

// A limited wait is over in time also when the agent hangs: while it waits, from the start, and
// when it is asked first whether this runs under the lock already.
func TestLimitedWaitEndsThoughTheAgentHangs(t *testing.T) {
	t.Parallel()
	still.Try(t, func(t testing.TB) {
		agent, address := startAgent(t, "--dev", "--ttl", "20s")
		outer := launch(t, address, "lock", "a", "--", "sh", "-c", `echo in; read go; exec "$0" lock a --wait 1s -- true`, os.Args[0])
		outer.wantLine("in")
		waiter := launch(t, address, "lock", "a", "--wait", "1s", "--", "true")
		awaitWaiters(t, address, 1)
		agent.signal(syscall.SIGSTOP)
		began := time.Now()
		_, _ = io.WriteString(outer.stdin, "go\n")
		for name, p := range map[string]*process{
			"waiter": waiter, "newcomer": launch(t, address, "lock", "a", "--wait", "1s", "--", "true"), "inner": outer, // which then waits a second for its release
		} {
			p.want(exitUnavailable)
			if took := time.Since(began); took > 4*time.Second {
				t.Errorf("%s: the wait of 1s took %v", name, took)
			}
		}
	})
}

// While a cluster that was started as a whole is not all there, there is a lock
// and no token.
func TestRequiredTokenIsNotWaitedForForEver(t *testing.T) {
	t.Parallel()
	still.Try(t, func(t testing.TB) {
		peers := freeAddresses(t, 3)
		var address string
		for _, peer := range peers[:2] {
			_, address = startAgent(t, "--peers", strings.Join(peers, ","), "--listen", peer, "--name", peer)
		}
		p := launch(t, address, "lock", "a", "--wait", "20s", "--", "sh", "-c", `echo "token:$DMUTEX_TOKEN"`)
		p.wantLine("token:")
		p.want(0)
		if text := p.stderr.String(); text != "" { // cron would mail it
			t.Errorf("it wrote %q though the command may need no token", text)
		}
		if text := atTerminal(t, address, "lock", "a", "--", "true"); !strings.Contains(text, "no fencing token for a yet: ") || !strings.Contains(text, "DMUTEX_TOKEN is empty") {
			t.Errorf("at a terminal it wrote %q, want that there is no token", text)
		}
		for _, how := range [][]string{{"--try"}, {"--wait", "6s"}} {
			p := launch(t, address, append(append([]string{"lock", "a", "--require-token"}, how...), "--", "echo", "ran")...)
			p.want(exitUnavailable)
			p.wantMessage("must first ask the others")
			if how[0] == "--wait" {
				p.wantMessage("holding a, waiting for its fencing token")
			}
			if line := p.line(); line != "" {
				t.Errorf("%q: the command ran: %q", how, line)
			}
		}
		launch(t, address, "lock", "a", "--try", "--", "true").want(0) // it was released
	})
}

// An agent that is started together with lock is waited for; by --try for as long as a restart takes.
func TestLockWaitsForTheAgentToListen(t *testing.T) {
	t.Parallel()
	still.Try(t, func(t testing.TB) {
		address := freeAddresses(t, 1)[0]
		began := time.Now()
		p := launch(t, address, "lock", "a", "--try", "--", "true")
		p.want(exitUnavailable)
		p = launch(t, address, "lock", "a", "--wait", "0s", "--", "true")
		p.want(exitUnavailable)
		if took := time.Since(began); took < 2*time.Second || took > 4*time.Second {
			t.Errorf("both took %v, want a second each", took)
		}
		began = time.Now()
		launch(t, address, "lock", "a", "--wait", "3s", "--", "true").want(exitUnavailable)
		if took := time.Since(began); took < 3*time.Second {
			t.Errorf("it gave up after %v, want 3s", took)
		}
		p = launch(t, address, "lock", "a", "--wait", "25s", "--", "true")
		eventually(t, "it says what it waits for", func() bool {
			return strings.Contains(p.stderr.String(), "waiting for a: no agent answers at "+address)
		})
		q := launch(t, address, "lock", "a", "--", "true")
		startAgent(t, "--dev", "--api", address)
		p.want(0)
		q.want(0)
	})
}

// A suspended job that has lost its lock must not wait for a signal that sets it going
// beside the next holder.
func TestForcedUnlockEndsASuspendedJob(t *testing.T) {
	t.Parallel()
	still.Try(t, func(t testing.TB) {
		_, address := startAgent(t, "--dev")
		// A shell that is just starting a child cannot be stopped before that one goes on.
		p := launchJob(t, address, "lock", "a", "--", "sh", "-c", "echo $$; exec sleep 60")
		pid := p.number()
		p.signal(syscall.SIGTSTP)
		eventually(t, "the job is suspended", func() bool { return stopped(t, p.cmd.Process.Pid) && stopped(t, pid) })
		launch(t, address, "unlock", "--force", "--yes", "a").want(0)
		eventually(t, "the command is dead", func() bool { return !runs(pid) })
		p.want(exitLost)
	})
}

func TestNestedLockIsRefused(t *testing.T) {
	t.Parallel()
	still.Try(t, func(t testing.TB) {
		_, address := startAgent(t, "--dev")
		exe, err := os.Executable()
		if err != nil {
			t.Fatal(err)
		}
		p := launch(t, address, "lock", "a", "--", exe, "lock", "a", "--", "echo", "ran")
		p.want(exitUsage)
		p.wantMessage("under the lock a already")
		p = launch(t, address, "lock", "a", "--", exe, "lock", "b", "--", exe, "lock", "a", "--wait", "1s", "--", "echo", "ran")
		p.want(exitUsage)
		p.wantMessage("under the lock a already")
		p = launch(t, address, "lock", "a", "--", exe, "lock", "b", "--", "echo", "ran")
		p.wantLine("ran")
		p.want(0)
		_, other := startAgent(t, "--dev") // another cluster
		p = launch(t, address, "lock", "a", "--", exe, "lock", "a", "--api", other, "--", "echo", "ran")
		p.wantLine("ran")
		p.want(0)
	})
}

// What a command leaves behind lives on with its environment, and may take the lock later.
func TestMarkEndsWithTheHold(t *testing.T) {
	t.Parallel()
	still.Try(t, func(t testing.TB) {
		_, address := startAgent(t, "--dev")
		exe, err := os.Executable()
		if err != nil {
			t.Fatal(err)
		}
		// Some shells run this with /dev/null as descriptor 0, so it reads from another one.
		p := launch(t, address, "lock", "a", "--", "sh", "-c", `exec 3<&0; (read line; "$0" lock a --try -- echo again) <&3 & echo held`, exe)
		p.wantLine("held")
		launch(t, address, "lock", "a", "--", "true").want(0) // the first hold is over
		_ = p.stdin.Close()
		p.wantLine("again")
		p.want(0)
	})
}
