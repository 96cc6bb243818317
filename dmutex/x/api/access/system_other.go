//go:build !linux && !darwin

package access

import (
	"context"
	"errors"
	"net"
)

const (
	// HasSockets reports whether the API can use Unix sockets on this operating system.
	HasSockets = false
	// SystemDir appears only in messages on this operating system.
	SystemDir = "/run/dmutex"
)

func mayCreateSystemDir() bool { return false }

// IsSystemDirForeign reports false on this operating system.
func IsSystemDirForeign() bool { return false }

// CheckSocket fails on this operating system.
func CheckSocket(string) error { return errors.ErrUnsupported }

// ListenSocket fails on this operating system.
func ListenSocket(string) (Socket, error) { return nil, errors.ErrUnsupported }

// DialSocket fails on this operating system.
func DialSocket(context.Context, string) (net.Conn, error) { return nil, errors.ErrUnsupported }
