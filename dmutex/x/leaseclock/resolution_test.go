package leaseclock

import (
	"testing"
	"time"
)

// The shortest TTL of 200 ms leaves little room for a clock that advances in steps.
func TestClockAdvancesInSmallSteps(t *testing.T) {
	smallest := time.Hour
	for range 20 {
		before, after := Now(), Now()
		for after == before {
			after = Now()
		}
		smallest = min(smallest, after-before)
	}
	if smallest <= 0 || smallest > 100*time.Microsecond {
		t.Errorf("the smallest step is %v", smallest)
	}
}
