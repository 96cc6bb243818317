package job

import (
	"cmp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
	"github.com/treequorum/dmutex/dmutex/x/period"
	"github.com/treequorum/dmutex/dmutex/x/wallclock"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

// history plays the calls of one job, each of whose runs succeeds.
type history struct {
	stored        status.Value
	runs          []time.Time
	isShortOfRoom bool
	zoneIsChosen  bool
}

func (h *history) call(t *testing.T, text string, at time.Time, schedulerZones ...string) (wire.BeginResponse, error) {
	t.Helper()
	d, err := NewDecision("job", wire.BeginRequest{Period: text, SchedulerZones: schedulerZones, ZoneIsChosen: h.zoneIsChosen, Asked: at, Now: at})
	if err != nil {
		t.Fatal(err)
	}
	d.lease, d.host, d.members, d.cluster.IsShortOfRoom = at.String(), "h", wallclock.At(at), h.isShortOfRoom
	response, next, err := d.decideUnpaused(h.stored)
	if next != nil {
		h.stored = *next
	}
	if response.Run {
		record, _ := decodeJobRecord(h.stored.Data)
		record.Runs[0].State = status.JobSucceeded
		h.stored.Data, h.runs = record.encode(), append(h.runs, at)
	}
	return response, err
}

// ticks returns the times from March 1 on at which a scheduler fires. Most zones change their clocks then.
func ticks(t *testing.T, text string, days int) (all []time.Time) {
	t.Helper()
	p, err := period.Parse(text)
	if err != nil {
		t.Fatal(err)
	}
	first := march(t, "1 00:00")
	for _, at := p.Bounds(first); at.Before(first.AddDate(0, 0, days)); _, at = p.Bounds(at) {
		all = append(all, at.Add(11*time.Second))
	}
	return all
}

// Three hosts start one line by their own clocks. The host that has run the job dies on the tenth day.
func TestZonesOfHostsNeitherRepeatNorStopAJob(t *testing.T) {
	zones := []string{"UTC", "America/Los_Angeles", "Asia/Tokyo", "Europe/Berlin", "Pacific/Chatham"}
	for _, line := range [][2]string{{"0 3 * * *", "daily"}, {"0 3 * * *", "0 3 * * *"}, {"0 * * * *", "daily"}} {
		for i := range testsize.First(1, zones) {
			type start struct {
				at   time.Time
				zone string
			}
			var starts []start
			for _, zone := range slices.Concat(zones, zones)[i : i+3] {
				for _, at := range ticks(t, line[0]+" "+zone, 31) {
					starts = append(starts, start{at, zone})
				}
			}
			slices.SortStableFunc(starts, func(a, b start) int { return a.at.Compare(b.at) })
			h, last, dead := new(history), "", ""
			for _, s := range starts {
				if dead == "" && s.at.After(march(t, "10 00:00")) {
					dead = last
				}
				if s.zone == dead {
					continue
				}
				if response, err := h.call(t, line[1]+" "+s.zone, s.at); err != nil {
					t.Fatal(err)
				} else if response.Run {
					last = s.zone
				}
			}
			for k := 2; k < len(h.runs); k++ { // The first run may be late in its period.
				if gap := h.runs[k].Sub(h.runs[k-1]); gap < 23*time.Hour && line[0] != "0 * * * *" || gap > 48*time.Hour {
					t.Errorf("%q from %s: runs at %v and %v", line, zones[i], h.runs[k-1], h.runs[k])
				}
			}
			if len(h.runs) < 30 || len(h.runs) > 33 {
				t.Errorf("%q from %s: %d runs in 31 days", line, zones[i], len(h.runs))
			}
		}
	}
}

// A caller that cannot name its zone sends only the offset of each reading.
func TestChangeOfClocksWithoutAZoneNameSkipsNothing(t *testing.T) {
	testsize.LeaveToCI(t)
	for _, line := range [][2]string{{"0 6 * * *", "0 6 * * *"}, {"0 0 * * *", "daily"}, {"0 0 1 * *", "monthly"}, {"0 */6 * * *", "0 */6 * * *"}} {
		h := new(history)
		for _, at := range ticks(t, line[0]+" Europe/Berlin", 370) {
			if response, err := h.call(t, line[1], at.In(time.FixedZone(at.Zone()))); !response.Run {
				t.Errorf("%q at %v: %+v, %v", line, at, response, err)
			}
		}
	}
}

func TestHourlyCallsWithAChosenZoneNeverFail(t *testing.T) {
	for _, text := range []string{"daily UTC", "monthly UTC", "0 9-17 * * * Asia/Tokyo"} {
		for _, zone := range []string{"Europe/Berlin", "Europe/London"} {
			h := &history{zoneIsChosen: true}
			for _, at := range ticks(t, "0 * * * * "+zone, testsize.Of(4, 40))[23:] {
				if _, err := h.call(t, text, at, zone); err != nil {
					t.Errorf("%q in %s at %v: %v", text, zone, at, err)
				}
			}
		}
	}
}

// Each tick of a scheduler runs the job, or fails with a period under which every tick does.
func TestZoneOfTheSchedulerSkipsNothingInSilence(t *testing.T) {
	zones := testsize.First(2, []string{"UTC", "America/New_York", "Asia/Kolkata", "Australia/Sydney"})
	for _, line := range [][2]string{{"0 10-14/2 * * 1-5"}, {"30 9,17 * * *"}, {"*/20 8-9 * * *"}, {"0 3 * * 1,2"}, {"30 19 * * *", "daily"}} {
		if line[1] == "" {
			line[1] = line[0]
		}
		for _, scheduler := range zones {
			for _, own := range zones {
				h, all := new(history), ticks(t, line[0]+" "+scheduler, testsize.Of(10, 60))
				for _, at := range all {
					response, err := h.call(t, line[1]+" "+own, at, scheduler, own)
					if err == nil && !response.Run || err != nil && (own == scheduler || !strings.Contains(err.Error(), "'"+line[1]+" "+scheduler+"'")) {
						t.Fatalf("%q by %s, read in %s, at %v: %+v, %v", line, scheduler, own, at, response, err)
					}
					if _, standby := h.call(t, line[1]+" "+own, at.Add(3*time.Second), scheduler, own); (standby == nil) != (err == nil) {
						t.Fatalf("%q by %s, read in %s, at %v: a standby gets %v", line, scheduler, own, at, standby)
					}
				}
			}
		}
	}
}

// Debian's cron ignores CRON_TZ, and a host may ask often to catch up. Both lines skip no run.
func TestUnusedZoneOfASchedulerFailsNoCall(t *testing.T) {
	for _, line := range [][2]string{{"0 10-14/2 * * 1-5", "0 10-14/2 * * 1-5"}, {"*/10 * * * *", "daily"}, {"0 * * * *", "0 3 * * *"}} {
		h := new(history)
		for _, at := range ticks(t, line[0]+" UTC", 10) {
			if _, err := h.call(t, line[1]+" UTC", at, "America/New_York"); err != nil {
				t.Errorf("%q at %v: %v", line, at, err)
			}
		}
	}
}

func TestRegularJobStaysListedForAYear(t *testing.T) {
	for _, tt := range []struct {
		runs          int
		isShortOfRoom bool
		days          int
	}{{1, false, 7}, {2, false, 365}, {2, true, 7}} {
		h := &history{isShortOfRoom: tt.isShortOfRoom}
		for _, at := range ticks(t, "daily UTC", 5)[:tt.runs] {
			h.call(t, "daily UTC", at)
		}
		job := Read("job", h.stored.Data, time.Time{}).Job
		UpdateOverdue(&job, h.stored.Expires.Add(-time.Second))
		if got := h.stored.Expires.Sub(job.Overdue); got != time.Duration(tt.days)*24*time.Hour || job.State != status.JobOverdue {
			t.Errorf("%+v: the job is %s for %v", tt, job.State, got)
		}
	}
}

// A scheduler such as node-cron has a zone of its own, which the environment does not show.
func TestUnknownZoneOfASchedulerSkipsNothingInSilence(t *testing.T) {
	lines := [][2]string{{"30 9,17 * * *"}, {"0 10-14/2 * * 1-5"}, {"*/20 8-9 * * *"}, {"0 3 * * 1,2"}, {"30 18 * * *", "daily"}}
	zones := []string{"America/Chicago", "America/Toronto", "Europe/Paris", "Asia/Colombo", "Australia/Melbourne", "Asia/Jerusalem"}
	skips := 0
	for _, line := range lines {
		schedule := cmp.Or(line[1], line[0])
		for _, zone := range testsize.First(1, zones) {
			h := new(history)
			for _, at := range ticks(t, line[0]+" "+zone, testsize.Of(15, 366)) {
				response, err := h.call(t, schedule+" UTC", at, "UTC")
				listed := Read("job", h.stored.Data, at).Job.Warning
				isExplained := strings.Contains(response.Warning, "--once '"+schedule+" ") && listed != ""
				if err != nil || !response.Run && !isExplained {
					t.Fatalf("%q by %s, at %v: got %+v and %v, and the job's warning %q", line, zone, at, response, err, listed)
				}
				if !response.Run {
					skips++
				}
			}
		}
	}
	if skips == 0 {
		t.Error("no call was skipped")
	}
}

func TestSuggestedPeriodEndsTheSkipsAndTheWarning(t *testing.T) {
	const schedule = "0 10,14 * * *"
	h, text, zones := new(history), schedule+" UTC", []string{"UTC"}
	skips := 0
	for _, at := range ticks(t, schedule+" America/Chicago", 60) {
		if response, _ := h.call(t, text, at, zones...); !response.Run {
			skips++
			_, line, _ := strings.Cut(response.Warning, "--once '")
			text, zones = strings.TrimSuffix(line, "'"), nil
		}
	}
	if job := Read("job", h.stored.Data, time.Time{}).Job; skips != 1 || text != schedule+" America/Chicago" || job.Warning != "" {
		t.Errorf("after %d skips, the period is %q, and the job warns: %q", skips, text, job.Warning)
	}
}

// The caller asks each hour for a year. It never fails, runs once in each period, and is silent if it names its zone.
func TestCallerThatPollsIsOnlyWarned(t *testing.T) {
	for schedule, runs := range map[string]int{"daily": 365, "0 9,17 * * *": 730, "weekly": 52} {
		for _, zones := range [][]string{{"Europe/Berlin"}, nil} {
			h, warnings := new(history), 0
			for _, at := range ticks(t, "hourly UTC", testsize.Of(8, 365)) {
				response, err := h.call(t, schedule+" Europe/Berlin", at, zones...)
				if err != nil || response.Warning != "" && zones == nil {
					t.Fatalf("%q at %v: got %+v and %v", schedule, at, response, err)
				}
				warnings += min(1, len(response.Warning))
			}
			if want := runs * testsize.Of(8, 365) / 365; len(h.runs) < want || len(h.runs) > want+2 {
				t.Errorf("%q: %d runs, want %d", schedule, len(h.runs), want)
			}
			t.Logf("%q with the zones %v: %d warnings", schedule, zones, warnings)
		}
	}
}
