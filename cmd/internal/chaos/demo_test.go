package chaos

import (
	"errors"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// runDemo runs the demo on a fake cluster, and returns its report and its story.
func runDemo(t *testing.T, f *fakeCluster, length time.Duration) (*Report, string) {
	t.Helper()
	var story strings.Builder
	log := func(_ time.Duration, text string) { story.WriteString(text + "\n") }
	report, err := Demo(t.Context(), f, DemoOptions{For: length, TTL: f.ttl, Log: log})
	if err != nil {
		t.Fatal(err)
	}
	return report, story.String()
}

func TestDemoKillsTheHolderAndThenTheRoot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeCluster(7, "")
		report, story := runDemo(t, f, 20*time.Second)
		if err := report.Err(); err != nil {
			t.Error(err)
		}
		const root = "n04"
		match := regexp.MustCompile(`(n\d+) holds the lock .*\nKILL -9 (n\d+), which holds the lock.*\n` +
			`.* s after (n\d+) was killed\n(?s:.*)RESTART (n\d+)\.(?s:.*)KILL -9 ` + root + `(?s:.*)RESTART ` + root).FindStringSubmatch(story)
		if match == nil || match[1] != match[2] || match[1] != match[3] || match[1] != match[4] {
			t.Errorf("want the holder and then %s to be killed and restarted:\n%s", root, story)
		}
	})
}

func TestDemoFailsOnAnOverlap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		report, story := runDemo(t, newFakeCluster(3, "a kill frees the lock"), 6*time.Second)
		if !errors.Is(report.Err(), ErrVerdict) || !strings.Contains(story, "OVERLAP") {
			t.Errorf("the verdict is %v, want an overlap:\n%s", report.Err(), story)
		}
	})
}
