package period

import (
	"fmt"
	"strings"
	"testing"
	"time"

	robfig "github.com/robfig/cron/v3"
)

func TestFormsOfOtherSchedulersAreNamed(t *testing.T) {
	for text, want := range map[string]string{
		"Sun *-*-1..7 0:45:00": "OnCalendar", "*-*-* 6,18:00": "OnCalendar", "daily 03:00": "OnCalendar", "*:0/15": "OnCalendar",
		"0 0/5 * * * *": `"0/5 * * * *"`, "0 15 10 ? * MON-FRI": `"15 10 ? * MON-FRI"`, "0 0 12 * * ? 2027": `"0 12 * * ?"`,
		"0 0 3 * * * UTC": "six fields", "daily@23:30": "OnCalendar", "@every 1h": `write "1h"`, "0 3 * * * Europe/Berln": "time zone", "0 3 * * * Monaco": "time zone",
		"CRON_TZ=UTC 0 0 * * 9": "hourly, daily", "daily UTC+05:30": "time zone", "TZ=UTC 0 0 3 * * *": `"0 3 * * *"`,
	} {
		if _, err := Parse(text); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, want %s", text, err, want)
		}
	}
}

func TestSuggestedScheduleHasTheSameTicks(t *testing.T) {
	for text, want := range map[string]string{
		"0 3 * * ? *": "0 3 * * ?", "0/15 * * * ? *": "0/15 * * * ?", "0 18 ? * MON-FRI *": "0 18 ? * MON-FRI",
		"0 0 12 ? * 2 2027": "", "0 12 ? * 2 *": "", "0 15 10 L * ?": "", "*/10 * * * * *": "", "0 0 12 * * 2": "0 12 * * 2",
	} {
		_, err := Parse(text)
		_, advice, _ := strings.Cut(fmt.Sprint(err), `; write "`)
		if got, _, _ := strings.Cut(advice, `"`); got != want || err == nil {
			t.Errorf("%s: got %v, want the suggestion %q", text, err, want)
		}
	}
}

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
