//go:build !linux

package mss

// limit does nothing, because this system cannot announce a chosen MSS.
func limit(uintptr) {}
