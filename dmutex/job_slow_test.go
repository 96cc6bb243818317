//go:build slow

package dmutex

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"
)

// No tick is skipped or repeated, whatever the job's duration, the lease TTL and the clock of c.
func TestJobRunsEachMinute(t *testing.T) {
	for name, c := range map[string]struct {
		ttl, job, skew time.Duration
		failures       int
	}{
		"a long job":           {ttl: 10 * time.Second, job: 40 * time.Second},
		"a long lease TTL":     {ttl: 40 * time.Second, job: time.Second},
		"a clock 30 s ahead":   {ttl: 10 * time.Second, skew: 30 * time.Second},
		"a clock 90 s behind":  {ttl: 10 * time.Second, skew: -90 * time.Second},
		"a clock a year ahead": {ttl: 10 * time.Second, skew: 365 * day, failures: 10},
	} {
		t.Run(name, func(t *testing.T) {
			atSiteWithTTL(t, c.ttl, "", func(t *testing.T, s *site) {
				s.walls["c"] = c.skew
				s.do("found abc abc, wait")
				runs, errs := s.follow(schedule{10, time.Minute, 20 * time.Second, func(int) error { time.Sleep(c.job); return nil }})
				if len(runs) != 10 || len(errs["a"])+len(errs["b"]) > 0 || len(errs["c"]) != c.failures {
					t.Errorf("the job ran at %v with the errors %v, want 10 runs and %d errors on c", runs, errs, c.failures)
				}
				for _, err := range errs["c"] {
					wantError(t, err, ErrClocksDisagree, "correct the clock")
				}
			})
		})
	}
}

// The calls that pile up behind a hung job cause one more run, and each of them warns once.
func TestJobThatHangsRunsOnceMore(t *testing.T) {
	for _, outcome := range []error{nil, errors.New("failed")} {
		atSiteWithTTL(t, time.Minute, "found abc abc, wait", func(t *testing.T, s *site) {
			runs, _ := s.follow(schedule{26, time.Minute, 20 * time.Second, func(run int) error {
				if run > 0 {
					return nil
				}
				time.Sleep(25*time.Minute + 10*time.Second)
				return outcome
			}})
			if len(runs) != 2 {
				t.Errorf("after the outcome %v, the job ran at %v, want twice", outcome, runs)
			}
			// The holder does not wait, and the three calls of the last tick wait for only 10
			// seconds.
			if got := strings.Count(s.log.String(), "check whether the holder hangs"); got != 25*3-1 {
				t.Errorf("got %d warnings, want one for each call that waited for longer than the window", got)
			}
		})
	}
}

// A host is partitioned from just before the first night's tick.
func TestJobRunsEachNightDespiteAPartition(t *testing.T) {
	for _, length := range []time.Duration{15 * time.Hour, 30 * time.Hour} {
		atSiteWithTTL(t, MaxLeaseTTL, "found abc abc, wait", func(t *testing.T, s *site) {
			s.net.SetOffline("c", true)
			time.AfterFunc(length, func() { s.net.SetOffline("c", false) })
			runs, errs := s.follow(schedule{ticks: 3, period: day, window: day / 2})
			for i := range runs {
				runs[i] = runs[i].Truncate(time.Hour)
			}
			if !slices.Equal(runs, []time.Duration{0, day, 2 * day}) || len(errs) > 0 {
				t.Errorf("with a partition of %v, the job ran at %v with the errors %v, want once each night", length, runs, errs)
			}
		})
	}
}

func TestJobGivesUpAfterSevenDaysAndItsRecordExpires(t *testing.T) {
	atSiteWithTTL(t, MaxLeaseTTL, "found a a, wait", func(t *testing.T, s *site) {
		s.wantRun("a", true)
		lease, began := mustLock(t, s.at("a").Mutex("job")), time.Now()
		_, err := s.at("a").DoOnce(t.Context(), "job", day/2, nil)
		if wantError(t, err, ErrBusy, "deadline exceeded"); time.Since(began) != 7*day {
			t.Errorf("DoOnce waited for %v, want 7 days", time.Since(began))
		}
		mustUnlock(t, lease)
		for want := 1; want >= 0; want-- {
			time.Sleep(day/2 - time.Hour)
			if jobs, err := s.at("a").Jobs(t.Context()); err != nil || len(jobs) != want {
				t.Errorf("after %v, Jobs returned %+v and %v, want %d", time.Since(began), jobs, err, want)
			}
		}
	})
}
