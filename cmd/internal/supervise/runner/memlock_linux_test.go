package runner

import (
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
)

type addressRange struct{ start, end uint64 }

// memoryUse describes the memory of a process, in KiB.
type memoryUse struct {
	program       int            // The size of the program and its libraries.
	lockedProgram int            // The part of program that is locked.
	lockedRanges  []addressRange // The addresses of lockedProgram.
	lockedData    int            // The other memory that is locked.
}

func readMemoryUse(pid int) (use memoryUse) {
	smaps, _ := os.ReadFile(fmt.Sprintf("/proc/%d/smaps", pid))
	mapping := regexp.MustCompile(`(?m)^(\w+-\w+ r.*)\nSize: +(\d+)(?s:.*?)^VmFlags:(.*)`)
	for _, m := range mapping.FindAllStringSubmatch(string(smaps), -1) {
		size, _ := strconv.Atoi(m[2])
		isProgram := strings.Contains(m[1], " /")
		if isProgram {
			use.program += size
		}
		switch {
		case !slices.Contains(strings.Fields(m[3]), "lo"):
		case isProgram:
			var r addressRange
			_, _ = fmt.Sscanf(m[1], "%x-%x", &r.start, &r.end)
			use.lockedRanges = append(use.lockedRanges, r)
			use.lockedProgram += size
		default:
			use.lockedData += size
		}
	}
	return use
}

func withIPCLock() []string {
	return []string{"setpriv", "--inh-caps=+ipc_lock", "--ambient-caps=+ipc_lock"}
}

// withMemlockLimit returns a prefix that runs a program without CAP_IPC_LOCK, under a limit in KiB.
func withMemlockLimit(limit int) []string {
	prefix := []string{"prlimit", fmt.Sprint("--memlock=", limit<<10)}
	if os.Geteuid() == 0 {
		prefix = append(prefix, "setpriv", "--inh-caps=-ipc_lock", "--bounding-set=-ipc_lock")
	}
	return prefix
}

// startAfter starts a supervisor with a prefix. It skips the test if the prefix does not work.
func startAfter(t *testing.T, prefix []string, args ...string) *subject {
	if out, err := exec.Command(prefix[0], append(prefix[1:], "true")...).CombinedOutput(); err != nil {
		t.Skipf("this test needs util-linux, and the privileges for %q: %v: %s", prefix, err, out)
	}
	return start(t, subjectOptions{prefix: prefix}, args...)
}

// awaitLocked waits until the memory of both the supervisor and the guard meets a condition.
func (s *subject) awaitLocked(what string, done func(memoryUse) bool) (supervisor, guard memoryUse) {
	guardID := s.group().Guard
	poll.Until(s.t, patience, "the supervisor and the guard have locked "+what, func() bool {
		supervisor, guard = readMemoryUse(s.cmd.Process.Pid), readMemoryUse(guardID)
		return done(supervisor) && done(guard)
	})
	return supervisor, guard
}

// A command that fills the memory of its cgroup must not evict the code that renews its lease, or
// the code that kills it. TestJobCannotEvictItsSupervisor in docs/compare runs such commands.
func TestSupervisorAndGuardLockWhatTheLimitAllows(t *testing.T) {
	skipOnMacOS(t, "locked memory")
	t.Parallel()
	size := readMemoryUse(os.Getpid()).program
	t.Run("no limit", func(t *testing.T) {
		s := startAfter(t, withIPCLock(), "sleep", "1000")
		s.awaitLocked("the program and its data", func(u memoryUse) bool { return u.lockedProgram == size && u.lockedData > 0 })
	})
	t.Run("a limit below the size of the program", func(t *testing.T) {
		limit := min(size/4, 2048)
		s := startAfter(t, withMemlockLimit(limit), "sleep", "1000")
		supervisor, guard := s.awaitLocked("a part of the program", func(u memoryUse) bool { return u.lockedProgram > limit/2 })
		for _, a := range supervisor.lockedRanges {
			for _, b := range guard.lockedRanges {
				if a.start < b.end && b.start < a.end {
					t.Fatalf("both processes have locked the address %#x, want them to divide the program", max(a.start, b.start))
				}
			}
		}
	})
}

func TestCommandRunsWithoutLockedMemory(t *testing.T) {
	skipOnMacOS(t, "locked memory")
	t.Parallel()
	s := startAfter(t, withMemlockLimit(0), "sleep", "1")
	s.want(0, false)
	s.end()
	if s.stderr.Len() > 0 {
		t.Error("got a message, want none")
	}
}
