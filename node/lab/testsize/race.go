//go:build race

package testsize

// Race reports whether the race detector is enabled, which makes a test up to ten times slower.
const Race = true
