//go:build !linux

package statedir

// Lock does nothing, because only Linux has checkpoints that another node could misuse.
func Lock(string) (unlock func(), err error) { return func() {}, nil }

// ClockID returns an empty string, because the clock cannot be identified on this system.
func ClockID() string { return "" }

// FileID returns an empty string, because files cannot be identified on this system.
func FileID(string) string { return "" }
