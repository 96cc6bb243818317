//go:build slow

package cli

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
)

func TestRecover(t *testing.T) {
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		f := startMembers(t, fleet.Config{Members: []string{"a", "b", "c"}, TTL: time.Second})
		awaitOutput(t, f.API("a"), "status", ", ready\n", true)
		stateFile := filepath.Join(f.StateDir("a"), "state.json")
		recover := func(want int, text string, more ...string) {
			t.Helper()
			before, _ := os.ReadFile(stateFile)
			args := append([]string{"recover"}, f.AgentCommand("a").Args[2:]...)
			status, out, stderr := run(t, append(args, more...)...)
			after, _ := os.ReadFile(stateFile)
			if changed := string(before) != string(after); status != want || !strings.Contains(stderr+out, text) || changed != (want == exitOK) {
				t.Fatalf("status %d, changed: %t, output:\n%s%s\nwant status %d and %q", status, changed, stderr, out, want, text)
			}
		}
		pause(t, f, "a") // A running member writes its state file too.
		recover(exitUsage, "another node is running", "--yes")
		kill(t, f, "a")
		recover(exitUsage, "a majority of the voters accept connections (b, c)", "--yes")
		kill(t, f, "b")
		recover(exitUsage, "they may be running: c")
		kill(t, f, "c")
		recover(exitUsage, "make a the only voter, and remove these voters: b, c")
		recover(exitUsage, "add --yes")

		const nobody = 65534
		isRoot := os.Chown(f.StateDir("a"), nobody, nobody) == nil && os.Chown(stateFile, nobody, nobody) == nil
		recover(exitOK, "a lock can have two holders", "--yes")
		if info, err := os.Stat(stateFile); err != nil || isRoot && info.Sys().(*syscall.Stat_t).Uid != nobody {
			t.Errorf("the state file has not kept its owner: %v", err)
		}
		if err := f.Start(t.Context(), "a"); err != nil {
			t.Fatal(err)
		}
		launch(t, f.API("a"), "lock", "x", "--require-token", "--wait", "20s", "--", "true").want(exitOK)
	})
}

// pause stops an agent, and waits until each of its threads has left its system call.
func pause(t testing.TB, f *fleet.Fleet, name string) {
	t.Helper()
	agent, err := f.Agent(name)
	if err != nil {
		t.Fatal(err)
	}
	if err := f.Stop(name); err != nil {
		t.Fatal(err)
	}
	threads, _ := os.ReadDir(fmt.Sprintf("/proc/%d/task", agent.PID()))
	for _, thread := range threads {
		id, _ := strconv.Atoi(thread.Name())
		poll.Until(t, patience, "the agent has stopped", func() bool { return stopped(t, id) })
	}
}
