//go:build !linux

package runner

// nesting does nothing on this system. On Windows, all descendants end with the command anyway. On
// macOS, the command of a nested lock is out of reach.
type nesting struct{}

func (*nesting) close(nestedKind) bool { return true }

func (*nesting) release() {}

func joinNesting(int) error { return nil }
