//go:build !linux

package sockets

// limitSegments does nothing, because this system cannot announce a chosen MSS.
func limitSegments(uintptr) {}

// bindFreely does nothing, because this system binds only its own addresses.
func bindFreely(uintptr) {}
