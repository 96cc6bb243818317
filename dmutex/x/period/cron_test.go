package period

import (
	"testing"
	"time"

	robfig "github.com/robfig/cron/v3"
)

func TestStepsOfDaysEndAsInKubernetes(t *testing.T) {
	for _, days := range []string{"1/2", "01/2", "1/3", "0/2", "4/3", "mon/2", "2,5/2", "6/1", "1-5/2", "*/3"} {
		p, err := Parse("0 3 * * " + days)
		theirs, _ := robfig.ParseStandard("0 3 * * " + days)
		for tick := time.Date(2027, 1, 3, 12, 0, 0, 0, time.UTC); tick.Month() == time.January; tick = theirs.Next(tick) {
			if _, end := p.Bounds(tick); err != nil || !end.Add(maxEarly).Equal(theirs.Next(tick)) {
				t.Fatalf("%s: the period of %v ends at %v, want %v (error: %v)", days, tick, end, theirs.Next(tick), err)
			}
		}
	}
}
