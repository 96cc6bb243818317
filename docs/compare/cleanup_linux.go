package main

import (
	"errors"
	"os"
	"slices"
)

// A cleanup lists the functions that remove what has been created.
type cleanup []func() error

func (c *cleanup) add(f func() error) { *c = append(*c, f) }

// run calls all functions, the latest first.
func (c *cleanup) run() (err error) {
	for _, f := range slices.Backward(*c) {
		err = errors.Join(err, f())
	}
	return err
}

// tempDir creates a directory in parent, or in the default directory if parent is empty.
func tempDir(parent string, undo *cleanup) (string, error) {
	dir, err := os.MkdirTemp(parent, "dmutex-compare-")
	if err == nil {
		undo.add(func() error { return os.RemoveAll(dir) })
	}
	return dir, err
}
