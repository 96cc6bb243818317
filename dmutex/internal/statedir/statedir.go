// Package statedir implements the file operations on a node's state directory.
package statedir

import (
	"errors"
	"os"
	"path/filepath"
	"runtime"
)

// Replace writes a file durably and atomically. After a power failure, the file has either its old
// or its new content.
func Replace(path string, text []byte) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o750); err != nil {
		return err
	}
	next, err := os.Create(path + ".next")
	if err != nil {
		return err
	}
	_, err = next.Write(text)
	if err := errors.Join(err, next.Sync(), next.Close()); err != nil {
		return err
	}
	if err := os.Rename(next.Name(), path); err != nil {
		return err
	}
	return syncDir(filepath.Dir(path))
}

// Take reads a file and removes it durably. If two processes take the same file, at most one of
// them succeeds. The error matches [os.ErrNotExist] if there is no such file.
func Take(path string) ([]byte, error) {
	text, err := os.ReadFile(path)
	if errors.Is(err, os.ErrNotExist) {
		return nil, err
	}
	return text, errors.Join(err, os.Remove(path), syncDir(filepath.Dir(path)))
}

func syncDir(path string) error {
	if runtime.GOOS == "windows" { // Windows cannot sync a directory.
		return nil
	}
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}
