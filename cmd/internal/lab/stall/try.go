package stall

import (
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/treequorum/dmutex/node/lab/testsize"
)

const (
	maxAttempts    = 8                     // The limit of attempts for one test.
	stallThreshold = 50 * time.Millisecond // A stall of this length within one second may explain a failure.
	// A machine that stalls this long within one second is starved. One pause or many short delays
	// can add up to this time.
	starvation = 750 * time.Millisecond
	// logVariable can name a file. Try appends a line to it for each retry, and for each test that
	// ends without a verdict, because go test hides the log of a test that does not fail.
	logVariable = "TEST_RETRY_LOG"
)

// Try runs f. Every failure of f is final, with one exception: Try runs f again if f has failed
// through [Timing] while the machine was stalling. It never does so if the attempt or its cleanups
// have also failed in another way.
//
// The test fails if the last attempt fails. However, it is skipped without a verdict if no failure
// was final and the machine was starved in every attempt. A plain "go test" skips it at once; see
// [testsize.LeaveToCI].
//
// Each attempt has its own t, whose cleanups run when the attempt ends. The effects of t.Setenv and
// t.TempDir last until the whole test ends. f must not use t after it has returned.
func Try(t *testing.T, f func(t testing.TB)) {
	t.Helper()
	testsize.LeaveToCI(t)
	try(t, f, func() func() lateness { return startMonitor().end })
}

// try implements Try. The function measure starts to measure stalls, and returns a function that
// ends the measurement.
func try(t testing.TB, f func(t testing.TB), measure func() (end func() lateness)) {
	t.Helper()
	log := os.Getenv(logVariable)
	leastLate := time.Duration(math.MaxInt64)
	for number := 1; ; number++ {
		end := measure()
		result := run(t, f)
		late := end()
		leastLate = min(leastLate, late.sumPerSecond)
		summary := fmt.Sprintf("attempt %d failed with %s; %v", number, result.describe(), late)
		switch decide(result, late.sumPerSecond, leastLate, number) {
		case passed:
			t.Log(late)
			return
		case retry:
			report(t, log, "retry", summary)
		case skipped:
			t.SkipNow()
		case inconclusive:
			report(t, log, "no verdict", summary)
			t.Skipf("the machine stalled for at least %v in every attempt", leastLate)
		case failed:
			t.Fatalf("attempt %d failed; %v", number, late)
		}
	}
}

// report logs an event of a test. It also appends the event to the file log, unless log is empty.
func report(t testing.TB, log, event, summary string) {
	t.Helper()
	t.Logf("%s: %s", event, summary)
	if log == "" {
		return
	}
	file, err := os.OpenFile(log, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	program := strings.TrimSuffix(filepath.Base(os.Args[0]), ".test")
	// The line is a single write, so the lines of concurrent tests do not interleave.
	_, err = fmt.Fprintf(file, "%s: %s %s: %s\n", event, program, t.Name(), summary)
	err = errors.Join(err, file.Close())
	if err != nil {
		t.Fatal(err)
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

// decide returns what Try does after the attempt with the given number. late is how long the
// machine stalled during this attempt. leastLate is the minimum of late over all attempts so
// far.
func decide(o outcome, late, leastLate time.Duration, number int) verdict {
	switch {
	case !o.failed() && o.skipped:
		return skipped
	case !o.failed():
		return passed
	case o.worst == finalFailure:
		return failed
	case late < stallThreshold:
		return failed
	case number < maxAttempts:
		return retry
	case leastLate >= starvation:
		return inconclusive
	}
	return failed
}
