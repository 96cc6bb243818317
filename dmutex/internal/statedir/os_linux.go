package statedir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// minFreeBytes is the free space below which Check reports a full disk. It is enough for the state
// file of a large cluster.
const minFreeBytes = 32 << 10

// LacksBirthTimes reports whether Stat returns no birth times for this directory.
func (d *OS) LacksBirthTimes() bool {
	info, err := d.Stat(".")
	return err == nil && info.Birth == 0
}

// CheckDurability returns an error if the file system at the path is known to lose synced files.
// The directory need not exist yet.
func (d *OS) CheckDurability() error {
	path := filepath.Clean(d.path)
	var stat unix.Statfs_t
	for errors.Is(unix.Statfs(path, &stat), fs.ErrNotExist) && path != filepath.Dir(path) {
		path = filepath.Dir(path)
	}
	const volume = "move it to a persistent volume, or fencing tokens can fall, " +
		"values can be lost and jobs can run twice"
	switch kind := uint32(stat.Type); {
	case kind == unix.TMPFS_MAGIC, kind == unix.RAMFS_MAGIC:
		return fmt.Errorf("the state directory %s is in memory, and a reboot empties it: %s", d.path, volume)
	case kind == unix.OVERLAYFS_SUPER_MAGIC:
		return fmt.Errorf("the state directory %s is on an overlay file system, and is lost with its container: %s",
			d.path, volume)
	case slices.Contains(mountOptions(path), "nobarrier"):
		return fmt.Errorf("the state directory %s is on a file system that is mounted with nobarrier: "+
			"remove that option, or a power failure can lose values", d.path)
	}
	return nil
}

// mountOptions returns the options of the file system that contains a path, if they are known.
func mountOptions(path string) []string {
	var stat unix.Statx_t
	if unix.Statx(unix.AT_FDCWD, path, 0, unix.STATX_MNT_ID, &stat) != nil || stat.Mask&unix.STATX_MNT_ID == 0 {
		return nil
	}
	mounts, _ := os.ReadFile("/proc/self/mountinfo") // Without /proc the options are not known.
	for line := range strings.Lines(string(mounts)) {
		if fields := strings.Fields(line); fields[0] == strconv.FormatUint(stat.Mnt_id, 10) {
			return strings.Split(fields[len(fields)-1], ",")
		}
	}
	return nil
}

// Check implements [Disk]. It does not notice an exhausted quota.
func (d *OS) Check() error {
	return d.use("", func(dir *directory) error {
		err := unix.Faccessat(dir.fd(), ".", unix.W_OK|unix.X_OK, 0)
		if err == nil && dir.isFull() {
			err = unix.ENOSPC
		}
		return pathError("write to", err)
	})
}

func (dir *directory) isFull() bool {
	var stat unix.Statfs_t
	if unix.Fstatfs(dir.fd(), &stat) != nil {
		return false
	}
	free := stat.Bavail
	if os.Geteuid() == 0 {
		free = stat.Bfree
	}
	// A file system without a limit reports a total of zero.
	lacksSpace := stat.Blocks > 0 && free*uint64(stat.Bsize) < minFreeBytes
	lacksInodes := stat.Files > 0 && stat.Ffree == 0
	return lacksSpace || lacksInodes
}

// pathError returns an error whose path OS.use fills in, or nil if err is nil.
func pathError(op string, err error) error {
	if err == nil {
		return nil
	}
	return &fs.PathError{Op: op, Err: err}
}

// RestoreOwner makes the owner of the directory also own the files that a [Store] writes. It has an
// effect only if the process runs as root, as a recovery may.
func (d *OS) RestoreOwner() error {
	return d.use("", func(dir *directory) error {
		var owner unix.Stat_t
		if err := unix.Fstat(dir.fd(), &owner); err != nil || os.Geteuid() != 0 {
			return pathError("stat", err)
		}
		var errs []error
		for _, name := range []string{IDFile, StateFile, LogFile} {
			errs = append(errs, dir.root.Lchown(name, int(owner.Uid), int(owner.Gid)))
		}
		return errors.Join(errs...)
	})
}

// Stat implements [Disk].
func (d *OS) Stat(name string) (info FileInfo, err error) {
	err = d.use(name, func(dir *directory) error {
		var stat unix.Stat_t
		if err := unix.Fstatat(dir.fd(), name, &stat, unix.AT_SYMLINK_NOFOLLOW); err != nil {
			return pathError("stat", err)
		}
		info = FileInfo{Inode: stat.Ino, Private: int(stat.Uid) == os.Geteuid() && stat.Nlink == 1}
		var more unix.Statx_t
		switch err := unix.Statx(dir.fd(), name, 0, unix.STATX_BTIME, &more); {
		case err != nil && !lacksStatx(err):
			return pathError("statx", err)
		case err == nil && more.Mask&unix.STATX_BTIME != 0:
			info.Birth = more.Btime.Sec*1e9 + int64(more.Btime.Nsec)
		}
		return nil
	})
	return info, err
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
