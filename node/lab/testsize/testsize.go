// Package testsize keeps a plain "go test" fast. A test that takes more than about a second has a
// short form, or is skipped. The build tag slow gives each test its full size, and also adds the
// files that have this tag. The tag full does only the former, for systems on which those files do
// not run.
package testsize

import (
	"runtime/debug"
	"testing"
)

// Of returns short in a plain "go test", and full otherwise.
func Of[T any](short, full T) T {
	if Full {
		return full
	}
	return short
}

// First returns the first n cases in a plain "go test", and all cases otherwise.
func First[T any](n int, cases []T) []T { return Of(cases[:n], cases) }

// SkipUnlessFull skips a test that has no short form.
func SkipUnlessFull(t testing.TB) {
	t.Helper()
	if !Full {
		t.Skip("this test takes seconds: run it with -tags slow")
	}
}

// CollectRarely makes garbage collections less frequent. Tests in virtual time have small heaps,
// and otherwise spend about a quarter of their time on collections. Call it from TestMain.
func CollectRarely() { debug.SetGCPercent(400) }
