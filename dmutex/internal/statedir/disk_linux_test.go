package statedir

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func TestRealDirectoryIsLocked(t *testing.T) {
	disk := OS(filepath.Join(t.TempDir(), "new", "state"))
	s, err := Open(disk, "a")
	if err != nil || s.Origin != Empty || s.Check() != nil {
		t.Fatalf("got %+v, %v, want an empty directory that is writable", s, err)
	}
	if _, err := Open(disk, "a"); !errors.Is(err, errLocked) {
		t.Errorf("a second node: got %v, want %v", err, errLocked)
	}
	s.Close()
	wantOriginal(t, mustSave(t, disk, 1), 1)
}

func TestRealDirectoryIsToldFromItsCopy(t *testing.T) {
	root := t.TempDir()
	disk, moved := mustSave(t, OS(filepath.Join(root, "a")), 1), OS(filepath.Join(root, "moved"))
	info, _ := disk.Stat(IDFile)
	var stat unix.Statx_t
	if unix.Statx(unix.AT_FDCWD, disk.Path(IDFile), 0, unix.STATX_BTIME, &stat) != nil || stat.Mask&unix.STATX_BTIME == 0 {
		t.Skip("the file system of the temporary directory has no birth times")
	}
	if want := time.Unix(stat.Btime.Sec, int64(stat.Btime.Nsec)).UnixNano(); info.Birth != want || info.Inode != stat.Ino {
		t.Fatalf("got %+v, want the birth time %d and the inode %d", info, want, stat.Ino)
	}
	_ = os.Chown(disk.Path(IDFile), 12345, 12345) // Only root can do that.
	if err := errors.Join(
		os.Link(disk.Path(IDFile), filepath.Join(root, "link")), os.Chtimes(disk.Path(IDFile), time.Unix(1, 0), time.Unix(1, 0)),
		os.Rename(string(disk), string(moved)),
	); err != nil {
		t.Fatal(err)
	}
	wantOriginal(t, moved, 1)

	// The kernel's clock for files advances only every few milliseconds.
	for copied := info; copied.Birth == info.Birth; copied, _ = disk.Stat(IDFile) {
		if err := errors.Join(os.RemoveAll(string(disk)), os.CopyFS(string(disk), os.DirFS(string(moved)))); err != nil {
			t.Fatal(err)
		}
	}
	if s := look(t, disk); s.Origin != Copied {
		t.Errorf("got origin %d, want a copy", s.Origin)
	}
}

func TestModesAndOwnersOfRealFiles(t *testing.T) {
	disk := OS(t.TempDir())
	defer unix.Umask(unix.Umask(0o077))
	mustSave(t, disk, 1)
	if err := errors.Join(look(t, disk).Log.Rewrite(nil), os.Link(disk.Path(IDFile), disk.Path("link"))); err != nil {
		t.Fatal(err)
	}
	root := os.Chown(string(disk), 12345, 12345) == nil
	for name, mode := range map[string]os.FileMode{IDFile: 0o644, StateFile: 0o644, LogFile: 0o600} {
		info, _ := disk.Stat(name)
		if file, err := os.Stat(disk.Path(name)); err != nil || file.Mode() != mode || info.Private != (name != IDFile) {
			t.Errorf("%s: got %+v, %+v and %v, want the mode %v, and private unless it has a second link", name, file, info, err, mode)
		}
	}
	_ = disk.Remove("link")
	disk.RestoreOwner()
	for _, name := range []string{IDFile, StateFile} {
		if info, _ := disk.Stat(name); info.Private == root {
			t.Errorf("%s: private is %v, want that only root has given the file away", name, info.Private)
		}
	}
}

func TestOnlyAnUnsupportedStatxMeansNoBirthTime(t *testing.T) {
	for errno, want := range map[syscall.Errno]bool{
		syscall.ENOSYS: true, syscall.EOPNOTSUPP: true, syscall.EPERM: true, syscall.EACCES: true, syscall.EINVAL: true,
		syscall.EIO: false, syscall.ENOMEM: false, syscall.ESTALE: false, syscall.EINTR: false,
	} {
		if got := lacksStatx(errno); got != want {
			t.Errorf("%v: got %v, want %v", errno, got, want)
		}
	}
}

func TestRealDiskThatIsFullOrReadOnly(t *testing.T) {
	dir := t.TempDir()
	if err := unix.Mount("tmpfs", dir, "tmpfs", 0, "size=256k"); err != nil {
		t.Skipf("mounting a small file system needs root privileges: %v", err)
	}
	defer unix.Unmount(dir, unix.MNT_DETACH)
	disk := mustSave(t, OS(dir), 1)
	want := func(errno syscall.Errno) {
		t.Helper()
		if check, write := look(t, disk).Check(), save(disk, 2); !errors.Is(check, errno) || !errors.Is(write, errno) {
			t.Errorf("the check gives %v and the write gives %v, want %v", check, write, errno)
		}
		wantOriginal(t, disk, 1)
	}
	_ = os.WriteFile(disk.Path("filler"), make([]byte, 1<<20), 0o600)
	want(syscall.ENOSPC)
	if err := errors.Join(disk.Remove("filler"), unix.Mount("", dir, "", unix.MS_REMOUNT|unix.MS_RDONLY, "")); err != nil {
		t.Fatal(err)
	}
	want(syscall.EROFS)
}
