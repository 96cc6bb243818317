package chaos

import (
	"strings"
	"testing"
	"time"
)

func TestMixedLeasesAreChecked(t *testing.T) {
	lease := func(from, to time.Duration, token uint64, slot int) mixedLease {
		return mixedLease{Finished{from, to, token}, token == 0, slot}
	}
	for want, added := range map[string]map[string]mixedLease{
		"":                {},
		"shared: the":     {sharedLock: lease(25, 28, 0, 0)},
		"semaphore: the":  {semaphoreLock: lease(1, 2, 9, 1)},
		"slot:0} overlap": {semaphoreLock: lease(1, 2, 9, 0)},
		"had 3 holders":   {semaphoreLock: lease(6, 7, 1, 3)},
		"follows the":     {sharedLock: lease(40, 50, 5, 0)},
		"overlap":         {sharedLock: lease(12, 13, 4, 0)},
		"follows the tok": {semaphoreLock: lease(40, 50, 8, 1)},
	} {
		m := &mixed{sets: 1, leases: map[string][]mixedLease{
			sharedLock:    {lease(0, 10, 0, 0), lease(5, 20, 0, 0), lease(20, 30, 5, 0)},
			semaphoreLock: {lease(0, 10, 8, 1), lease(5, 20, 3, 2)},
		}}
		for lock, l := range added {
			m.leases[lock] = append(m.leases[lock], l)
		}
		report := &Report{OK: true}
		m.check(report)
		if got := strings.Join(report.Failures, "; "); report.OK != (want == "") || !strings.Contains(got, want) {
			t.Errorf("with %+v: got the failures %q, want %q", added, got, want)
		}
	}
}
