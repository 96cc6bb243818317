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
	if info.Birth == 0 {
		t.Skip("the file system of the temporary directory has no birth times")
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
