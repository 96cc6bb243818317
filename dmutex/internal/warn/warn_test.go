package warn

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestConditionWarnsAfterItsDelayAndResolvesAfterADoublingQuietPeriod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var got []string
		began := time.Now()
		tracker := NewTracker(func(text string) { got = append(got, fmt.Sprint(text, " at ", time.Since(began))) })
		// The condition is present during the first ten seconds of each minute.
		for second := range 120 {
			if second%60 <= 10 {
				tracker.Observe("key", 5*time.Second, "warning", "resolved")
			}
			tracker.Sweep()
			time.Sleep(time.Second)
		}
		want := []string{"warning at 5s", "resolved at 30s", "warning at 1m5s", "resolved at 1m50s"}
		if !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}
