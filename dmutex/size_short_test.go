//go:build !slow || race

package dmutex

// fullSize reports whether long tests run all their rounds. They only do so with the build tag
// slow, and never under the race detector, which needs few rounds to find a race.
const fullSize = false
