//go:build race

package sim

// underRace shortens the tests: a run has one goroutine, in which the race detector
// finds nothing and takes ten times as long.
const underRace = true
