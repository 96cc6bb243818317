package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"
)

// A disk is the mount point of a file system on a loop device.
type disk string

// newDisk mounts an empty file system at an existing directory, and keeps its image beside it.
func newDisk(ctx context.Context, dir string, undo *cleanup) (disk, error) {
	image := dir + ".img"
	if _, err := output(command(ctx, "mkfs.ext4", "-q", "-E", "lazy_journal_init=1", image, "2G")); err != nil {
		return "", err
	}
	// An interrupted mount could succeed unnoticed.
	mount := command(context.WithoutCancel(ctx), "mount", "-o", "loop,noinit_itable", image, dir)
	if _, err := output(mount); err != nil {
		return "", err
	}
	undo.add(func() error {
		_ = disk(dir).thaw(context.Background()) // This fails unless the disk is frozen.
		return syscall.Unmount(dir, syscall.MNT_DETACH)
	})
	return disk(dir), nil
}

// freeze blocks all writes to the disk until thaw is called.
func (d disk) freeze(ctx context.Context) error {
	_, err := output(command(ctx, "fsfreeze", "--freeze", string(d)))
	return err
}

func (d disk) thaw(ctx context.Context) error {
	_, err := output(command(ctx, "fsfreeze", "--unfreeze", string(d)))
	return err
}

// device returns the major and minor number of the disk's device, separated by a colon.
func (d disk) device() (string, error) {
	var stat unix.Stat_t
	err := unix.Stat(string(d), &stat)
	return fmt.Sprintf("%d:%d", unix.Major(stat.Dev), unix.Minor(stat.Dev)), err
}

// setReadAhead sets how much the kernel reads beyond what a process has asked for.
func (d disk) setReadAhead(kibibytes int, undo *cleanup) error {
	device, err := d.device()
	if err != nil {
		return err
	}
	setting := filepath.Join("/sys/class/bdi", device, "read_ahead_kb")
	old, err := os.ReadFile(setting)
	if err != nil {
		return err
	}
	undo.add(func() error { return os.WriteFile(setting, old, 0o600) })
	return os.WriteFile(setting, fmt.Append(nil, kibibytes), 0o600)
}

// store copies up to limit bytes of a file into a new executable file on the disk, and returns its
// path. The copy is not in the page cache, so the first cgroup that reads it is charged for it.
func (d disk) store(source string, limit int64) (string, error) {
	from, err := os.Open(source)
	if err != nil {
		return "", err
	}
	defer func() { _ = from.Close() }()
	to, err := os.CreateTemp(string(d), filepath.Base(source)+"-")
	if err != nil {
		return "", err
	}
	_, err = io.Copy(to, io.LimitReader(from, limit))
	return to.Name(), errors.Join(err, to.Chmod(0o700), to.Close(), evict(to.Name()))
}

// evict removes a file from the page cache.
func evict(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED), f.Close())
}
