//go:build race

package sim

// underRace shortens the tests. A run uses one goroutine, so the race detector finds nothing and
// makes it ten times slower.
const underRace = true
