//go:build !linux

package statedir

// LacksBirthTimes returns false, because Stat promises no birth times on this system.
func (*OS) LacksBirthTimes() bool { return false }

// CheckDurability returns nil, because the kind of the file system is not known on this system.
func (*OS) CheckDurability() error { return nil }

// Check implements [Disk]. It only checks that the directory exists.
func (d *OS) Check() error {
	_, err := d.Stat(".")
	return err
}

// RestoreOwner does nothing on this system.
func (*OS) RestoreOwner() error { return nil }

// Stat implements [Disk]. It only checks that the file exists.
func (d *OS) Stat(name string) (FileInfo, error) {
	return FileInfo{}, d.use(name, func(dir *directory) error {
		_, err := dir.root.Stat(name)
		return err
	})
}

// ClockID returns an empty string, because the clock cannot be identified on this system.
func ClockID() string { return "" }
