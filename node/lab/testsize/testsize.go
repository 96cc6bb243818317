// Package testsize keeps a plain "go test" fast, and independent of the machine's speed. A test
// that needs more than half a second of processor time has a short form, or is skipped. A test that
// could fail on a slow machine is skipped too.
//
// The build tag slow runs the skipped tests, gives each test its full size, and adds the files that
// have this tag. The tag full does the same without adding those files, because they do not run on
// all systems. The tags acceptance and kubernetes imply the tag full.
package testsize

import (
	"errors"
	"fmt"
	"os"
	"runtime"
	"runtime/debug"
	"strings"
	"testing"
)

// listVariable can name a file, in which [LeaveToCI] lists the tests that it skips.
const listVariable = "TEST_LEFT_TO_CI"

// Of returns short in a plain "go test", and full otherwise.
func Of[T any](short, full T) T {
	if Full {
		return full
	}
	return short
}

// First returns the first n cases in a plain "go test", and all cases otherwise.
func First[T any](n int, cases []T) []T { return Of(cases[:n], cases) }

// SkipUnlessFull skips a test that takes seconds. Unlike with [LeaveToCI], the script .ci/run runs
// the test only if it names the test.
func SkipUnlessFull(t testing.TB) {
	t.Helper()
	if !Full {
		t.Skip("this test takes seconds: run it with -tags slow")
	}
}

// LeaveToCI skips a test in a plain "go test", because the test depends on real time or needs much
// processor time. The script .ci/run finds these tests by itself, and runs them at their full size.
func LeaveToCI(t testing.TB) {
	t.Helper()
	if _, isBenchmark := t.(*testing.B); Full || isBenchmark {
		return
	}
	if list := os.Getenv(listVariable); list != "" {
		if err := appendTest(list, t.Name()); err != nil {
			t.Fatal(err)
		}
	}
	t.Skip("this test needs real time or much processor time: run it with -tags slow")
}

// appendTest adds a line to a list, with the top-level name of a test, a tab, and the directory of
// its package.
func appendTest(list, name string) error {
	dir, err := os.Getwd()
	if err != nil {
		return err
	}
	file, err := os.OpenFile(list, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	topLevel, _, _ := strings.Cut(name, "/")
	// The line is a single write, so the lines of concurrent tests do not interleave.
	_, err = fmt.Fprintf(file, "%s\t%s\n", topLevel, dir)
	return errors.Join(err, file.Close())
}

// UseOneProcessor runs a plain "go test" on one processor, unless the flag -cpu is set. Goroutines
// in virtual time mostly wake each other, so a further processor only spins, and adds a quarter to
// the processor time. Call it from TestMain.
func UseOneProcessor() {
	if !Full {
		runtime.GOMAXPROCS(1)
	}
}

// CollectRarely makes garbage collections less frequent. Tests in virtual time have small heaps,
// and otherwise spend about a quarter of their time on collections. Call it from TestMain.
func CollectRarely() { debug.SetGCPercent(400) }
