package chaos

import (
	"context"
	"encoding/json"
	"encoding/xml"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

// runFake runs a fake cluster with the default workload in virtual time.
func runFake(t *testing.T, f *fakeCluster, o Options) *Report {
	t.Helper()
	o.Workers, o.Locks = DefaultWorkers, DefaultLocks
	report, err := Run(t.Context(), f, o)
	if err != nil {
		t.Fatal(err)
	}
	return report
}

func TestRunPassesACorrectCluster(t *testing.T) {
	testsize.LeaveToCI(t)
	synctest.Test(t, func(t *testing.T) {
		f := newFakeCluster(7, "")
		rtt := 10 * time.Millisecond
		r := runFake(t, f, Options{For: 2 * time.Minute, TTL: f.ttl, Seed: 1, RTT: rtt, Values: true})
		if err := r.Err(); err != nil {
			t.Fatalf("%v\n%s", err, r.Text())
		}
		if r.Total < 200 || len(r.Faults) != len(Kinds()) || r.Skipped > 0 {
			t.Errorf("%d faults of %d kinds, %d skipped; want at least 200 of %d kinds, 0 skipped", r.Total, len(r.Faults), r.Skipped, len(Kinds()))
		}
		if v := r.Values; v.Sum <= v.Swaps || v.Sum > v.Swaps+v.Unknown {
			t.Errorf("the counters are %+v, want a sum that includes some swaps with an unknown outcome", v)
		}
		if r.Expired != 0 {
			t.Errorf("%d workers finished after their deadline, want none", r.Expired)
		}
		if a := r.Availability; a.Quorate < a.Seconds/3 || a.Seconds != 120 {
			t.Errorf("%d of %d seconds were quorate, want at least a third of 120", a.Quorate, a.Seconds)
		}
		for way, l := range f.links {
			if l != (lab.Link{Delay: rtt / 2}) {
				t.Errorf("at the end the link %v is %+v, want only the delay of half the round trip", way, l)
			}
		}
		for _, word := range []string{"kill", "shutdown", "stop", "continue", "start"} {
			if !slices.Contains(f.calls, word) {
				t.Errorf("the run never called %s", word)
			}
		}
		if f.resets == 0 {
			t.Error("no connection was reset")
		}
		checkSVG(t, r)
		if !strings.Contains(r.Text(), "\nPASS\n") {
			t.Errorf("the text has no PASS:\n%s", r.Text())
		}
	})
}

// checkSVG checks that the SVG is well-formed and has a title for each fault.
func checkSVG(t *testing.T, r *Report) {
	t.Helper()
	svg := r.SVG()
	titles := strings.Count(svg, "<title>")
	if titles < r.Total {
		t.Errorf("the SVG has %d shades, want one for each of %d faults at least", titles, r.Total)
	}
	d := xml.NewDecoder(strings.NewReader(svg))
	for {
		if _, err := d.Token(); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			t.Fatalf("the SVG is not well-formed: %v", err)
		}
	}
}

// Each check must fail for its own defect, and no other check may fail.
func TestRunDetectsEachDefect(t *testing.T) {
	testsize.LeaveToCI(t)
	for defect, want := range map[string]string{
		"a kill frees the lock": "overlaps",
		"tokens":                "fencing tokens",
		"stuck":                 "no lock with a token within",
		"tokens stall":          "no lock with a token within",
		"values stall":          "could not increment",
		"rare":                  "a lock was held in",
		"never caches":          "no node cached",
		"values in memory":      "not linearizable",
		"leak":                  "goroutines",
	} {
		t.Run(defect, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFakeCluster(5, defect)
				r := runFake(t, f, Options{
					For: time.Minute, TTL: f.ttl, Seed: 3, Cached: defect == "never caches", Values: strings.HasPrefix(defect, "values"),
				})
				err, other := r.Err(), func(failure string) bool { return !strings.Contains(failure, want) }
				if !errors.Is(err, ErrVerdict) || slices.ContainsFunc(r.Failures, other) {
					t.Errorf("the verdict is %v, want only failures that say %q", err, want)
				}
				if !strings.Contains(r.Text(), "FAIL: ") {
					t.Errorf("the text has no FAIL:\n%s", r.Text())
				}
			})
		})
	}
}

func TestSameSeedInjectsSameFaults(t *testing.T) {
	counts := func() (faults map[Kind]int) {
		synctest.Test(t, func(t *testing.T) {
			f := newFakeCluster(5, "")
			faults = runFake(t, f, Options{For: 30 * time.Second, TTL: f.ttl, Seed: 9}).Faults
		})
		return faults
	}
	a, _ := json.Marshal(counts())
	b, _ := json.Marshal(counts())
	if string(a) != string(b) {
		t.Errorf("the same seed gave the faults %s and %s", a, b)
	}
}

func TestRunEndsWithItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeCluster(3, "")
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		if _, err := Run(ctx, f, Options{For: time.Minute, TTL: f.ttl, Workers: 1, Locks: 1}); !errors.Is(err, ErrInterrupted) {
			t.Errorf("got %v, want ErrInterrupted", err)
		}
	})
}

// Invalid options and a target that cannot start produce an error instead of a report.
func TestRunWithoutAVerdict(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeCluster(3, "")
		f.nodes["n02"].up = true // This makes Start fail.
		if _, err := Run(t.Context(), f, Options{For: time.Minute, TTL: f.ttl, Workers: 1, Locks: 1}); err == nil || !strings.Contains(err.Error(), "n02") {
			t.Errorf("got %v, want an error that names n02", err)
		}
	})
	for name, o := range map[string]Options{
		"too many workers":  {For: time.Minute, TTL: time.Second, Workers: MaxWorkers + 1, Locks: 1},
		"too many locks":    {For: time.Minute, TTL: time.Second, Workers: 1, Locks: MaxLocks + 1},
		"a long round trip": {For: time.Minute, TTL: time.Second, Workers: 1, Locks: 1, RTT: time.Second},
		"too short":         {For: time.Second, TTL: time.Second, Workers: 1, Locks: 1},
	} {
		if _, err := Run(t.Context(), newFakeCluster(3, ""), o); err == nil {
			t.Errorf("%s: no error", name)
		}
	}
}
