package statedir_test

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	. "github.com/treequorum/dmutex/dmutex/internal/statedir"
	"github.com/treequorum/dmutex/node/value"
)

func TestRealDirectoryIsLocked(t *testing.T) {
	disk := NewOS(filepath.Join(t.TempDir(), "new", "state"))
	s, err := Open(disk, "a")
	if err != nil || s.Origin != Empty || s.Check() != nil {
		t.Fatalf("got %+v, %v, want an empty directory that is writable", s, err)
	}
	if _, err := Open(disk, "a"); !errors.Is(err, ErrLocked) {
		t.Errorf("a second node: got %v, want %v", err, ErrLocked)
	}
	s.Close()
	wantOriginal(t, mustSave(t, disk, 1), 1)
}

func TestHugeFileOrPipeIsNotRead(t *testing.T) {
	for want, damage := range map[string]func(path string) error{
		"has 8589934592 bytes, so it is damaged": func(path string) error { return os.Truncate(path, 8<<30) },
		"is not a regular file":                  func(path string) error { return errors.Join(os.Remove(path), syscall.Mkfifo(path, 0o600)) },
	} {
		for _, name := range []string{StateFile, LogFile, IDFile} {
			disk := mustSave(t, NewOS(filepath.Join(t.TempDir(), "a")), 1)
			if err := damage(disk.Path(name)); err != nil {
				t.Fatal(err)
			}
			s, err := Open(disk, "a")
			if err == nil {
				s.Close()
			}
			if name != IDFile && !strings.Contains(fmt.Sprint(err), want) { // The content of the ID file does not matter.
				t.Errorf("%s: got %v, want %q", name, err, want)
			}
		}
	}
}

func TestRealDirectoryIsToldFromItsCopy(t *testing.T) {
	root := t.TempDir()
	disk, moved := mustSave(t, NewOS(filepath.Join(root, "a")), 1), NewOS(filepath.Join(root, "moved"))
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
		os.Rename(disk.Path(""), moved.Path("")),
	); err != nil {
		t.Fatal(err)
	}
	wantOriginal(t, moved, 1)

	// The kernel's clock for files advances only every few milliseconds.
	for copied := info; copied.Birth == info.Birth; copied, _ = disk.Stat(IDFile) {
		if err := errors.Join(os.RemoveAll(disk.Path("")), os.CopyFS(disk.Path(""), os.DirFS(moved.Path("")))); err != nil {
			t.Fatal(err)
		}
	}
	if s := look(t, disk); s.Origin != Copied {
		t.Errorf("got origin %d, want a copy", s.Origin)
	}
}

func TestModesAndOwnersOfRealFiles(t *testing.T) {
	disk := NewOS(t.TempDir())
	defer unix.Umask(unix.Umask(0o077))
	mustSave(t, disk, 1)
	if err := errors.Join(look(t, disk).Log.Rewrite(new(value.Batch)), os.Link(disk.Path(IDFile), disk.Path("link"))); err != nil {
		t.Fatal(err)
	}
	root := os.Chown(disk.Path(""), 12345, 12345) == nil
	for name, mode := range map[string]os.FileMode{IDFile: 0o644, StateFile: 0o644, LogFile: 0o600} {
		info, _ := disk.Stat(name)
		if file, err := os.Stat(disk.Path(name)); err != nil || file.Mode() != mode || info.Private != (name != IDFile) {
			t.Errorf("%s: got %+v, %+v and %v, want the mode %v, and private unless it has a second link", name, file, info, err, mode)
		}
	}
	_ = disk.Remove("link")
	_ = disk.RestoreOwner()
	for _, name := range []string{IDFile, StateFile, LogFile} {
		if info, _ := disk.Stat(name); info.Private == root {
			t.Errorf("%s: private is %v, want that only root has given the file away", name, info.Private)
		}
	}
}

func TestRealDiskThatIsFullOrReadOnly(t *testing.T) {
	dir := mount(t, t.TempDir(), "tmpfs", "size=256k")
	disk := mustSave(t, NewOS(dir), 1)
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

// mount mounts a file system without a device until the test ends, and returns its directory.
func mount(t *testing.T, dir, kind, options string) string {
	t.Helper()
	if err := unix.Mount(kind, dir, kind, 0, options); err != nil {
		t.Skipf("mounting %s needs root privileges: %v", kind, err)
	}
	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })
	return dir
}

// layer mounts an overlay file system on top of a directory.
func layer(t *testing.T, dir string) string {
	t.Helper()
	return mount(t, dir, "overlay", fmt.Sprintf("lowerdir=%s,upperdir=%s,workdir=%s", dir, t.TempDir(), t.TempDir()))
}

// Each fault makes the path lead elsewhere, and returns the function that undoes it.
func TestWritesReachTheDirectoryThatWasOpened(t *testing.T) {
	rename := func(t *testing.T, from, to string) {
		if err := errors.Join(os.RemoveAll(to), os.Rename(from, to)); err != nil {
			t.Fatal(err)
		}
	}
	for name, fault := range map[string]func(t *testing.T, path string) (undo func()){
		"moved": func(t *testing.T, path string) func() {
			rename(t, path, path+".moved")
			return func() { rename(t, path+".moved", path) }
		},
		"replaced by a copy": func(t *testing.T, path string) func() {
			rename(t, path, path+".moved")
			_ = os.CopyFS(path, os.DirFS(path+".moved"))
			return func() { rename(t, path+".moved", path) }
		},
		"covered": func(t *testing.T, path string) func() {
			mount(t, path, "tmpfs", "")
			return func() { _ = unix.Unmount(path, 0) }
		},
	} {
		t.Run(name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "state")
			disk := mustSave(t, NewOS(path), 1)
			s, err := Open(disk, "a")
			if err != nil || disk.CheckPath() != nil {
				t.Fatal(err, disk.CheckPath())
			}
			undo := fault(t, path)
			err = errors.Join(s.Log.Rewrite(&value.Batch{Records: Batch("a")}), s.Write(SampleState(2)), s.Probe(), s.Check())
			if err != nil || disk.CheckPath() == nil {
				t.Errorf("got %v and %v, want only an error about the path", err, disk.CheckPath())
			}
			undo()
			if err := errors.Join(disk.CheckPath(), s.Log.Append(&value.Batch{Records: Batch("a", "b")})); err != nil {
				t.Error(err)
			}
			s.Close()
			wantOriginal(t, NewOS(path), 2)
			wantRecords(t, name, look(t, NewOS(path)), Batch("a", "b"))
		})
	}
}

// Removing the layer would otherwise roll the directory back.
func TestLayeredDirectoryIsACopy(t *testing.T) {
	disk := mustSave(t, NewOS(t.TempDir()), 1)
	if disk.LacksBirthTimes() {
		t.Skip("the file system of the temporary directory has no birth times")
	}
	time.Sleep(20 * time.Millisecond) // The kernel's clock for files advances only every few milliseconds.
	layer(t, disk.Path(""))
	if s := look(t, disk); s.Origin != Copied {
		t.Errorf("got origin %d, want a copy", s.Origin)
	}
	wantOriginal(t, mustSave(t, disk, 2), 2)
}

func TestVolatileFileSystemsAreReported(t *testing.T) {
	for want, dir := range map[string]string{
		"in memory":       mount(t, t.TempDir(), "tmpfs", ""),
		"a reboot":        filepath.Join(mount(t, t.TempDir(), "ramfs", ""), "not", "created"),
		"on an overlay f": layer(t, t.TempDir()),
	} {
		if err := NewOS(dir).CheckDurability(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	if got := MountOptions(mount(t, t.TempDir(), "tmpfs", "size=256k")); got != nil && !slices.Contains(got, "size=256k") {
		t.Errorf("got the options %v, want the size", got)
	}
}

func TestOnlyAnUnsupportedStatxMeansNoBirthTime(t *testing.T) {
	for errno, want := range map[syscall.Errno]bool{
		syscall.ENOSYS: true, syscall.EOPNOTSUPP: true, syscall.EPERM: true, syscall.EACCES: true, syscall.EINVAL: true,
		syscall.EIO: false, syscall.ENOMEM: false, syscall.ESTALE: false, syscall.EINTR: false,
	} {
		if got := LacksStatx(errno); got != want {
			t.Errorf("%v: got %v, want %v", errno, got, want)
		}
	}
}

func TestOtherUsersCannotOpenALockedDirectory(t *testing.T) {
	for name, test := range map[string]struct {
		files []string
		want  fs.FileMode
	}{"empty": {nil, 0o711}, "in use": {[]string{IDFile}, 0o711}, "with other purposes": {[]string{"notes"}, 0o755}} {
		dir := t.TempDir()
		err := os.Chmod(dir, 0o755)
		for _, file := range test.files {
			err = errors.Join(err, os.WriteFile(filepath.Join(dir, file), nil, 0o600))
		}
		unlock, lockErr := NewOS(dir).Lock()
		if err = errors.Join(err, lockErr); err != nil {
			t.Fatal(err)
		}
		unlock()
		if info, _ := os.Stat(dir); info.Mode().Perm() != test.want {
			t.Errorf("%s: the mode is %o, want %o", name, info.Mode().Perm(), test.want)
		}
	}
}
