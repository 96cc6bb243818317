//go:build unix

package statedir

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

func (dir *directory) fd() int { return int(dir.file.Fd()) }

// lock reports false if another process has locked the directory. Other errors mean that the file
// system has no locks, which CheckLocking reports. The node's port then still excludes a second
// process with the same settings.
func (dir *directory) lock() bool {
	return !errors.Is(unix.Flock(dir.fd(), unix.LOCK_EX|unix.LOCK_NB), unix.EWOULDBLOCK)
}

// unlock is needed before closing, because a child that is being started shares the descriptor.
func (dir *directory) unlock() { _ = unix.Flock(dir.fd(), unix.LOCK_UN) }

// CheckLocking returns an error if the directory exists, but Lock cannot exclude other processes.
func (d *OS) CheckLocking() error {
	dir, err := os.Open(d.path) // Unlocking another descriptor leaves the lock of this node alone.
	if err != nil {
		return nil // Lock creates the directory, or reports the error.
	}
	defer func() { _ = dir.Close() }()
	return os.NewSyscallError("flock", unix.Flock(int(dir.Fd()), unix.LOCK_UN))
}
