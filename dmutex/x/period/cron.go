package period

import (
	"errors"
	"fmt"
	"strings"
	"time"

	cron "github.com/netresearch/go-cron"
)

// cronFields is the number of fields of a cron expression.
const cronFields = 5

// searchYears exceeds the longest time between two ticks. February 29 can take 40 years to fall on
// the same day of the week again.
const searchYears = 50

// cronTicks are the ticks of a cron expression.
type cronTicks struct{ spec *cron.SpecSchedule }

// parseCron parses the five fields of a cron expression.
func parseCron(expression string) (Period, error) {
	options := cron.Minute | cron.Hour | cron.Dom | cron.Month | cron.Dow
	fields := strings.Fields(expression)
	// As in crontab(5), a day needs to match only one of its two fields if both are restricted.
	if !strings.HasPrefix(fields[2], "*") && !strings.HasPrefix(fields[4], "*") {
		options |= cron.DowOrDom
	}
	schedule, err := cron.NewParser(options).WithMaxSearchYears(searchYears).Parse(expression)
	if err != nil {
		return Period{}, fieldError(fields)
	}
	spec, _ := schedule.(*cron.SpecSchedule) // Only descriptors have other types.
	spec.Location = time.UTC
	c := cronTicks{spec}
	first := c.next(time.Date(1999, 12, 31, 23, 59, 0, 0, time.UTC))
	if first.IsZero() {
		return Period{}, errors.New("it never fires")
	}
	return Period{ticks: c, span: c.shortestGap(first)}, nil
}

// fieldError names the first invalid field of an expression. The messages of the parser refer to
// its own options, which a user cannot set.
func fieldError(fields []string) error {
	options := []cron.ParseOption{cron.Minute, cron.Hour, cron.Dom, cron.Month, cron.Dow}
	names := []string{"a minute (0-59)", "an hour (0-23)", "a day of the month (1-31)", "a month (1-12)", "a day of the week (0-7)"}
	for i, field := range fields {
		if _, err := cron.NewParser(options[i]).Parse(field); err != nil {
			return fmt.Errorf("%q does not select %s", field, names[i])
		}
	}
	return errors.New("its fields do not fit together")
}

func (c cronTicks) latest(reading time.Time) time.Time {
	return c.spec.Prev(reading.Truncate(time.Minute).Add(time.Second))
}

func (c cronTicks) next(reading time.Time) time.Time { return c.spec.Next(reading) }

// shortestGap returns the shortest time between two ticks, but a day at most. The argument is the
// first tick of any day.
func (c cronTicks) shortestGap(first time.Time) time.Duration {
	gap := day
	last := first
	midnight := first.Truncate(day).Add(day)
	for tick := c.next(last); tick.Before(midnight); tick = c.next(last) {
		gap = min(gap, tick.Sub(last))
		last = tick
	}
	// Each day that has ticks has the same ones, so only a gap across midnight can be shorter.
	spread := last.Sub(first)
	for tick := first; gap > day-spread && tick.Year() < first.Year()+4; {
		last = tick.Add(spread)
		tick = c.next(last)
		gap = min(gap, tick.Sub(last))
	}
	return gap
}
