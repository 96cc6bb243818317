package cli

import (
	"fmt"
	"os"
	"regexp"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
)

// A job can share its cgroup with any process that renews its lease. Package runner tests the
// processes that supervise a command.
func TestAgentAndLockWithoutACommandLockTheirMemory(t *testing.T) {
	var limit unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_MEMLOCK, &limit); err != nil || limit.Cur < 1<<20 {
		t.Skip("this test needs an RLIMIT_MEMLOCK of 1 MiB")
	}
	t.Parallel()
	agent, api := startAgent(t, "--dev")
	holder := launch(t, api, "lock", "x")
	for name, p := range map[string]*process{"the agent": agent, "dmutex lock": holder} {
		poll.Until(t, patience, name+" has locked its memory", func() bool {
			status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", p.cmd.Process.Pid))
			return regexp.MustCompile(`VmLck:\s+[1-9]`).Match(status)
		})
	}
}
