package period

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"
	_ "time/tzdata"

	"github.com/treequorum/dmutex/node/lab/testsize"
)

func mustParse(t *testing.T, text string) Period {
	t.Helper()
	p, err := Parse(text)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func TestParseRefusesWithTheAcceptedForms(t *testing.T) {
	for _, text := range []string{
		"", "nightly", "7h", "48h", "168h", "744h", "2d", "0", "0s", "-1h", "500ms", "1.5s", "@reboot", "CRON_TZ= daily", "CRON_TZ=UTC daily UTC",
		"0 3 * *", "60 3 * * *", "0 3 * * 8", "*/0 * * * *", "0-60/70 * * * *", "*/70/2 * * * *", "0 3 L * *", "H 3 * * *", ", 3 * * *", "TZ=UTC 0 3 * *",
		"0 25-1 * * *", "0 3 5-0 * *", "0 3 30 2 *", "0 3 31 4,6 *", "0 3 * * * Mars/Olympus", "0 3 * * * UTC UTC",
		"daily Local", "daily Mars/Olympus", "daily ../../etc/passwd", "daily UTC UTC", strings.Repeat("0", MaxBytes) + "1h",
	} {
		if _, err := Parse(text); err == nil || !strings.Contains(err.Error(), "hourly, daily, weekly, monthly, ever") {
			t.Errorf("%q: got %v, want an error that lists the forms", text, err)
		}
	}
}

func TestBounds(t *testing.T) {
	for _, c := range []struct{ period, at, start, end string }{
		{"daily UTC", "2027-03-04T23:59:49Z", "2027-03-03T23:59:50Z", "2027-03-04T23:59:50Z"},
		{"daily UTC", "2027-03-04T23:59:50Z", "2027-03-04T23:59:50Z", "2027-03-05T23:59:50Z"},
		{"daily", "2027-03-04T03:00:00+09:00", "2027-03-03T23:59:50+09:00", "2027-03-04T23:59:50+09:00"},
		{"30 23 * * * UTC", "2027-03-04T00:10:00Z", "2027-03-03T23:29:50Z", "2027-03-04T23:29:50Z"},
		{"weekly UTC", "2027-01-03T12:00:00Z", "2026-12-27T23:59:50Z", "2027-01-03T23:59:50Z"}, // This is a Sunday.
		{"monthly UTC", "2028-02-29T12:00:00Z", "2028-01-31T23:59:50Z", "2028-02-29T23:59:50Z"},
		{"0 6 1 * * UTC", "2027-03-01T05:00:00Z", "2027-02-01T05:59:50Z", "2027-03-01T05:59:50Z"},
		{"hourly Asia/Kolkata", "2027-03-04T03:00:00Z", "2027-03-04T07:59:50+05:30", "2027-03-04T08:59:50+05:30"},
		{"20 * * * * UTC", "2027-03-04T03:00:00Z", "2027-03-04T02:19:50Z", "2027-03-04T03:19:50Z"},
		{"4s UTC", "2027-03-04T03:00:00Z", "2027-03-04T02:59:59Z", "2027-03-04T03:00:03Z"},
		{"30 2 * * * Europe/Berlin", "2027-03-28T03:00:00+02:00", "2027-03-28T01:59:50+01:00", "2027-03-29T02:29:50+02:00"},
		{"30 2 * * * Europe/Berlin", "2027-10-31T02:10:00+01:00", "2027-10-31T02:29:50+02:00", "2027-11-01T02:29:50+01:00"},
		{"0 3 * * mon-fri UTC", "2027-01-03T12:00:00Z", "2027-01-01T02:59:50Z", "2027-01-04T02:59:50Z"},
		{"0  3\t* * 7 UTC", "2027-01-03T12:00:00Z", "2027-01-03T02:59:50Z", "2027-01-10T02:59:50Z"},
		{"0 3 13 * 5 UTC", "2027-01-09T12:00:00Z", "2027-01-08T02:59:50Z", "2027-01-13T02:59:50Z"},  // Either field suffices.
		{"0 3 */2 * 5 UTC", "2027-01-09T12:00:00Z", "2027-01-09T02:59:50Z", "2027-01-11T02:59:50Z"}, // For Kubernetes, it does here too.
		{"CRON_TZ=UTC @weekly", "2027-01-03T12:00:00Z", "2027-01-02T23:59:50Z", "2027-01-09T23:59:50Z"},
		{"*/60 */24 1 */12 * UTC", "2027-03-04T03:00:00Z", "2026-12-31T23:59:50Z", "2027-12-31T23:59:50Z"},
		{"5-9/10,30 * * * * UTC", "2027-03-04T03:10:00Z", "2027-03-04T03:04:50Z", "2027-03-04T03:29:50Z"},
		{"0 3 29 2 * UTC", "2100-01-01T00:00:00Z", "2096-02-29T02:59:50Z", "2104-02-29T02:59:50Z"},
		{"*/15 * * * * Europe/Berlin", "2027-10-31T02:10:00+01:00", "2027-10-31T02:59:50+02:00", "2027-10-31T02:14:50+01:00"},
		{"ever", "2027-03-04T03:00:00Z", "0001-01-01T00:00:00Z", "0001-01-01T00:00:00Z"},
	} {
		at, _ := time.Parse(time.RFC3339, c.at)
		start, end := mustParse(t, c.period).Bounds(at)
		if got, want := start.Format(time.RFC3339)+" "+end.Format(time.RFC3339), c.start+" "+c.end; got != want {
			t.Errorf("%s at %s: got %s, want %s", c.period, c.at, got, want)
		}
	}
}

// Each instant belongs to one period. The zones change their clocks at midnight, by half an hour,
// by two hours, and once by a whole day.
func TestPeriodsPartitionTime(t *testing.T) {
	testsize.LeaveToCI(t)
	zones := []string{"Europe/Berlin", "America/Santiago", "America/Havana", "Australia/Lord_Howe", "Antarctica/Troll", "Pacific/Apia"}
	for _, zone := range zones {
		for _, length := range []string{"30m", "90m", "2h", "3h", "daily", "30 2 * * *", "30 23 * * *", "*/20 * * * 0,6", "weekly", "30 0 1 * *"} {
			p := mustParse(t, length+" "+zone)
			for _, year := range []int{2011, 2040} {
				_, start := p.Bounds(time.Date(year, 1, 1, 0, 0, 0, 0, time.UTC))
				for start.Year() <= year {
					_, end := p.Bounds(start)
					for _, at := range []time.Time{start, start.Add(end.Sub(start) / 2), end.Add(-1)} {
						if s, e := p.Bounds(at); !s.Equal(start) || !e.Equal(end) || !end.After(start) {
							t.Fatalf("%s %s: %v is in [%v, %v), want [%v, %v)", length, zone, at, s, e, start, end)
						}
					}
					start = end
				}
			}
		}
	}
}

// Three hosts call for each tick of a year. A call runs the job unless an earlier run belongs to
// its period.
func TestAYearOfTicks(t *testing.T) {
	const hour = time.Hour
	for _, c := range []struct {
		period       string
		at, from, to time.Duration // The time of the first tick, and the range of the callers' delays.
		catchUp      time.Duration // After each tenth tick, a further caller is this late.
		needsCron    bool
	}{
		{period: "daily America/Los_Angeles", at: 3 * hour, catchUp: 15 * hour},
		{period: "daily Europe/London"},
		{period: "daily Europe/Berlin", at: 150 * time.Minute},
		{period: "daily Europe/Berlin", at: 6 * hour, to: 12 * hour},
		{period: "daily UTC", to: 20 * hour},
		{period: "6h Europe/London"},
		{period: "hourly Asia/Kolkata", from: -5 * time.Second, to: 5 * time.Second},
		{period: "hourly America/New_York"},
		{period: "15m UTC", to: 10 * time.Minute},
		{period: "daily UTC", at: 1410 * time.Minute, to: hour, needsCron: true},
		{period: "30 23 * * * Europe/London", at: 1410 * time.Minute, to: hour},
		{period: "daily UTC", at: 3 * hour, catchUp: 22 * hour, needsCron: true},
		{period: "0 3 * * * Europe/Berlin", at: 3 * hour, catchUp: 22 * hour},
		{period: "30 2 * * * Europe/Berlin", at: 150 * time.Minute},
	} {
		type call struct {
			at   time.Time
			tick int
		}
		p, random := mustParse(t, c.period), rand.New(rand.NewPCG(1, 1))
		runs := make([]int, 365*day/p.span)
		var calls []call
		for i := range runs {
			since := c.at + time.Duration(i)*p.span
			tick := time.Date(2027, 1, 1, 0, 0, int(since/time.Second), 0, p.zone)
			if p.span <= hour {
				tick = time.Date(2027, 1, 1, 0, 0, 0, 0, p.zone).Add(since)
			}
			for range 3 {
				calls = append(calls, call{tick.Add(c.from + time.Duration(random.Int64N(int64(max(time.Second, c.to-c.from))))), i})
			}
			if c.catchUp > 0 && i%10 == 0 {
				calls = append(calls, call{tick.Add(c.catchUp), i})
			}
		}
		slices.SortFunc(calls, func(a, b call) int { return a.at.Compare(b.at) })
		var last time.Time
		for _, call := range calls {
			if start, _ := p.Bounds(call.at); last.Before(start) {
				last = call.at
				runs[call.tick]++
			}
		}
		wrong := len(slices.DeleteFunc(runs, func(n int) bool { return n == 1 }))
		if (wrong > 0) != c.needsCron {
			t.Errorf("%+v: %d ticks were missed or repeated", c, wrong)
		}
	}
}

func TestSpanIsTheShortestGap(t *testing.T) {
	for text, want := range map[string]time.Duration{
		"* * * * *": time.Minute, "0 10,14,18 * * *": 4 * time.Hour, "0 3 * * 1-5": day, "0 3 1 * *": day, "monthly": day, "ever": day,
		"*/7 * * * *": 4 * time.Minute, "0 1,23 * * *": 2 * time.Hour, "0 1,23 * * 1": 22 * time.Hour, "0 1,23 1,29 2,3 *": 2 * time.Hour,
	} {
		if got := mustParse(t, text).Span(); got != want {
			t.Errorf("%s: got %v, want %v", text, got, want)
		}
	}
}

// Any text that Parse accepts puts each time into a period.
func FuzzParse(f *testing.F) {
	for _, text := range []string{"daily UTC", "15m", "0 3 * * 1-5 Europe/Berlin", "*/5 22-2 1,15 nov-feb ?", "0 0 29 2 */7"} {
		f.Add(text, int64(1800000000))
		f.Add(text, int64(-62135596800))
	}
	f.Fuzz(func(t *testing.T, text string, seconds int64) {
		p, err := Parse(text)
		at := time.Unix(seconds, 0).UTC()
		if err != nil || p.ticks == nil || at.Year() < 0 || at.Year() > 9999 {
			return
		}
		if start, end := p.Bounds(at); start.After(at) || !end.After(at) {
			t.Errorf("%v is not in [%v, %v)", at, start, end)
		}
	})
}

func TestQualify(t *testing.T) {
	defer func(local *time.Location) { time.Local = local }(time.Local)
	for _, c := range []struct{ local, tz, text, want string }{
		{"Asia/Tokyo", "Asia/Tokyo", "daily", "daily Asia/Tokyo"},
		{"/usr/share/zoneinfo/Asia/Tokyo", ":/usr/share/zoneinfo/Asia/Tokyo", "daily", "daily Asia/Tokyo"},
		{"Etc/UTC", "", "daily", "daily"}, // The abbreviation is not that of the real zone.
		{"/etc/zone", "/etc/zone", "daily", "daily"},
		{"UTC", "", "daily", "daily UTC"},
		{"UTC", "Mars/Olympus", "ever", "ever"},
		{"UTC", "Mars/Olympus", "daily Asia/Tokyo", "daily Asia/Tokyo"},
		{"UTC", "Mars/Olympus", "daily", "cannot load"},
		{"UTC", "JST-9", "daily", "cannot load"},
	} {
		time.Local = time.FixedZone(c.local, 0)
		t.Setenv("TZ", c.tz)
		p, got, err := Qualify(c.text)
		if err != nil {
			got = err.Error()[:len("cannot load")]
		}
		if got != c.want {
			t.Errorf("%+v: got %q and %v", c, got, err)
		}
		if parsed, _ := Parse(got); err == nil && (parsed.zone == nil) != (p.zone == nil) {
			t.Errorf("%+v: the period has the zone %v, but its text is %q", c, p.zone, got)
		}
	}
}

func TestSameSchedule(t *testing.T) {
	groups := [][]string{{"daily", "0 0 * * * UTC", "CRON_TZ=UTC @daily"}, {"hourly", "60m", "0 * * * *"}, {"0 0 * * 1-5"}, {"ever"}}
	for _, group := range groups {
		for _, other := range slices.Concat(groups...) {
			if got := SameSchedule(group[0], other); got != slices.Contains(group, other) {
				t.Errorf("SameSchedule(%q, %q) = %t", group[0], other, got)
			}
		}
	}
}
