package period

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"

	cron "github.com/netresearch/go-cron"
)

// cronFields is the number of fields of a cron expression.
const cronFields = 5

// searchYears exceeds the longest time between two ticks. February 29 can take 40 years to fall on
// the same day of the week again.
const searchYears = 50

// starBit is set in the fields of a cron.SpecSchedule that contain "*" without a step.
const starBit = 1 << 63

// openEndedDay matches the start of a step such as 1/2. Kubernetes ends it on Saturday, and the parser on Sunday.
var openEndedDay = regexp.MustCompile(`(^|,)(0*[0-6]|[[:alpha:]]{3})/`)

// cronTicks are the ticks of a cron expression.
type cronTicks struct{ spec *cron.SpecSchedule }

// cronField describes one field of a cron expression.
type cronField struct {
	option cron.ParseOption
	name   string
}

// parseCron parses the five fields of a cron expression.
func parseCron(expression string) (Period, error) {
	texts := strings.Fields(strings.ReplaceAll(expression, "?", "*"))
	texts[4] = openEndedDay.ReplaceAllString(texts[4], "$1$2-6/")
	followsClock := texts[0][0] == '*' || texts[1][0] == '*'
	debianOr := texts[2][0] != '*' && texts[4][0] != '*'
	options := cron.LenientSteps // Like Debian's cron, accept a step that exceeds its range, such as */60.
	for i, field := range [cronFields]cronField{
		{cron.Minute, "a minute (0-59)"},
		{cron.Hour, "an hour (0-23)"},
		{cron.Dom, "a day of the month (1-31)"},
		{cron.Month, "a month (1-12)"},
		{cron.Dow, "a day of the week (0-7)"},
	} {
		if !field.accepts(texts[i]) { // The messages of the parser refer to options that a user cannot set.
			return Period{}, fmt.Errorf("%q does not select %s", texts[i], field.name)
		}
		options |= field.option
	}
	schedule, err := cron.MustNewParser(options).WithMaxSearchYears(searchYears).Parse(strings.Join(texts, " "))
	if err != nil {
		return Period{}, err
	}
	spec, _ := schedule.(*cron.SpecSchedule) // Only descriptors have other types.
	spec.Location = time.UTC
	// A day needs to match only one of its two fields if both are restricted. Debian's cron and
	// Kubernetes disagree on whether */2 is a restriction.
	kubernetesOr := (spec.Dom|spec.Dow)&starBit == 0
	either := newCronTicks(*spec, debianOr || kubernetesOr)
	both := newCronTicks(*spec, debianOr && kubernetesOr)
	if either.first().IsZero() {
		return Period{}, errors.New("it never fires")
	}
	p := Period{ticks: either, span: either.shortestGap(), followsClock: followsClock}
	if !both.first().IsZero() {
		p.certain = both
	}
	return p, nil
}

// newCronTicks returns the ticks on the days that match either of their fields, or else both.
func newCronTicks(spec cron.SpecSchedule, either bool) cronTicks {
	spec.Dom &^= starBit
	spec.Dow &^= starBit
	spec.DowOrDom = either
	return cronTicks{&spec}
}

// first returns the first tick of this century, or zero if there is none.
func (c cronTicks) first() time.Time { return c.next(time.Date(1999, 12, 31, 23, 59, 0, 0, time.UTC)) }

func (f cronField) accepts(text string) bool {
	_, err := cron.MustNewParser(f.option | cron.LenientSteps).Parse(text)
	return err == nil
}

func (c cronTicks) latest(reading time.Time) time.Time {
	return c.spec.Prev(reading.Truncate(time.Minute).Add(time.Second))
}

func (c cronTicks) next(reading time.Time) time.Time { return c.spec.Next(reading) }

// shortestGap returns the shortest time between two ticks, but a day at most.
func (c cronTicks) shortestGap() time.Duration {
	first := c.first()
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
