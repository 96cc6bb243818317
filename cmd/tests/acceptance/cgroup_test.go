//go:build acceptance && linux

package acceptance

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
)

const cgroupRoot = "/sys/fs/cgroup"

// limitCPU gives a process a quota of the given percentage of a core, as the CPU limit of a
// container does.
func limitCPU(t testing.TB, pid, percent int) {
	t.Helper()
	quota := percent * 1000 // The default period is 100,000 microseconds.
	confine(t, pid, "cpu", quota, "cpu.max", "cpu.cfs_quota_us")
}

// limitMemory limits the memory that a process allocates from now on.
func limitMemory(t testing.TB, pid, mebibytes int) {
	t.Helper()
	confine(t, pid, "memory", mebibytes<<20, "memory.max", "memory.limit_in_bytes")
}

// confine moves a process into a new cgroup until the test ends. The files are those that hold the
// limit in the two versions of cgroups. The test is skipped if the machine permits no such cgroup.
func confine(t testing.TB, pid int, controller string, limit int, files ...string) {
	t.Helper()
	parent := filepath.Join(cgroupRoot, controller)
	if _, err := os.Stat(parent); err != nil { // Version 2 has one hierarchy for all controllers.
		parent = cgroupRoot
	}
	group, err := os.MkdirTemp(parent, "dmutex-test-") //nolint:usetesting // A cgroup is no temporary directory.
	if err != nil {
		t.Skipf("this test needs root and cgroups: %v", err)
	}
	t.Cleanup(func() {
		_ = writeControl(parent, "cgroup.procs", pid) // The process may have ended.
		_ = os.Remove(group)
	})
	limited := false
	for _, file := range files {
		limited = writeControl(group, file, limit) == nil || limited
	}
	if !limited {
		t.Skipf("this test needs the controller %s in %s", controller, parent)
	}
	if err := writeControl(group, "cgroup.procs", pid); err != nil {
		t.Fatal(err)
	}
}

// writeControl writes a number to a file that the kernel provides.
func writeControl(group, file string, value int) error {
	path := filepath.Join(group, file)
	if _, err := os.Stat(path); err != nil {
		return err
	}
	return os.WriteFile(path, fmt.Append(nil, value), 0)
}
