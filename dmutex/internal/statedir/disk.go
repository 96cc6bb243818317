// Package statedir stores a node's persistent state in its state directory.
//
// The file [StateFile] holds the state. It has a checksum, and it is replaced atomically. The file
// [IDFile] is written once, and its content is never read. The state file records the birth time of
// the ID file, which no program that copies files can preserve. A copy of the directory can
// therefore be told from the original.
//
// The file [LogFile] holds the records of the member's values; see [Log]. It is created before the
// first state file, which records its ID. A node therefore notices if its values are missing.
//
// All access goes through a [Disk], which is a real directory ([OS]) or a simulated one.
package statedir

import (
	"errors"
	"io"
	"io/fs"
)

// Disk gives access to the files of one directory. Its methods are safe for concurrent use, and
// may block for as long as the disk takes. The error for a missing file matches [fs.ErrNotExist].
type Disk interface {
	// Path returns the path of a file, for messages.
	Path(name string) string
	// Lock creates the directory if necessary, and excludes other nodes until unlock is called.
	// Until then, all methods use this directory, even if its path leads elsewhere.
	Lock() (unlock func(), err error)
	// Check returns an error if a write is likely to fail. It writes nothing.
	Check() error
	// Stat describes a file.
	Stat(name string) (FileInfo, error)
	// List returns the sorted names of all files.
	List() ([]string, error)
	// Open opens a file for reading. The caller must close it.
	Open(name string) (io.ReadCloser, error)
	// Create creates an empty file that must not exist. Its name is durable only after Sync.
	Create(name string, perm fs.FileMode) error
	// Write writes text at an offset of a file. If sync is set, the whole content of the file is
	// durable when Write returns.
	Write(name string, offset int64, text []byte, sync bool) error
	// Rename atomically replaces the file to with the file from.
	Rename(from, to string) error
	// Remove removes a file.
	Remove(name string) error
	// Sync makes the names in the directory durable.
	Sync() error

	// CheckLocking returns an error if Lock cannot exclude other nodes on this file system.
	CheckLocking() error
	// LacksBirthTimes reports whether Stat should return birth times here, but does not.
	LacksBirthTimes() bool
	// CheckDurability returns an error if the file system is known to lose synced files.
	CheckDurability() error
	// CheckPath returns an error if the path no longer leads to the locked directory.
	CheckPath() error
	// RestoreOwner gives the files of a [Store] to the owner of the directory, if this process may.
	RestoreOwner() error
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

// ErrLocked is the error of Disk.Lock if another node has locked the directory.
var ErrLocked = errors.New(
	"another node is running with this directory: stop that node, or give each node its own directory")

// Read returns the content of a file.
func Read(disk Disk, name string) ([]byte, error) {
	file, err := disk.Open(name)
	if err != nil {
		return nil, err
	}
	text, err := io.ReadAll(file)
	return text, errors.Join(err, file.Close())
}
