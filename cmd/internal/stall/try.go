package stall

import (
	"math"
	"runtime"
	"sync"
	"testing"
	"time"
)

const (
	maxAttempts    = 8                     // The limit of attempts for one test.
	stallThreshold = 50 * time.Millisecond // A stall of this length within one second may explain a failure.
	// If the machine paused this long in every attempt, the test is skipped.
	longPause = 750 * time.Millisecond
)

// Try runs f, and runs it again if it fails while the machine is stalling. The test fails if f
// fails without a stall, if f calls [Broken], or if the last attempt fails. As an exception, the
// test is skipped if every attempt suffered a pause of most of a second.
//
// Each attempt has its own t, whose cleanups run when the attempt ends. The effects of t.Setenv and
// t.TempDir last until the whole test ends. f must not use t after it has returned.
func Try(t *testing.T, f func(t testing.TB)) {
	t.Helper()
	least := time.Duration(math.MaxInt64)
	for try := 1; ; try++ {
		w := startMonitor()
		r := run(t, f)
		late := w.end()
		least = min(least, late.pause)
		switch decide(r, late.second, least, try) {
		case passed:
			t.Log(late)
			return
		case retry:
			t.Logf("retrying: attempt %d failed, and %v", try, late)
		case skipped:
			t.SkipNow()
		case inconclusive:
			t.Skipf("no verdict: the machine paused for at least %v in every attempt", least)
		case failed:
			t.Fatalf("attempt %d failed; %v", try, late)
		}
	}
}

// verdict is what Try does after an attempt.
type verdict int

const (
	passed verdict = iota
	retry
	skipped
	inconclusive
	failed
)

// decide returns what Try does after an attempt. late is how long the machine stalled during this
// attempt. least is the shortest of the longest pauses of all attempts so far.
func decide(r *attempt, late, least time.Duration, try int) verdict {
	switch {
	case !r.failed && r.skipped:
		return skipped
	case !r.failed:
		return passed
	case r.broken:
		return failed
	case (late >= stallThreshold || r.excused) && try < maxAttempts:
		return retry
	case least >= longPause:
		return inconclusive
	}
	return failed
}

// run makes one attempt. It uses a new goroutine, because FailNow and SkipNow exit the goroutine.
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

// attempt is the testing.TB that Try passes to one run of the test function. It records failures
// instead of failing the test.
type attempt struct {
	testing.TB

	mu       sync.Mutex
	failed   bool
	skipped  bool
	excused  bool
	broken   bool
	cleanups []func()
}

// Excuse ends an attempt of [Try] that failed because of its environment, for example because
// another process took a port. Try then makes another attempt.
func Excuse(t testing.TB, format string, args ...any) {
	t.Helper()
	if a, ok := t.(*attempt); ok {
		a.mu.Lock()
		a.excused = true
		a.mu.Unlock()
	}
	t.Fatalf(format, args...)
}

// Broken reports a failure that no stall can explain, such as two holders of one lock. The attempt
// continues, but [Try] does not retry it.
func Broken(t testing.TB, format string, args ...any) {
	t.Helper()
	if a, ok := t.(*attempt); ok {
		a.mu.Lock()
		a.broken = true
		a.mu.Unlock()
	}
	t.Errorf(format, args...)
}

// cleanUp runs all cleanups, even if one of them exits the goroutine.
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
