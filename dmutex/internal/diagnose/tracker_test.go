package diagnose

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/problem"
)

func TestConditionWarnsAfterItsDelayAndResolvesAfterADoublingQuietPeriod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var got []string
		began := time.Now()
		tracker := newTracker(func(e status.Event) { got = append(got, fmt.Sprint(e.Kind, " at ", time.Since(began))) })
		// The condition is present during the first ten seconds of each minute.
		for second := range 120 {
			if second%60 <= 10 {
				tracker.observe("b", problem.New(problem.Slow, ""), 5*time.Second, status.Event{})
			}
			tracker.sweep()
			time.Sleep(time.Second)
		}
		want := []string{"warning at 5s", "resolved at 30s", "warning at 1m5s", "resolved at 1m50s"}
		if !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}
