//go:build acceptance && linux

package acceptance

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/treequorum/dmutex/cmd/internal/fleet"
)

const cgroupRoot = "/sys/fs/cgroup"

// limitCPU gives a process a quota of the given percentage of a core, as the CPU limit of a container
// does. It skips the test if the kernel refuses.
func limitCPU(t testing.TB, p *fleet.Process, percent int) {
	t.Helper()
	quota := fmt.Sprint(percent * 1000) // The default period is 100,000 microseconds.
	confine(t, p, "cpu", map[string]string{"cpu.max": quota, "cpu.cfs_quota_us": quota})
}

// confine moves a process into a new cgroup until the test ends. The limits map the names of the
// controller's files to their contents, for both versions of cgroups.
func confine(t testing.TB, p *fleet.Process, controller string, limits map[string]string) {
	t.Helper()
	parent := filepath.Join(cgroupRoot, controller)
	if _, err := os.Stat(parent); err != nil { // Version 2 has one hierarchy for all controllers.
		parent = cgroupRoot
	}
	group, err := os.MkdirTemp(parent, "dmutex-test-")
	if err != nil {
		t.Skipf("this test needs root and cgroups: %v", err)
	}
	pid := fmt.Sprint(p.PID())
	t.Cleanup(func() {
		_ = writeExisting(filepath.Join(parent, "cgroup.procs"), pid) // The process may have ended.
		_ = os.Remove(group)
	})
	limited := false
	for file, limit := range limits {
		limited = writeExisting(filepath.Join(group, file), limit) == nil || limited
	}
	if !limited {
		t.Skipf("this test needs the controller %s in %s", controller, parent)
	}
	if err := writeExisting(filepath.Join(group, "cgroup.procs"), pid); err != nil {
		t.Fatal(err)
	}
}

func writeExisting(path, text string) error {
	if _, err := os.Stat(path); err != nil {
		return err
	}
	return os.WriteFile(path, []byte(text), 0)
}
