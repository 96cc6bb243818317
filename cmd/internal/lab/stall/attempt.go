package stall

import (
	"fmt"
	"runtime"
	"strings"
	"sync"
	"testing"
)

// Timing marks an assertion as one about timing: [Try] may retry a failure that is reported through
// the result. Outside of Try, Timing returns t.
//
// Mark only what a stalled machine can do to a correct program: exceed an upper bound on elapsed
// time, lose a lease, or let a call time out. Never mark a check of safety, such as one for two
// holders or for a command that runs without its lock. A marked failure must not prevent such a
// check either, if the same bug could cause both.
func Timing(t testing.TB) testing.TB {
	a, ok := t.(*attempt)
	if !ok {
		return t
	}
	return &attempt{TB: a.TB, record: a.record, marked: true}
}

// severity orders the failures of an attempt by how much they restrict a retry.
type severity int

const (
	noFailure     severity = iota
	timingFailure          // An assertion that is marked with Timing has failed.
	finalFailure           // An unmarked assertion has failed.
)

// outcome describes how an attempt has ended.
type outcome struct {
	worst    severity // The most severe failure.
	skipped  bool
	messages []string // The messages of the failures.
}

func (o outcome) failed() bool { return o.worst != noFailure }

// describe returns the beginning of each message, on one line.
func (o outcome) describe() string { return fmt.Sprintf("%.300q", o.messages) }

// record is the state that the marked and the unmarked view of an attempt share.
type record struct {
	mu sync.Mutex
	outcome
	cleanups []func()
	ended    bool
}

// attempt is the testing.TB that Try passes to one run of the test function. It records failures
// instead of failing the test.
type attempt struct {
	testing.TB
	*record

	marked bool // Timing has returned this view of the attempt.
}

// run makes one attempt. It uses a new goroutine, because FailNow and SkipNow exit the goroutine.
func run(t testing.TB, f func(t testing.TB)) outcome {
	a := &attempt{TB: t, record: new(record)}
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer a.cleanUp()
		f(a)
	}()
	<-done
	a.mu.Lock()
	defer a.mu.Unlock()
	a.ended = true
	return a.outcome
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

// logFailure logs the message of a failure, and adds it to the outcome.
func (a *attempt) logFailure(message string) {
	a.Helper()
	a.Log(message)
	a.mu.Lock()
	defer a.mu.Unlock()
	a.messages = append(a.messages, message)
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
	switch {
	case a.marked:
		a.worst = max(a.worst, timingFailure)
	case a.ended: // A goroutine has outlived its attempt, and Try no longer reads the outcome.
		a.TB.Fail()
	default:
		a.worst = finalFailure
	}
}

// Failed implements [testing.TB].
func (a *attempt) Failed() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.failed()
}

// FailNow implements [testing.TB].
func (a *attempt) FailNow() {
	a.Fail()
	runtime.Goexit()
}

// Error implements [testing.TB].
func (a *attempt) Error(args ...any) {
	a.Helper()
	a.logFailure(strings.TrimSuffix(fmt.Sprintln(args...), "\n"))
	a.Fail()
}

// Errorf implements [testing.TB].
func (a *attempt) Errorf(format string, args ...any) {
	a.Helper()
	a.Error(fmt.Sprintf(format, args...))
}

// Fatal implements [testing.TB].
func (a *attempt) Fatal(args ...any) {
	a.Helper()
	a.Error(args...)
	runtime.Goexit()
}

// Fatalf implements [testing.TB].
func (a *attempt) Fatalf(format string, args ...any) {
	a.Helper()
	a.Errorf(format, args...)
	runtime.Goexit()
}

// SkipNow implements [testing.TB].
func (a *attempt) SkipNow() {
	a.mu.Lock()
	a.skipped = true
	a.mu.Unlock()
	runtime.Goexit()
}

// Skip implements [testing.TB].
func (a *attempt) Skip(args ...any) {
	a.Helper()
	a.Log(args...)
	a.SkipNow()
}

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
