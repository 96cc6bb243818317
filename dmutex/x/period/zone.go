package period

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"
)

// Qualify is like [Parse], but adds the local time zone unless the period names one. It also
// returns the text of the result, which means the same on any machine. If the local time zone has
// no known name, that text is unchanged.
//
// Qualify fails if the period needs the local time zone and the variable TZ names one that cannot
// be loaded. Package time silently uses UTC in that case.
func Qualify(text string) (Period, string, error) {
	p, err := Parse(text)
	text = p.text
	if err != nil || p.zone != nil || p.ticks == nil {
		return p, text, err
	}
	name := time.Local.String()
	if tz := strings.TrimPrefix(os.Getenv("TZ"), ":"); name == "UTC" && tz != "" && loadZone(tz) == nil {
		return p, text, fmt.Errorf("cannot load the time zone TZ=%.80q: use a name such as UTC or Europe/Berlin", tz)
	}
	if name == "Local" {
		name = systemZonePath()
	}
	name = nameInPath(name)
	// A container that mounts its host's /etc/localtime replaces the content of the zone Etc/UTC.
	if abbreviation, _ := time.Now().Zone(); strings.HasSuffix(name, "UTC") && abbreviation != "UTC" {
		return p, text, nil
	}
	qualified := text + " " + name
	zone := loadZone(name)
	if zone == nil || len(qualified) > MaxBytes {
		return p, text, nil
	}
	p.zone = zone
	return p, qualified, nil
}

// systemZonePath returns the file of this machine's time zone, or an empty string if it is unknown.
func systemZonePath() string {
	path, _ := os.Readlink("/etc/localtime")
	return path
}

// nameInPath returns the name of a time zone that is given by its name or by its file.
func nameInPath(path string) string {
	if _, below, ok := strings.Cut(path, "zoneinfo/"); ok {
		return below
	}
	return path
}

// SchedulerZones returns the other time zones in which a scheduler may have read the schedule of this
// process, given the result of [Qualify]. cronie follows the variable CRON_TZ. Debian's cron ignores
// that variable and TZ, and follows the machine's zone.
func SchedulerZones(text string) []string {
	schedule, own := Split(text)
	zones := slices.Compact([]string{strings.TrimPrefix(os.Getenv("CRON_TZ"), ":"), nameInPath(systemZonePath())})
	return slices.DeleteFunc(zones, func(name string) bool {
		zone := loadZone(name)
		return schedule == "ever" || zone == nil || haveSameOffsets(zone, loadZone(own))
	})
}

// haveSameOffsets reports whether two zones agree in summer and in winter. The second may be nil.
func haveSameOffsets(a, b *time.Location) bool {
	agree := func(t time.Time) bool { return offsetOf(t.In(a)) == offsetOf(t.In(b)) }
	return b != nil && agree(time.Now()) && agree(time.Now().AddDate(0, 6, 0))
}

// NamesZone reports whether a period, as its user has written it, names a time zone.
func NamesZone(text string) bool {
	_, zone := Split(text)
	return zone != ""
}

// spellZone returns the name of a time zone with the right case of its letters, or else name itself.
func spellZone(name string) string {
	if loadZone(name) != nil {
		return name
	}
	title := firstLetter.ReplaceAllStringFunc(strings.ToLower(name), strings.ToUpper)
	area, _, _ := strings.Cut(title, "/")
	upper := strings.ToUpper(name)
	// The examples are America/New_York, UTC, US/Eastern and Etc/UTC.
	spellings := []string{title, upper, strings.ToUpper(area) + title[len(area):], "Etc" + upper[min(3, len(upper)):]}
	for _, spelling := range spellings {
		if strings.EqualFold(spelling, name) && loadZone(spelling) != nil {
			return spelling
		}
	}
	return name
}

// firstLetter matches the first letter of each word in the name of a time zone.
var firstLetter = regexp.MustCompile(`(^|[/_-])[a-z]`)

// loadZone returns the time zone with an IANA name, or nil.
func loadZone(name string) *time.Location {
	if name == "" || name == "Local" { // These mean different zones on different machines.
		return nil
	}
	zone, _ := time.LoadLocation(name)
	return zone
}

// readingOf returns the date and the time of day of t as a time in UTC. Readings have no gaps and
// no repetitions.
func readingOf(t time.Time) time.Time { return t.UTC().Add(offsetOf(t)) }

func offsetOf(t time.Time) time.Duration {
	_, seconds := t.Zone()
	return time.Duration(seconds) * time.Second
}

// firstInstant returns the first instant at which the clock of a time zone has reached a reading.
// The function time.Date leaves the result unspecified if the reading is skipped or repeated.
func firstInstant(reading time.Time, zone *time.Location) time.Time {
	before := reading.Add(-day).In(zone)
	_, change := before.ZoneBounds()
	t := reading.Add(-offsetOf(before)).In(zone)
	if change.IsZero() || t.Before(change) {
		return t
	}
	t = reading.Add(-offsetOf(change)).In(zone)
	if t.Before(change) { // The change has skipped the reading.
		return change
	}
	return t
}
