//go:build !linux

package statedir

import "os"

// Lock implements [Disk]. It only creates the directory. On this system, nothing but the node's
// port excludes a second process with the same settings.
func (d OS) Lock() (unlock func(), err error) { return func() {}, d.create() }

// CheckLocking returns nil, because Lock promises nothing on this system.
func (OS) CheckLocking() error { return nil }

// LacksBirthTimes returns false, because Stat promises no birth times on this system.
func (OS) LacksBirthTimes() bool { return false }

// Check implements [Disk]. It only checks that the directory exists.
func (d OS) Check() error {
	_, err := os.Stat(string(d))
	return err
}

// RestoreOwner does nothing on this system.
func (OS) RestoreOwner() {}

// Stat implements [Disk]. It only checks that the file exists.
func (d OS) Stat(name string) (FileInfo, error) {
	_, err := os.Stat(d.Path(name))
	return FileInfo{}, err
}

// ClockID returns an empty string, because the clock cannot be identified on this system.
func ClockID() string { return "" }
