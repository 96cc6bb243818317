package stall

import (
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestMeterAddsUpOneSecond(t *testing.T) {
	for name, test := range map[string]struct {
		ticks func(m *meter)
		want  time.Duration
	}{
		"in time":       {func(m *meter) { ticks(m, 500, tick) }, 0},
		"little late":   {func(m *meter) { ticks(m, 500, tick+slack-1) }, 0},
		"one pause":     {func(m *meter) { ticks(m, 300, tick); m.add(tick + time.Second); ticks(m, 300, tick) }, time.Second},
		"small ones":    {func(m *meter) { ticks(m, 500, tick+2*time.Millisecond) }, window * 2 * time.Millisecond},
		"far apart":     {func(m *meter) { m.add(2 * tick); ticks(m, window, tick); m.add(3 * tick) }, 2 * tick},
		"not far apart": {func(m *meter) { m.add(2 * tick); ticks(m, window-2, tick); m.add(3 * tick) }, 3 * tick},
	} {
		var m meter
		if test.ticks(&m); m.worst.sumPerSecond != test.want {
			t.Errorf("%s: %v, want %v", name, m.worst, test.want)
		}
	}
}

func TestMeterDistinguishesOnePauseFromManyDelays(t *testing.T) {
	var m meter
	ticks(&m, 50, tick+20*time.Millisecond)
	if want := (lateness{sumPerSecond: time.Second, longestPause: 20 * time.Millisecond}); m.worst != want {
		t.Errorf("%+v, want %+v", m.worst, want)
	}
}

func ticks(m *meter, n int, took time.Duration) {
	for range n {
		m.add(took)
	}
}

func TestNoStallInVirtualTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := startMonitor()
		time.Sleep(10 * time.Second)
		if late := w.end(); late != (lateness{}) {
			t.Errorf("late by %v in virtual time", late)
		}
	})
}

func TestSleepLastsItsDurationWithoutAStall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const want = 5*tick + tick/2
		began := time.Now()
		Sleep(want)
		if took := time.Since(began); took != want {
			t.Errorf("slept for %v, want %v", took, want)
		}
	})
}

func TestSleepUntilReturnsWhenItsConditionHolds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const want = 3 * tick
		began := time.Now()
		SleepUntil(time.Hour, func() bool { return time.Since(began) >= want })
		if took := time.Since(began); took != want {
			t.Errorf("slept for %v, want %v", took, want)
		}
	})
}

func TestRepeatOverlapsItsRuns(t *testing.T) {
	var started atomic.Int32
	const overlapping = min(lanes, Runs)
	all := make(chan struct{})
	Repeat(t, func(t *testing.T) {
		if started.Add(1) == overlapping {
			close(all)
		}
		select {
		case <-all:
		case <-time.After(time.Minute):
			t.Errorf("%d runs have started, want %d", started.Load(), overlapping)
		}
	})
	if int(started.Load()) != Runs {
		t.Errorf("%d runs, want %d", started.Load(), Runs)
	}
}

func TestCleanupsRunInReverseOrder(t *testing.T) {
	var cleaned []int
	result := run(t, func(t testing.TB) {
		t.Cleanup(func() { cleaned = append(cleaned, 1) })
		Timing(t).Cleanup(func() {
			cleaned = append(cleaned, 2)
			runtime.Goexit()
		})
	})
	if result.failed() || !slices.Equal(cleaned, []int{2, 1}) {
		t.Errorf("outcome %+v, cleaned up %v", result, cleaned)
	}
}

func TestAttemptDistinguishesMarkedFailures(t *testing.T) {
	for name, fail := range map[string]func(t testing.TB){
		"Error":   func(t testing.TB) { t.Error("logged") },
		"Errorf":  func(t testing.TB) { t.Errorf("logged %d", 1) },
		"Fail":    func(t testing.TB) { t.Fail() },
		"FailNow": func(t testing.TB) { t.FailNow(); panic("unreachable") },
		"Fatal":   func(t testing.TB) { t.Fatal("logged"); panic("unreachable") },
		"Fatalf":  func(t testing.TB) { t.Fatalf("logged %d", 1); panic("unreachable") },
	} {
		unmarked := run(t, fail)
		if unmarked.worst != finalFailure {
			t.Errorf("%s: %+v, want only a final failure", name, unmarked)
		}
		marked := run(t, func(t testing.TB) { fail(Timing(t)) })
		if marked.worst != timingFailure {
			t.Errorf("%s through Timing: %+v, want only a timing failure", name, marked)
		}
	}
}

func TestFailuresOutsideOfAnAttemptAreFinal(t *testing.T) {
	if Timing(t) != t {
		t.Error("Timing has wrapped a test that Try does not run")
	}
	result := run(t, func(t testing.TB) {
		var ended testing.TB
		run(t, func(t testing.TB) { ended = t })
		ended.Error("logged")
	})
	if result.worst != finalFailure {
		t.Errorf("a failure after the end of its attempt: %+v, want a final failure", result)
	}
}

// tryStalled runs f in Try on a machine with the given stalls. It returns the outcome of the test,
// the number of attempts, and the lines of the retry log.
func tryStalled(t *testing.T, late lateness, f func(t testing.TB, number int)) (result outcome, attempts int, lines []string) {
	t.Helper()
	log := filepath.Join(t.TempDir(), "retries")
	t.Setenv(logVariable, log)
	measure := func() func() lateness {
		return func() lateness { return late }
	}
	result = run(t, func(t testing.TB) {
		try(t, func(t testing.TB) {
			attempts++
			f(t, attempts)
		}, measure)
	})
	text, _ := os.ReadFile(log) // Without a retry, the file does not exist.
	return result, attempts, slices.Collect(strings.Lines(string(text)))
}

func TestOnlyMarkedFailuresAreRetried(t *testing.T) {
	quiet := lateness{sumPerSecond: stallThreshold - 1}
	busy := lateness{sumPerSecond: starvation - 1, longestPause: starvation - 1}
	paused := lateness{sumPerSecond: starvation, longestPause: starvation}
	starved := lateness{sumPerSecond: starvation, longestPause: tick}
	unmarked := func(t testing.TB) { t.Error("two holders") }
	marked := func(t testing.TB) { Timing(t).Error("too late") }
	skip := func(t testing.TB) { t.Skip("a program is missing") }
	inCleanup := func(t testing.TB) { t.Cleanup(func() { unmarked(t) }) }
	type steps = []func(t testing.TB)
	for name, test := range map[string]struct {
		late     lateness
		steps    steps
		failing  int // The steps run in this many attempts. Later attempts pass.
		want     verdict
		attempts int
		lines    int
	}{
		"no failure":               {paused, nil, 0, passed, 1, 0},
		"skipped":                  {paused, steps{skip}, 1, skipped, 1, 0},
		"unmarked":                 {paused, steps{unmarked}, 1, failed, 1, 0},
		"unmarked, then marked":    {paused, steps{unmarked, marked}, 1, failed, 1, 0},
		"marked, then unmarked":    {paused, steps{marked, unmarked}, 1, failed, 1, 0},
		"marked, and in a cleanup": {paused, steps{inCleanup, marked}, 1, failed, 1, 0},
		"unmarked, then skipped":   {paused, steps{unmarked, skip}, 1, failed, 1, 0},
		"marked without a stall":   {quiet, steps{marked}, 1, failed, 1, 0},
		"marked during a stall":    {lateness{sumPerSecond: stallThreshold}, steps{marked}, 2, passed, 3, 2},
		"marked in every attempt":  {busy, steps{marked}, maxAttempts, failed, maxAttempts, maxAttempts - 1},
		"paused in every attempt":  {paused, steps{marked}, maxAttempts, skipped, maxAttempts, maxAttempts},
		"starved in every attempt": {starved, steps{marked}, maxAttempts, skipped, maxAttempts, maxAttempts},
		"unmarked while starved":   {starved, steps{unmarked}, 1, failed, 1, 0},
	} {
		result, attempts, lines := tryStalled(t, test.late, func(t testing.TB, number int) {
			if number > test.failing {
				return
			}
			for _, step := range test.steps {
				step(t)
			}
		})
		got := decide(result, 0, 0, maxAttempts)
		if got != test.want || attempts != test.attempts || len(lines) != test.lines {
			t.Errorf("%s: verdict %d after %d attempts with the log %q, want %d after %d with %d lines",
				name, got, attempts, lines, test.want, test.attempts, test.lines)
		}
	}
}

func TestUnmarkedFailureInTheLastAttemptIsAVerdict(t *testing.T) {
	result, _, _ := tryStalled(t, lateness{sumPerSecond: time.Hour, longestPause: time.Hour}, func(t testing.TB, number int) {
		Timing(t).Error("too late")
		if number == maxAttempts {
			t.Error("two holders")
		}
	})
	if result.worst != finalFailure || result.skipped {
		t.Errorf("%+v, want a final failure", result)
	}
}

func TestLogNamesTheTestTheAssertionAndTheStall(t *testing.T) {
	_, _, lines := tryStalled(t, lateness{sumPerSecond: 3 * time.Second, longestPause: time.Second}, func(t testing.TB, _ int) {
		Timing(t).Fatalf("too\n%s", "late")
	})
	if len(lines) != maxAttempts {
		t.Fatalf("the log is %q, want %d lines", lines, maxAttempts)
	}
	for event, line := range map[string]string{"retry: ": lines[0], "no verdict: ": lines[maxAttempts-1]} {
		for _, want := range []string{event, t.Name(), `"too\nlate"`, "up to 3s"} {
			if !strings.Contains(line, want) {
				t.Errorf("the line %q does not contain %q", line, want)
			}
		}
	}
}
