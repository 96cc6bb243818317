//go:build !linux

package systemd

import "github.com/treequorum/dmutex/transport/x/sockets"

// Ports keeps no ports, because this system has no systemd.
type Ports struct{}

// InheritPorts returns the zero value.
func InheritPorts(Notifier) *Ports { return &Ports{} }

// Keep returns listen.
func (*Ports) Keep(listen sockets.ListenFunc) sockets.ListenFunc { return listen }

// ReleaseUnused does nothing.
func (*Ports) ReleaseUnused() {}
