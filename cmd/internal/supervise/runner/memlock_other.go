//go:build !linux

package runner

// LockMemory does nothing, because this system has no cgroups.
func LockMemory() {}
