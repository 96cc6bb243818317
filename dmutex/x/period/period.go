// Package period divides time into the periods in each of which a job runs once. It defines the
// periods of dmutex.Mutex.DoOnce, of "dmutex lock --once" and of the HTTP API, and depends only on
// the standard library.
//
// A period is written as LENGTH[@HH:MM][ ZONE]:
//
//	hourly, daily, weekly, monthly   the periods of the calendar; a week begins on Monday
//	15m, 6h                          any whole number of seconds that divides a day
//	ever                             a single period without an end
//	daily@23:30                      periods that begin at 23:30 instead of midnight
//	daily Europe/Berlin              periods in this time zone instead of the caller's
//
// Periods of more than an hour follow the calendar, so a day of 23 or 25 hours is one period. If a
// change of the clock skips the start of such a period, the period begins with that change. If the
// start is repeated, the period begins the first time. Periods of up to an hour follow elapsed
// time, so a repeated hour has its own periods.
//
// Each period begins 10 seconds early, or a quarter of its length if that is shorter. A scheduler
// may start a job on a machine whose clock is slightly behind its own.
//
// This package is not covered by the compatibility promise of package dmutex.
package period

import (
	"cmp"
	"fmt"
	"strings"
	"time"
)

// MaxBytes is the maximum length of the text of a period, including its time zone.
const MaxBytes = 80

const (
	day   = 24 * time.Hour
	week  = 7 * day
	month = 31 * day // The longest month stands for all months.

	maxEarly = 10 * time.Second

	forms = "use hourly, daily, weekly, monthly, ever, or a duration that divides a day, such as 15m or 6h; " +
		`a start and a time zone may follow, as in "daily@23:30 Europe/Berlin"`
)

// Period divides time into consecutive intervals. The zero Period is "ever".
type Period struct {
	length time.Duration  // Zero means that the only period has no end.
	anchor time.Duration  // The time of day at which a period begins.
	zone   *time.Location // Nil means the location of the time that a method receives.
}

// Parse parses a period. The error lists the accepted forms.
func Parse(text string) (Period, error) {
	if len(text) > MaxBytes {
		return Period{}, fmt.Errorf("the period has more than %d bytes: %s", MaxBytes, forms)
	}
	rest, zone, hasZone := strings.Cut(text, " ")
	length, anchor, hasAnchor := strings.Cut(rest, "@")
	p, ok := parseLength(length)
	if !ok {
		return Period{}, fmt.Errorf("%q is not a period: %s", text, forms)
	}
	if hasAnchor {
		clock, err := time.Parse("15:04", anchor)
		if err != nil || p.length == 0 {
			return Period{}, fmt.Errorf("the period %q cannot begin at %q: %s", length, anchor, forms)
		}
		p.anchor = time.Duration(clock.Hour())*time.Hour + time.Duration(clock.Minute())*time.Minute
	}
	if hasZone {
		p.zone = loadZone(zone)
		if p.zone == nil {
			return Period{}, fmt.Errorf("cannot load the time zone %q: %s", zone, forms)
		}
	}
	return p, nil
}

func parseLength(text string) (p Period, ok bool) {
	named := map[string]time.Duration{"hourly": time.Hour, "daily": day, "1d": day, "weekly": week, "monthly": month, "ever": 0}
	if length, ok := named[text]; ok {
		return Period{length: length}, true
	}
	length, err := time.ParseDuration(text)
	return Period{length: length}, err == nil && length > 0 && length%time.Second == 0 && day%length == 0
}

// Span returns the length of a period, but a day at most. A caller that waits for longer than that
// is unusually late, and a clock that differs by more is wrong.
func (p Period) Span() time.Duration { return min(cmp.Or(p.length, day), day) }

// In returns t in the time zone of p. If p names no time zone, it returns t unchanged.
func (p Period) In(t time.Time) time.Time {
	if p.zone == nil {
		return t
	}
	return t.In(p.zone)
}

// Bounds returns the period that contains t. The period includes start, and excludes end. If p
// names no time zone, the location of t applies. For "ever", both results are zero.
func (p Period) Bounds(t time.Time) (start, end time.Time) {
	if p.length == 0 {
		return time.Time{}, time.Time{}
	}
	early := min(maxEarly, p.length/4)
	t = p.In(t.Round(0)).Add(early)
	if p.length <= time.Hour {
		start = t.Add(-p.sinceStart(readingOf(t)))
		end = start.Add(p.length)
	} else {
		start, end = p.calendarBounds(t)
	}
	return start.Add(-early), end.Add(-early)
}

// calendarBounds returns the period of the calendar that contains t.
func (p Period) calendarBounds(t time.Time) (start, end time.Time) {
	reading := readingOf(t)
	reading = reading.Add(-p.sinceStart(reading))
	end = firstInstant(reading, t.Location())
	// The loop repeats if the clock was set back across the start of a period.
	for !end.After(t) {
		start = end
		reading = p.next(reading)
		end = firstInstant(reading, t.Location())
	}
	return start, end
}

// sinceStart returns how far a reading of the clock is from the start of its period.
func (p Period) sinceStart(reading time.Time) time.Duration {
	t := reading.Add(-p.anchor)
	if p.length == month {
		return t.Sub(time.Date(t.Year(), t.Month(), 1, 0, 0, 0, 0, time.UTC))
	}
	return t.Sub(t.Truncate(p.length)) // Truncate counts from the zero time, which is a Monday.
}

// next returns the reading of the clock at which the following period begins.
func (p Period) next(start time.Time) time.Time {
	if p.length == month {
		return start.AddDate(0, 1, 0)
	}
	return start.Add(p.length)
}
