//go:build !linux

package runner

// Processes cannot observe processes on this system, so a lease lasts only while it is renewed.
type Processes struct{}

// StartTime returns 0, which means that the process is not visible.
func (Processes) StartTime(int) uint64 { return 0 }

// Alive returns false.
func (Processes) Alive(int, uint64) bool { return false }

// GroupAlive returns false.
func (Processes) GroupAlive(int, uint64) bool { return false }

// HasChild returns false.
func (Processes) HasChild(int) bool { return false }
