//go:build !windows

package advice

import "syscall"

// equivalents returns nothing, because this system uses the error numbers of POSIX.
func equivalents(syscall.Errno) []syscall.Errno { return nil }

// forSystem returns the empty string, because the general advice applies to this system.
func forSystem(error) string { return "" }
