package stall

import (
	"math"
	"runtime"
	"sync"
	"testing"
	"time"
)

const (
	tries   = 8                      // of a test, at most
	excuse  = 50 * time.Millisecond  // a machine that was late by this within a second may be why it failed
	nothing = 750 * time.Millisecond // one that paused for this long each time shows nothing
)

// Try runs a test, and again while it fails and the machine stood still meanwhile. It
// fails when a run on a machine that did not fails, one that is [Broken], or the last one; it
// skips the test when the machine stood still for most of a second at once in each.
//
// Each run has its own t: its clean-ups are done when it ends, but what t.Setenv sets and
// t.TempDir makes stays for the next one. f may not use t once it has returned.
func Try(t *testing.T, f func(t testing.TB)) {
	t.Helper()
	least := time.Duration(math.MaxInt64)
	for try := 1; ; try++ {
		w := startWatch()
		r := run(t, f)
		late := w.end()
		least = min(least, late.pause)
		switch judge(r, late.second, least, try) {
		case over:
			t.Log(late)
			return
		case again:
			t.Logf("again: run %d failed, and %v", try, late)
		case skipped:
			t.SkipNow()
		case nothingShown:
			t.Skipf("no verdict: this machine stands still again and again, each time for %v or more", least)
		case failed:
			t.Fatalf("run %d failed; %v", try, late)
		}
	}
}

// verdict is what to do after a run.
type verdict int

const (
	over verdict = iota
	again
	skipped
	nothingShown
	failed
)

// judge decides after a run during which the machine was late; in each so far it paused for
// as long as the least.
func judge(r *attempt, late, least time.Duration, try int) verdict {
	switch {
	case !r.failed && r.skipped:
		return skipped
	case !r.failed:
		return over
	case r.broken:
		return failed
	case (late >= excuse || r.excused) && try < tries:
		return again
	case least >= nothing:
		return nothingShown
	}
	return failed
}

// run does one run, on a goroutine of its own, which may end early.
func run(t testing.TB, f func(t testing.TB)) *attempt {
	a := &attempt{TB: t}
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer a.cleanUp()
		f(a)
	}()
	<-done
	return a
}

// attempt is the t of one run: what fails in it is logged only.
type attempt struct {
	testing.TB

	mu       sync.Mutex
	failed   bool
	skipped  bool
	excused  bool
	broken   bool
	cleanups []func()
}

// Excuse ends a run of [Try] that failed for something else that is nobody's fault, as a
// port that another process has taken meanwhile; then there is another one.
func Excuse(t testing.TB, format string, args ...any) {
	t.Helper()
	if a, ok := t.(*attempt); ok {
		a.mu.Lock()
		a.excused = true
		a.mu.Unlock()
	}
	t.Fatalf(format, args...)
}

// Broken fails a run of [Try] for what no pause of a machine excuses, as two holders at
// once: there is no other one. The test goes on.
func Broken(t testing.TB, format string, args ...any) {
	t.Helper()
	if a, ok := t.(*attempt); ok {
		a.mu.Lock()
		a.broken = true
		a.mu.Unlock()
	}
	t.Errorf(format, args...)
}

// cleanUp does all clean-ups, also after one that ends the goroutine.
func (a *attempt) cleanUp() {
	a.mu.Lock()
	n := len(a.cleanups)
	if n == 0 {
		a.mu.Unlock()
		return
	}
	f := a.cleanups[n-1]
	a.cleanups = a.cleanups[:n-1]
	a.mu.Unlock()
	defer a.cleanUp()
	f()
}

// Cleanup implements [testing.TB].
func (a *attempt) Cleanup(f func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.cleanups = append(a.cleanups, f)
}

// Fail implements [testing.TB].
func (a *attempt) Fail() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.failed = true
}

// Failed implements [testing.TB].
func (a *attempt) Failed() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.failed
}

// FailNow implements [testing.TB].
func (a *attempt) FailNow() { a.Fail(); runtime.Goexit() }

// Error implements [testing.TB].
func (a *attempt) Error(args ...any) { a.Helper(); a.Log(args...); a.Fail() }

// Errorf implements [testing.TB].
func (a *attempt) Errorf(format string, args ...any) {
	a.Helper()
	a.Logf(format, args...)
	a.Fail()
}

// Fatal implements [testing.TB].
func (a *attempt) Fatal(args ...any) { a.Helper(); a.Log(args...); a.FailNow() }

// Fatalf implements [testing.TB].
func (a *attempt) Fatalf(format string, args ...any) {
	a.Helper()
	a.Logf(format, args...)
	a.FailNow()
}

// SkipNow implements [testing.TB].
func (a *attempt) SkipNow() {
	a.mu.Lock()
	a.skipped = true
	a.mu.Unlock()
	runtime.Goexit()
}

// Skip implements [testing.TB].
func (a *attempt) Skip(args ...any) { a.Helper(); a.Log(args...); a.SkipNow() }

// Skipf implements [testing.TB].
func (a *attempt) Skipf(format string, args ...any) {
	a.Helper()
	a.Logf(format, args...)
	a.SkipNow()
}

// Skipped implements [testing.TB].
func (a *attempt) Skipped() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.skipped
}
