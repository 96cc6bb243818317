package exit

import (
	"io/fs"
	"syscall"
	"testing"

	"github.com/treequorum/dmutex/cmd/internal/agent"
)

// systemd does not restart an agent that has exited with Usage.
func TestFailingMachineIsNotAUsageError(t *testing.T) {
	for errno, want := range map[syscall.Errno]int{
		syscall.EIO: Failure, syscall.ENOSPC: Failure, syscall.EROFS: Failure, syscall.EMFILE: Failure,
		syscall.EACCES: Usage, syscall.ENOTDIR: Usage,
	} {
		if got := Of(&agent.ConfigError{Err: &fs.PathError{Op: "write", Path: "state", Err: errno}}).Status; got != want {
			t.Errorf("%v: got the status %d, want %d", errno, got, want)
		}
	}
}
