//go:build linux

package stack

import (
	"cmp"
	"flag"
	"fmt"
	"os"
	"runtime"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/node/lab/testseed"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

var (
	seeds        = flag.Uint64("seeds", testsize.Of[uint64](1, 4), "the number of consecutive seeds to run")
	runFor       = flag.Duration("for", 0, "start no further seed after this time (default: no limit)")
	omit         = flag.String("omit", "", "the faults, workloads and variants to omit, separated by commas")
	onlyOverload = flag.Bool("overload", false, "give each seed the run with an overload, and no other")
	showTrace    = flag.Bool("show-trace", false, "print the trace even if a run finds nothing")
)

// realTimeLimit ends a run in which virtual time does not advance.
const realTimeLimit = time.Minute

func TestWholeStack(t *testing.T) {
	eachSeed(t, func(t *testing.T, seed uint64) {
		tr := &trace{seed: seed}
		if !*onlyOverload {
			runTrace(t, tr, (*simulation).run)
		}
		if tr.enables("overload") || *onlyOverload {
			runTrace(t, &trace{seed: seed}, (*simulation).runOverload)
		}
	})
}

// eachSeed runs the seeds that the flags ask for.
func eachSeed(t *testing.T, run func(*testing.T, uint64)) {
	t.Helper()
	first := testseed.New(t)
	began := time.Now()
	var started atomic.Uint64
	var workers sync.WaitGroup
	for range runtime.GOMAXPROCS(0) {
		workers.Go(func() {
			for *runFor == 0 || time.Since(began) < *runFor {
				i := started.Add(1) - 1
				if i >= *seeds {
					return
				}
				t.Run(fmt.Sprint(i), func(t *testing.T) { run(t, first+i) })
			}
		})
	}
	workers.Wait()
	t.Logf("%d seeds in %.1f s", min(started.Load(), *seeds), time.Since(began).Seconds())
}

// runTrace runs one simulation, and reports its findings. It also reports a run that never ends.
func runTrace(t *testing.T, tr *trace, run func(*simulation)) {
	tr.test = t.Name()
	startSignalHandling()
	done := make(chan struct{})
	defer close(done)
	go tr.watchProgress(done)
	defer func() {
		if p := recover(); p != nil { // The bubble panics if a goroutine remains.
			tr.abort(p)
		}
		if findings := tr.summary(); findings != "" {
			t.Errorf("%[1]s\n%[2]s\n%[1]s", findings, tr) // A log may lose either end.
		} else if *showTrace {
			t.Log(tr)
		}
	}()
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(tr.startTime()))
		defer time.AfterFunc(cmp.Or(tr.limit, virtualTimeLimit), func() { tr.abort("the run does not end") }).Stop()
		run(newSimulation(t, tr, dir))
	})
}

// watchProgress aborts a run whose trace stays at one instant. A slow machine does not cause that.
func (tr *trace) watchProgress(done <-chan struct{}) {
	for {
		before := tr.latest.Load()
		select {
		case <-done:
			return
		case <-time.After(realTimeLimit):
		}
		if tr.latest.Load() == before {
			tr.abort("virtual time does not advance")
		}
	}
}

// abort ends the test binary with the trace and the stacks of all goroutines.
func (tr *trace) abort(reason any) {
	fmt.Fprintf(os.Stderr, "%s\n%s\n", tr, tr.summary())
	debug.SetTraceback("all")
	panic(fmt.Sprintf("%v; %s", reason, tr.replay()))
}
