package stall

import (
	"runtime"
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
		if test.ticks(&m); m.worst.second != test.want {
			t.Errorf("%s: %v, want %v", name, m.worst, test.want)
		}
	}
}

func TestMeterDistinguishesOnePauseFromManyDelays(t *testing.T) {
	var m meter
	ticks(&m, 50, tick+20*time.Millisecond)
	if want := (lateness{second: time.Second, pause: 20 * time.Millisecond}); m.worst != want {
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

// A failed attempt does not fail t. Its cleanups run in reverse order.
func TestAttemptRecordsItsOutcomeWithoutFailingTheTest(t *testing.T) {
	var cleaned []int
	good := run(t, func(t testing.TB) {
		t.Cleanup(func() { cleaned = append(cleaned, 1) })
		t.Cleanup(func() { cleaned = append(cleaned, 2); runtime.Goexit() })
	})
	if good.failed || len(cleaned) != 2 || cleaned[0] != 2 {
		t.Errorf("failed %v, cleaned up %v", good.failed, cleaned)
	}
	for name, f := range map[string]func(t testing.TB){
		"Error":  func(t testing.TB) { t.Error("logged") },
		"Errorf": func(t testing.TB) { t.Errorf("logged %d", 1) },
		"Fail":   func(t testing.TB) { t.Fail() },
		"Fatal":  func(t testing.TB) { t.Fatal("logged"); panic("unreachable") },
		"Fatalf": func(t testing.TB) { t.Fatalf("logged %d", 1); panic("unreachable") },
		"late":   func(t testing.TB) { t.Cleanup(func() { t.Error("logged") }) },
	} {
		if r := run(t, f); !r.failed || !r.Failed() || r.skipped {
			t.Errorf("%s: failed %v, skipped %v", name, r.failed, r.skipped)
		}
	}
	if r := run(t, func(t testing.TB) { Excuse(t, "logged"); panic("unreachable") }); !r.failed || !r.excused {
		t.Errorf("Excuse: failed %v, excused %v", r.failed, r.excused)
	}
	if r := run(t, func(t testing.TB) { Broken(t, "logged") }); !r.failed || !r.broken {
		t.Errorf("Broken: failed %v, broken %v", r.failed, r.broken)
	}
	for name, f := range map[string]func(t testing.TB){
		"Skip": func(t testing.TB) { t.Skip("logged") }, "Skipf": func(t testing.TB) { t.Skipf("logged") }, "SkipNow": func(t testing.TB) { t.SkipNow() },
	} {
		if r := run(t, f); r.failed || !r.Skipped() {
			t.Errorf("%s: failed %v, skipped %v", name, r.failed, r.skipped)
		}
	}
}

func TestVerdict(t *testing.T) {
	for name, test := range map[string]struct {
		r           *attempt
		late, least time.Duration
		try         int
		want        verdict
	}{
		"passed":                      {&attempt{}, time.Hour, time.Hour, 1, passed},
		"skipped":                     {&attempt{skipped: true}, 0, 0, 1, skipped},
		"failed on a quiet machine":   {&attempt{failed: true}, stallThreshold - 1, stallThreshold - 1, 1, failed},
		"failed and stalled":          {&attempt{failed: true}, stallThreshold, stallThreshold, maxAttempts - 1, retry},
		"excused":                     {&attempt{failed: true, excused: true}, 0, 0, 1, retry},
		"excused too often":           {&attempt{failed: true, excused: true}, 0, 0, maxAttempts, failed},
		"broken on any machine":       {&attempt{failed: true, broken: true, excused: true}, time.Hour, time.Hour, 1, failed},
		"the last time":               {&attempt{failed: true}, time.Hour, longPause - 1, maxAttempts, failed},
		"stalled each time":           {&attempt{failed: true}, longPause, longPause, maxAttempts, inconclusive},
		"quiet after it stalled":      {&attempt{failed: true}, stallThreshold - 1, stallThreshold - 1, 2, failed},
		"failed, then skipped itself": {&attempt{failed: true, skipped: true}, stallThreshold - 1, 0, 1, failed},
	} {
		if got := decide(test.r, test.late, test.least, test.try); got != test.want {
			t.Errorf("%s: verdict %d, want %d", name, got, test.want)
		}
	}
}
