package stall

import (
	"flag"
	"runtime"
	"strconv"
	"sync"
	"testing"
)

// Runs is how often a test repeats a scenario in which a command could outlive its lock. A bug that
// shows in half of the runs escapes with a probability of 1 in 4096.
const Runs = 12

// lanes is how many runs of one test overlap. More of them would stall a small machine, because
// each run starts processes that scan all others.
const lanes = 4

// Repeat runs f in [Runs] subtests, and waits for them. Some of the subtests overlap regardless of
// the flag -parallel, so f should mostly wait. f must not call t.Parallel. No further run starts
// after one has failed.
func Repeat(t *testing.T, f func(t *testing.T)) {
	t.Helper()
	var all sync.WaitGroup
	for lane := range lanes {
		all.Go(func() {
			for i := lane; i < Runs && !t.Failed(); i += lanes {
				t.Run(strconv.Itoa(i+1), f)
			}
		})
	}
	all.Wait()
}

// RaiseParallel raises the default of the flag -parallel, for a package whose tests mostly wait.
// Call it from TestMain.
func RaiseParallel() {
	const least = 4
	_ = flag.Set("test.parallel", strconv.Itoa(max(least, runtime.GOMAXPROCS(0)))) // The value is valid.
}
