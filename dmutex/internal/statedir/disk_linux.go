package statedir

import (
	"errors"
	"io/fs"
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

// minFreeBytes is the free space below which Check reports a full disk. It is enough for the state
// file of a large cluster.
const minFreeBytes = 32 << 10

// Lock implements [Disk].
func (d OS) Lock() (unlock func(), err error) {
	if err := d.create(); err != nil {
		return nil, err
	}
	dir, err := os.Open(string(d))
	if err != nil {
		return nil, err
	}
	// Other errors mean that the file system has no locks, which CheckLocking reports. The node's
	// port then still excludes a second process with the same settings.
	if errors.Is(unix.Flock(int(dir.Fd()), unix.LOCK_EX|unix.LOCK_NB), unix.EWOULDBLOCK) {
		_ = dir.Close()
		return nil, &fs.PathError{Op: "lock", Path: string(d), Err: errLocked}
	}
	return func() {
		// Closing alone is not enough, because a child that is being started shares the descriptor.
		_ = unix.Flock(int(dir.Fd()), unix.LOCK_UN)
		_ = dir.Close()
	}, nil
}

// CheckLocking returns an error if the directory exists, but Lock cannot exclude other processes.
func (d OS) CheckLocking() error {
	dir, err := os.Open(string(d))
	if err != nil {
		return nil // Lock creates the directory, or reports the error.
	}
	defer func() { _ = dir.Close() }()
	return os.NewSyscallError("flock", unix.Flock(int(dir.Fd()), unix.LOCK_UN))
}

// LacksBirthTimes reports whether Stat returns no birth times for this directory.
func (d OS) LacksBirthTimes() bool {
	info, err := d.Stat(".")
	return err == nil && info.Birth == 0
}

// Check implements [Disk]. It does not notice an exhausted quota.
func (d OS) Check() error {
	err := unix.Access(string(d), unix.W_OK|unix.X_OK)
	var stat unix.Statfs_t
	if err == nil && unix.Statfs(string(d), &stat) == nil {
		free := stat.Bavail
		if os.Geteuid() == 0 {
			free = stat.Bfree
		}
		// A file system without a limit reports a total of zero.
		lacksSpace := stat.Blocks > 0 && free*uint64(stat.Bsize) < minFreeBytes
		lacksInodes := stat.Files > 0 && stat.Ffree == 0
		if lacksSpace || lacksInodes {
			err = unix.ENOSPC
		}
	}
	if err != nil {
		return &fs.PathError{Op: "write to", Path: string(d), Err: err}
	}
	return nil
}

// RestoreOwner makes the owner of the directory also own the files that a [Store] writes. It has an
// effect only if the process runs as root, as a recovery may. It ignores errors, because all users
// can read the files.
func (d OS) RestoreOwner() {
	var dir unix.Stat_t
	if os.Geteuid() == 0 && unix.Stat(string(d), &dir) == nil {
		_ = os.Lchown(d.Path(IDFile), int(dir.Uid), int(dir.Gid))
		_ = os.Lchown(d.Path(StateFile), int(dir.Uid), int(dir.Gid))
	}
}

// Stat implements [Disk].
func (d OS) Stat(name string) (FileInfo, error) {
	path := d.Path(name)
	var stat unix.Stat_t
	if err := unix.Lstat(path, &stat); err != nil {
		return FileInfo{}, &fs.PathError{Op: "stat", Path: path, Err: err}
	}
	info := FileInfo{Inode: stat.Ino, Private: int(stat.Uid) == os.Geteuid() && stat.Nlink == 1}
	var more unix.Statx_t
	switch err := unix.Statx(unix.AT_FDCWD, path, 0, unix.STATX_BTIME, &more); {
	case err != nil && !lacksStatx(err):
		return FileInfo{}, &fs.PathError{Op: "statx", Path: path, Err: err}
	case err == nil && more.Mask&unix.STATX_BTIME != 0:
		info.Birth = more.Btime.Sec*1e9 + int64(more.Btime.Nsec)
	}
	return info, nil
}

// lacksStatx reports whether an error of statx means that this process cannot use that system call.
// A sandbox that does not know the call may deny it, or may reject its arguments.
func lacksStatx(err error) bool {
	return errors.Is(err, errors.ErrUnsupported) || errors.Is(err, fs.ErrPermission) || errors.Is(err, unix.EINVAL)
}

// ClockID identifies this process's CLOCK_BOOTTIME, or returns an empty string if it cannot. The
// boot ID alone is not enough, because a container in a time namespace shares its host's boot ID.
func ClockID() string {
	boot, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return ""
	}
	offsets, _ := os.ReadFile("/proc/self/timens_offsets") // Kernels without time namespaces lack it.
	return strings.Join(strings.Fields(string(boot)+string(offsets)), " ")
}
