package period

import (
	"testing"
	"time"

	"github.com/treequorum/dmutex/node/lab/pins"
)

// Two versions that disagree about the bounds of a period can both run its job.
func TestFormatsArePinned(t *testing.T) {
	current := make(pins.Set)
	at := time.Date(2027, 3, 17, 4, 56, 7, 0, time.FixedZone("", 45*60))
	for _, text := range []string{
		"1s", "30s", "15m", "6h", "1d", "hourly", "daily", "weekly", "monthly", "daily UTC", "0 3 * * 1-5", "*/7 * 1 * 0",
		"@hourly", "@daily", "@midnight", "@weekly", "@monthly", "@yearly", "@annually",
	} {
		p, err := Parse(text)
		if err != nil {
			t.Fatal(err)
		}
		start, end := p.Bounds(at)
		current[text] = []any{start.Format(time.RFC3339Nano), end.Format(time.RFC3339Nano), p.Span()}
	}
	pins.Check(t, current)
}
