package statedir

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/windows"
)

// lockName is an empty file that is locked in place of the directory, which Windows cannot lock.
// The file cannot be removed while it is open.
const lockName = "lock"

// A lock covers one byte of that file, beyond its end, so that a backup can still read the file.
const (
	nodeByte  = 1 << 30      // A node locks this byte.
	probeByte = nodeByte + 1 // CheckLocking locks this byte.
)

// lock reports false if another process has locked the directory. Other errors mean that the
// directory is read-only, or that the file system has no locks, which CheckLocking reports.
func (dir *directory) lock() bool {
	file, err := os.OpenFile(filepath.Join(dir.path, lockName), os.O_RDONLY|os.O_CREATE, publicPerm)
	if errors.Is(err, fs.ErrPermission) { // This user may still be able to read the file.
		file, err = os.Open(filepath.Join(dir.path, lockName))
	}
	if err != nil {
		return !errors.Is(err, windows.ERROR_SHARING_VIOLATION)
	}
	if err := lockByte(file, nodeByte, windows.LOCKFILE_EXCLUSIVE_LOCK); err != nil {
		_ = file.Close()
		return !errors.Is(err, windows.ERROR_LOCK_VIOLATION)
	}
	dir.lockFile = file
	return true
}

// unlock is needed before closing, because Windows may take its time to unlock a closed file.
func (dir *directory) unlock() {
	if dir.lockFile != nil {
		_ = windows.UnlockFileEx(windows.Handle(dir.lockFile.Fd()), 0, 1, 0, &windows.Overlapped{Offset: nodeByte})
		_ = dir.lockFile.Close()
	}
}

func lockByte(file *os.File, offset, flags uint32) error {
	flags |= windows.LOCKFILE_FAIL_IMMEDIATELY
	err := windows.LockFileEx(windows.Handle(file.Fd()), flags, 0, 1, 0, &windows.Overlapped{Offset: offset})
	return os.NewSyscallError("LockFileEx", err)
}

// CheckLocking returns an error if a node has used the directory, but Lock cannot exclude other
// processes.
func (d *OS) CheckLocking() error {
	file, err := os.Open(d.Path(lockName))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer func() { _ = file.Close() }()
	return lockByte(file, probeByte, 0)
}
