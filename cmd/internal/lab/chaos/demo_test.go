package chaos

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// runDemo runs the demo on a fake cluster, and returns its report and its events.
func runDemo(t *testing.T, f *fakeCluster, length time.Duration) (*Report, []Event) {
	t.Helper()
	var events []Event
	report, err := Demo(t.Context(), f, DemoOptions{For: length, TTL: f.ttl}, func(e Event) { events = append(events, e) })
	if err != nil {
		t.Fatal(err)
	}
	return report, events
}

func TestDemoKillsTheHolderAndThenTheRoot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		report, events := runDemo(t, newFakeCluster(7, ""), 20*time.Second)
		if err := report.Err(); err != nil {
			t.Error(err)
		}
		const root = "n04"
		var holder, firstVictim string
		var killed, restarted []string
		for _, e := range events {
			switch e.Kind {
			case Acquired:
				holder = e.Node
			case Granted:
				if e.Node != holder || !slices.Equal(e.Members, []string{root, holder}) {
					t.Errorf("%s holds the lock, and the event is %+v; want the grants that the holder reports", holder, e)
				}
			case Killed:
				if killed = append(killed, e.Node); len(killed) == 1 {
					firstVictim = holder
				}
			case Restarted:
				restarted = append(restarted, e.Node)
			}
		}
		if want := []string{firstVictim, root}; !slices.Equal(killed, want) || !slices.Equal(restarted, want) {
			t.Errorf("killed %v and restarted %v, want %v", killed, restarted, want)
		}
	})
}

func TestDemoReportsEachStepOfALease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, events := runDemo(t, newFakeCluster(3, ""), 6*time.Second)
		var kinds []EventKind
		for _, e := range events {
			if e.Node == "n01" || e.Node == "" {
				kinds = append(kinds, e.Kind)
			}
		}
		want := []EventKind{Started, Requested, Acquired, Granted, Released, Requested}
		if len(kinds) < len(want) || !slices.Equal(kinds[:len(want)], want) {
			t.Errorf("the events of n01 are %v, want them to begin with %v", kinds, want)
		}
	})
}

func TestDemoFailsOnAnOverlap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		// The first kill comes after a fifth of the run, which must be in the middle of a lease. A kill
		// at the instant of a handoff may hit a holder that has finished, and cause no overlap.
		f := newFakeCluster(3, "a kill frees the lock")
		lease := f.ttl * 3 / 10
		report, _ := runDemo(t, f, 5*(4*lease+lease/2))
		if !errors.Is(report.Err(), ErrVerdict) || report.Overlaps == 0 {
			t.Errorf("the verdict is %v, want an overlap", report.Err())
		}
	})
}
