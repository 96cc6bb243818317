package statedir

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"

	"github.com/treequorum/dmutex/transport/x/durable"
)

// OS is the [Disk] of a real directory.
type OS struct {
	path   string
	locked atomic.Pointer[directory] // The directory that Lock has opened, or nil.
}

// directory is an open directory.
type directory struct {
	root *os.Root // It gives access to the files.
	file *os.File // It serves the system calls on the directory itself.
	path string   // The absolute path under which the directory was opened.

	lockFile *os.File //nolint:unused // Only Windows needs a file for the lock.
}

// NewOS returns the Disk of the directory with the given path. It does not access the directory.
func NewOS(path string) *OS { return &OS{path: path} }

func openDirectory(path string) (*directory, error) {
	absolute, err := filepath.Abs(path)
	if err != nil {
		return nil, err
	}
	root, err := os.OpenRoot(path)
	if err != nil {
		return nil, err
	}
	file, err := root.Open(".")
	if err != nil {
		return nil, errors.Join(err, root.Close())
	}
	return &directory{root: root, file: file, path: absolute}, nil
}

// close ignores errors, because nothing was written through these descriptors.
func (dir *directory) close() {
	_ = dir.file.Close()
	_ = dir.root.Close()
}

// use calls f with the locked directory. Without a lock, it uses the directory to which the path
// leads now. An error about a path gets the full path of the named file.
func (d *OS) use(name string, f func(*directory) error) (err error) {
	dir := d.locked.Load()
	if dir == nil {
		if dir, err = openDirectory(d.path); err != nil {
			return err
		}
		defer dir.close()
	}
	err = f(dir)
	if e, ok := errors.AsType[*fs.PathError](err); ok {
		return &fs.PathError{Op: strings.Replace(e.Op, "openat", "open", 1), Path: d.Path(name), Err: e.Err}
	}
	return err
}

// Path implements [Disk].
func (d *OS) Path(name string) string { return filepath.Join(d.path, name) }

// Lock implements [Disk].
func (d *OS) Lock() (unlock func(), err error) {
	if err := makeDirectory(d.path); err != nil {
		return nil, err
	}
	dir, err := openDirectory(d.path)
	if err != nil {
		return nil, err
	}
	if !dir.lock() {
		dir.close()
		return nil, &fs.PathError{Op: "lock", Path: d.path, Err: ErrLocked}
	}
	dir.hideFromOthers()
	// An overlay file system copies a file of a lower layer when it is opened for writing. A
	// directory with a layer on top thus counts as a copy, so that removing the layer is safe.
	if id, err := dir.root.OpenFile(IDFile, os.O_WRONLY|syscall.O_NONBLOCK, 0); err == nil {
		_ = id.Close()
	}
	d.locked.Store(dir)
	return func() {
		d.locked.Store(nil)
		dir.unlock()
		dir.close()
	}, nil
}

// makeDirectory creates a directory and its missing parents durably.
func makeDirectory(path string) error {
	parent := filepath.Dir(filepath.Clean(path))
	if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) && parent != path {
		if err := makeDirectory(parent); err != nil {
			return err
		}
		// The parent may be unreadable. If a power failure loses the directory, the node starts as
		// a new member, which is safe.
		defer func() { _ = NewOS(parent).Sync() }()
	}
	return os.MkdirAll(path, 0o700)
}

// hideFromOthers keeps other users from opening the directory. Any user who can open it can also
// lock it, and so keep the node from starting. It leaves a directory alone that has other purposes.
func (dir *directory) hideFromOthers() {
	const readByOthers = 0o044
	info, err := dir.file.Stat()
	if err != nil || info.Mode()&readByOthers == 0 {
		return
	}
	names, err := fs.Glob(dir.root.FS(), "*")
	isOurs := len(names) == 0 || slices.Contains(names, IDFile)
	if err == nil && isOurs && info.Mode()&fs.ModeSticky == 0 {
		_ = dir.file.Chmod(info.Mode() &^ readByOthers) // Only the owner succeeds.
	}
}

// List implements [Disk].
func (d *OS) List() (names []string, err error) {
	err = d.use("", func(dir *directory) (err error) {
		names, err = fs.Glob(dir.root.FS(), "*")
		return err
	})
	return names, err
}

// Open implements [Disk].
func (d *OS) Open(name string) (file io.ReadCloser, err error) {
	err = d.use(name, func(dir *directory) (err error) {
		if err := dir.checkReadable(name); err != nil {
			return err
		}
		file, err = dir.root.Open(name)
		return err
	})
	return file, err
}

// checkReadable refuses a file that no node can have written, because reading it could block or exhaust the memory.
func (dir *directory) checkReadable(name string) error {
	const advice = "check the disk, and replace this member with an empty state directory"
	limit := int64(256 << 20) // It exceeds the checkpoint of a member whose tables are full.
	if name == LogFile {
		limit = 2 << 30 // It exceeds ten times a full store.
	}
	info, err := dir.root.Stat(name)
	switch {
	case err != nil || info.IsDir(): // The read reports that.
		return nil
	case !info.Mode().IsRegular():
		return &fs.PathError{Op: "open", Path: name, Err: errors.New("it is not a regular file: " + advice)}
	case info.Size() > limit:
		err = fmt.Errorf("it has %d bytes, so it is damaged: %s", info.Size(), advice)
		return &fs.PathError{Op: "open", Path: name, Err: err}
	}
	return nil
}

// Create implements [Disk]. It ignores the umask.
func (d *OS) Create(name string, perm fs.FileMode) error {
	return d.use(name, func(dir *directory) error {
		file, err := dir.root.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, perm)
		if err != nil {
			return err
		}
		_ = file.Chmod(perm) // Some file systems have no permissions.
		return file.Close()
	})
}

// Write implements [Disk].
func (d *OS) Write(name string, offset int64, text []byte, sync bool) error {
	return d.use(name, func(dir *directory) error {
		file, err := dir.root.OpenFile(name, os.O_WRONLY, 0)
		if err != nil {
			return err
		}
		if _, err = file.WriteAt(text, offset); err == nil && sync {
			err = file.Sync()
		}
		return errors.Join(err, file.Close())
	})
}

// Rename implements [Disk].
func (d *OS) Rename(from, to string) error {
	return d.use(to, func(dir *directory) error {
		err := dir.root.Rename(from, to)
		if e, ok := errors.AsType[*os.LinkError](err); ok {
			return &fs.PathError{Op: "rename to", Err: e.Err}
		}
		return err
	})
}

// Remove implements [Disk].
func (d *OS) Remove(name string) error {
	return d.use(name, func(dir *directory) error { return dir.root.Remove(name) })
}

// Sync implements [Disk].
func (d *OS) Sync() error {
	return d.use("", func(dir *directory) error { return durable.SyncDir(dir.file) })
}

// CheckPath returns an error if the path no longer leads to the locked directory. Writes still
// reach that directory, but the next process would not find them.
func (d *OS) CheckPath() error {
	dir := d.locked.Load()
	if dir == nil {
		return nil
	}
	opened, err := dir.file.Stat()
	if err != nil {
		return nil // A failing disk has its own error.
	}
	found, err := os.Stat(dir.path)
	replaced := err == nil && !os.SameFile(opened, found)
	if replaced || errors.Is(err, fs.ErrNotExist) {
		return errors.New("the state directory is no longer at " + d.path + ": " +
			"mount or move it back, or this member will join as a new one at its next start")
	}
	return nil
}
