//go:build race

package dmutex

// underRace reports whether the race detector is enabled.
const underRace = true
