//go:build unix

package platform

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
	"github.com/treequorum/dmutex/cmd/internal/supervise/runner"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

func TestStatusShowsTheFatalSignal(t *testing.T) {
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		f := fleet.StartForTest(t, fleet.Config{Members: fleet.Names(1)})
		holder := start(t, f, f.On("n1", "lock", "job", "--", "sh", "-c", "kill -USR1 $$"))
		if status, want := exitStatus(t, holder), 128+int(syscall.SIGUSR1); status != want {
			fleet.Reporter(t, status).Errorf("got the status %d, want %d", status, want)
		}
	})
}

func TestDescendantsEndWithTheGuard(t *testing.T) {
	t.Parallel()
	stall.Try(t, ending{status: 137, cause: func(t testing.TB, _ *fleet.Fleet, holder *fleet.Process) {
		guard, _ := runner.Processes{}.Child(holder.PID())
		if guard <= 0 {
			stall.Timing(t).Fatal("the holder has no guard")
		}
		must(t, syscall.Kill(guard, syscall.SIGKILL))
	}}.test)
}

func TestChildEndsWithItsCheck(t *testing.T) {
	testsize.SkipUnlessFull(t)
	t.Parallel()
	f := fleet.StartForTest(t, fleet.Config{Members: fleet.Names(1)})
	file := filepath.Join(t.TempDir(), "pid")
	check := "test -e '" + file + "' || { sleep 1000 & echo $! >'" + file + "'; }"
	start(t, f, f.On("n1", "lock", "job", "--health-cmd", check, "--health-interval", "5s", "--", "sleep", "1000"))
	var pid int
	poll.Until(t, patience, "the check has started its child", func() bool {
		text, _ := os.ReadFile(file)
		pid, _ = strconv.Atoi(strings.TrimSpace(string(text)))
		return pid > 0
	})
	processes := runner.Processes{}
	began := processes.StartTime(pid)
	poll.UntilFinal(t, patience, "the child has exited", func() bool { return !processes.Alive(pid, began) })
}
