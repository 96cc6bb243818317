package option

import (
	"testing"
	"time"
)

func TestDurationsWithDays(t *testing.T) {
	for text, want := range map[string]time.Duration{ // Zero means that the text is invalid.
		"90s": 90 * time.Second, "30d": 30 * day, "1d12h": 36 * time.Hour, "0d1s": time.Second, "3650d": maxDays * day,
		"": 0, "0": 0, "0d": 0, "d": 0, "30": 0, "-1s": 0, "-1d": 0, "1d-1h": 0, "1.5d": 0, "1h1d": 0, "3650d1s": 0, "65535d": 0, "87601h": 0,
	} {
		var v Days
		if err := v.Set(text); time.Duration(v) != want || (err == nil) != (want > 0) {
			t.Errorf("%q: got %v and %v, want %v", text, time.Duration(v), err, want)
		}
	}
}
