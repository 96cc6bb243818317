package period

import (
	"strings"
	"time"
)

// This file recognizes the starts of a job by a scheduler that follows another time zone than the period.

// commonZones has a time zone for each UTC offset in each season, and for each large region that changes
// its clocks. The zones with the most users come first.
const commonZones = `UTC America/New_York America/Chicago America/Denver America/Los_Angeles Europe/Berlin
	Europe/London Europe/Athens Asia/Kolkata Asia/Shanghai Asia/Tokyo Australia/Sydney America/Sao_Paulo
	Europe/Moscow Asia/Dubai Asia/Karachi Asia/Dhaka Asia/Bangkok Australia/Brisbane Pacific/Auckland
	Africa/Lagos Africa/Johannesburg Africa/Cairo America/Mexico_City America/Bogota America/Caracas
	America/Phoenix America/Halifax America/Santiago America/Anchorage Pacific/Honolulu America/St_Johns
	Asia/Tehran Asia/Kabul Asia/Kathmandu Asia/Yangon Australia/Adelaide Australia/Darwin Atlantic/Azores
	Atlantic/Cape_Verde America/Noronha Pacific/Noumea Pacific/Fiji Pacific/Tongatapu Pacific/Kiritimati
	Pacific/Pago_Pago Pacific/Gambier Pacific/Pitcairn Pacific/Marquesas Pacific/Chatham Australia/Eucla
	Australia/Lord_Howe`

// AreTwoTicks reports whether two times look like two starts by a scheduler that follows p. They lie
// in different periods, and either both near their ticks, or equally long after them.
func (p Period) AreTwoTicks(earlier, later time.Time) bool {
	const maxJitter = 30 * time.Second
	a, end := p.sinceTick(earlier)
	if p.IsEver() || later.Before(end) {
		return false
	}
	b, _ := p.sinceTick(later)
	return (a-b).Abs() < min(maxJitter, p.span/4) || max(a, b) < p.maxDelay()
}

// sinceTick returns how far the clock has advanced in the period that contains t, and that period's end.
func (p Period) sinceTick(t time.Time) (_ time.Duration, end time.Time) {
	start, end := p.Bounds(t)
	return readingOf(p.In(t)).Sub(readingOf(start)), end
}

// maxDelay returns for how long after a tick a start counts as near it.
func (p Period) maxDelay() time.Duration { return min(15*time.Minute, p.span/2) }

// GuessZone returns a time zone in which two times are two ticks of p's schedule, or an empty string. Of
// several zones, it prefers the one in which the most of the given earlier starts are near a tick.
func (p Period) GuessZone(earlier, later time.Time, starts []time.Time) (name string) {
	// A late start and a change of the clocks can bring two ticks closer by this much.
	const maxShortfall = 2 * time.Hour
	if p.IsEver() || later.Sub(earlier) < max(p.span/2, p.span-maxShortfall) { // Most skips end here.
		return ""
	}
	best := -1
	for candidate := range strings.FieldsSeq(commonZones) {
		p.zone = loadZone(candidate)
		if p.zone == nil || !p.AreTwoTicks(earlier, later) {
			continue
		}
		nearTicks := 0
		for _, start := range starts {
			if delay, _ := p.sinceTick(start); delay < p.maxDelay() {
				nearTicks++
			}
		}
		if nearTicks > best {
			name, best = candidate, nearTicks
		}
	}
	return name
}
