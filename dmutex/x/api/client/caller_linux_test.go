package client

import (
	"os"
	"syscall"
	"testing"
)

// The agent shows a PID only if the caller's namespace is its own, which it reads as an inode.
func TestIdentitiesNeverChange(t *testing.T) {
	var namespace syscall.Stat_t
	err := syscall.Stat("/proc/self/ns/pid", &namespace)
	if got := ThisProcess().Process; err != nil || got.PID != os.Getpid() || got.Namespace != namespace.Ino {
		t.Errorf("got %+v, want the PID %d and the namespace %d: %v", got, os.Getpid(), namespace.Ino, err)
	}
}
