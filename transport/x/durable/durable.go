// Package durable protects the files of a state directory. It makes changes of the directory
// survive a power failure, and detects damage to its JSON files.
//
// This package is not covered by the compatibility promise.
package durable

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"

	"github.com/treequorum/dmutex/transport/x/advice"
)

// SyncDir blocks until the names in an open directory are durable. It returns nil if the file
// system cannot sync directories.
func SyncDir(dir *os.File) error {
	err := flush(dir)
	if advice.Is(err, syscall.EINVAL) || errors.Is(err, errors.ErrUnsupported) {
		return nil
	}
	return err
}

// Rename is like [os.Rename] within one directory, but blocks until the new name is durable. The
// caller must have synced the content of the file.
func Rename(from, to string) error {
	dir, err := os.Open(filepath.Dir(to))
	if err != nil {
		return err
	}
	defer func() { _ = dir.Close() }() // Nothing was written through this descriptor.
	if err := os.Rename(from, to); err != nil {
		return err
	}
	return SyncDir(dir)
}
