// Package statedir stores a node's persistent state in its state directory.
//
// The file [StateFile] holds the state. It has a checksum, and it is replaced atomically. The file
// [IDFile] is written once. The state file records the birth time of the ID file, which no program
// that copies files can preserve. A copy of the directory can therefore be told from the original.
//
// The file [LogFile] holds the records of the member's values; see [Log]. It is created before the
// first state file, which records its ID. A node therefore notices if its values are missing.
//
// All access goes through a [Disk], which is either a real directory ([OS]) or a [Memory].
package statedir

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"syscall"
)

// Disk gives access to the files of one directory. Its methods are safe for concurrent use, and
// may block for as long as the disk takes. The error for a missing file matches [fs.ErrNotExist].
type Disk interface {
	// Path returns the path of a file, for messages.
	Path(name string) string
	// Lock creates the directory if necessary, and excludes other nodes until unlock is called.
	Lock() (unlock func(), err error)
	// Check returns an error if a write is likely to fail. It writes nothing.
	Check() error
	// Stat describes a file.
	Stat(name string) (FileInfo, error)
	// Read returns the content of a file.
	Read(name string) ([]byte, error)
	// Create creates an empty file that must not exist. Its name is durable only after Sync.
	Create(name string, perm fs.FileMode) error
	// Write fills an empty file. If sync is set, the content is durable when Write returns.
	Write(name string, text []byte, sync bool) error
	// Append adds text to the end of a file. The text is durable when Append returns.
	Append(name string, text []byte) error
	// Rename atomically replaces the file to with the file from.
	Rename(from, to string) error
	// Remove removes a file.
	Remove(name string) error
	// Sync makes the names in the directory durable.
	Sync() error
}

// FileInfo distinguishes a file from its copies. A field is zero if the system does not report it.
type FileInfo struct {
	// Birth is when the file was created, in nanoseconds since the Unix epoch.
	Birth int64
	// Inode is the inode number. Some file systems change it when they are mounted again.
	Inode uint64
	// Private reports that the file belongs to this user and has no second hard link.
	Private bool
}

// errLocked is the error of Disk.Lock if another node has locked the directory.
var errLocked = errors.New("another node is running with this directory: stop that node, or give each node its own directory")

// OS is the [Disk] of the directory with this path.
type OS string

// Path implements [Disk].
func (d OS) Path(name string) string { return filepath.Join(string(d), name) }

// Read implements [Disk].
func (d OS) Read(name string) ([]byte, error) { return os.ReadFile(d.Path(name)) }

// Create implements [Disk]. It ignores the umask.
func (d OS) Create(name string, perm fs.FileMode) error {
	file, err := os.OpenFile(d.Path(name), os.O_WRONLY|os.O_CREATE|os.O_EXCL, perm)
	if err != nil {
		return err
	}
	_ = file.Chmod(perm) // Some file systems have no permissions.
	return file.Close()
}

// Write implements [Disk].
func (d OS) Write(name string, text []byte, sync bool) error { return d.write(name, 0, text, sync) }

// Append implements [Disk].
func (d OS) Append(name string, text []byte) error { return d.write(name, os.O_APPEND, text, true) }

func (d OS) write(name string, flag int, text []byte, sync bool) error {
	file, err := os.OpenFile(d.Path(name), os.O_WRONLY|flag, 0)
	if err != nil {
		return err
	}
	if _, err = file.Write(text); err == nil && sync {
		err = file.Sync()
	}
	return errors.Join(err, file.Close())
}

// Rename implements [Disk].
func (d OS) Rename(from, to string) error { return os.Rename(d.Path(from), d.Path(to)) }

// Remove implements [Disk].
func (d OS) Remove(name string) error { return os.Remove(d.Path(name)) }

// Sync implements [Disk].
func (d OS) Sync() error {
	if runtime.GOOS == "windows" { // Windows cannot sync a directory.
		return nil
	}
	dir, err := os.Open(string(d))
	if err != nil {
		return err
	}
	if err = dir.Sync(); errors.Is(err, syscall.EINVAL) { // Some file systems cannot either.
		err = nil
	}
	return errors.Join(err, dir.Close())
}

// create creates the directory and its missing parents durably.
func (d OS) create() error {
	parent := OS(filepath.Dir(filepath.Clean(string(d))))
	if _, err := os.Stat(string(d)); errors.Is(err, fs.ErrNotExist) && parent != d {
		if err := parent.create(); err != nil {
			return err
		}
		// The parent may be unreadable. If a power failure loses the directory, the node starts as
		// a new member, which is safe.
		defer func() { _ = parent.Sync() }()
	}
	return os.MkdirAll(string(d), 0o750)
}
