//go:build !linux

package dmutex

// Other systems do not name their clock, so no node there goes on from a memory file.

func lockFolder(string) (unlock func(), err error) { return func() {}, nil }

func clockName() string { return "" }

func fileIdentity(string) string { return "" }
