//go:build !unix

package runner

import (
	"context"
	"errors"
)

// Processes cannot observe processes on this system, so a lease lasts only while it is renewed.
type Processes struct{}

// Check returns nil, because no protection on this system depends on observing processes.
func (Processes) Check() error { return nil }

// StartTime returns 0, which means that the process is not visible.
func (Processes) StartTime(int) uint64 { return 0 }

// Namespace returns 0, which means that the PID namespace is unknown.
func (Processes) Namespace() uint64 { return 0 }

// Alive returns false.
func (Processes) Alive(int, uint64) bool { return false }

// GroupMember returns false.
func (Processes) GroupMember(int, uint64) (pid int, running bool) { return 0, false }

// Child returns false.
func (Processes) Child(int) (pid int, running bool) { return 0, false }

// AwaitExit returns [errors.ErrUnsupported].
func (Processes) AwaitExit(context.Context, int) error { return errors.ErrUnsupported }
