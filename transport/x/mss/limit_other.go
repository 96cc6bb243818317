//go:build !linux

package mss

// limit does nothing, because this system cannot announce a chosen MSS.
func limit(uintptr) {}

// bindFreely does nothing, because this system binds only its own addresses.
func bindFreely(uintptr) {}
