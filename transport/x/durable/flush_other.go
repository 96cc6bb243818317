//go:build !windows

package durable

import "os"

func flush(dir *os.File) error { return dir.Sync() }
