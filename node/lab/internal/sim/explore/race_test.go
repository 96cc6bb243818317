//go:build race

package explore

// underRace shortens the tests. A search uses one goroutine, so the race detector finds nothing and
// makes it ten times slower.
const underRace = true
