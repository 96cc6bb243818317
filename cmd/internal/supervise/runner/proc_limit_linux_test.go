package runner

import (
	"os"
	"os/exec"
	"syscall"
	"testing"
)

// The agent releases a lock when no child is left, so an error must not look like that. This test
// changes a limit of the whole process, and so it is not parallel.
func TestChildIsNotOverlookedWithoutFileDescriptors(t *testing.T) {
	child := exec.CommandContext(t.Context(), "sleep", "60")
	if err := child.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = child.Wait() })
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		t.Fatal(err)
	}
	if err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Max: limit.Max}); err != nil {
		t.Fatal(err)
	}
	defer syscall.Setrlimit(syscall.RLIMIT_NOFILE, &limit)
	if _, running := (Processes{}).Child(os.Getpid()); !running {
		t.Error("Child returned false, want true")
	}
}
