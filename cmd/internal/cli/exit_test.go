package cli

import (
	"io/fs"
	"syscall"
	"testing"

	"github.com/treequorum/dmutex/cmd/internal/agent"
)

// systemd does not restart an agent that has exited with exitUsage.
func TestFailingMachineIsNotAUsageError(t *testing.T) {
	for errno, want := range map[syscall.Errno]int{
		syscall.EIO: exitFailure, syscall.ENOSPC: exitFailure, syscall.EROFS: exitFailure, syscall.EMFILE: exitFailure,
		syscall.EACCES: exitUsage, syscall.ENOTDIR: exitUsage,
	} {
		if got := exitOf(&agent.ConfigError{Err: &fs.PathError{Op: "write", Path: "state", Err: errno}}).status; got != want {
			t.Errorf("%v: got the status %d, want %d", errno, got, want)
		}
	}
}
