package systemd

import (
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

const (
	// socketDirPattern matches the names of the directories that newSocketDir creates.
	socketDirPattern = "dmutex-notify-*"
	// socketDirMode is the mode of a directory whose socket is ready. The directory is locked by then.
	socketDirMode = 0o711
)

// newSocketDir creates and opens a private directory below parent. The directory is locked while it
// is open, which protects it from systemd-tmpfiles and from removeStaleSocketDirs.
func newSocketDir(parent string) (*os.File, error) {
	parent, err := filepath.Abs(parent)
	if err != nil {
		return nil, err
	}
	removeStaleSocketDirs(parent)
	path, err := os.MkdirTemp(parent, socketDirPattern)
	if err != nil {
		return nil, err
	}
	dir, err := lockDir(path)
	if err != nil {
		_ = os.Remove(path)
	}
	return dir, err
}

// lockDir opens a directory and locks it, unless it is already locked.
func lockDir(path string) (*os.File, error) {
	dir, err := os.OpenFile(path, os.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW, 0)
	if err != nil {
		return nil, err
	}
	if err := unix.Flock(int(dir.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		_ = dir.Close()
		return nil, err
	}
	return dir, nil
}

// removeStaleSocketDirs removes the directories that killed processes of this user have left
// behind.
func removeStaleSocketDirs(parent string) {
	paths, _ := filepath.Glob(filepath.Join(parent, socketDirPattern))
	for _, path := range paths {
		var info unix.Stat_t
		if unix.Lstat(path, &info) != nil || int(info.Uid) != os.Geteuid() || info.Mode&0o777 != socketDirMode {
			continue
		}
		if dir, err := lockDir(path); err == nil {
			removeSocketDir(dir)
		}
	}
}

// removeSocketDir removes and closes a directory.
func removeSocketDir(dir *os.File) {
	_ = os.RemoveAll(dir.Name())
	_ = dir.Close()
}
