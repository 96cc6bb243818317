package job

import (
	"fmt"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/period"
)

// The callers of one job may have different time zones, and a scheduler may have another one than
// the job that it starts. Neither may repeat a run, or skip one without a message.

// hasOtherZone reports whether the caller of the latest run had other periods than this caller,
// because of its time zone.
func (d *Decision) hasOtherZone(record *jobRecord) bool {
	if len(record.Runs) == 0 {
		return false
	}
	theirs := record.Runs[0].asked()
	return !d.period.Agree(theirs, theirs.In(d.request.Asked.Location()))
}

// checkZone returns a warning if the latest run had another time zone.
func (d *Decision) checkZone(record *jobRecord) (warning string) {
	if !d.hasOtherZone(record) {
		return ""
	}
	latest := record.Runs[0]
	return fmt.Sprintf("the latest run, on %s, used the time zone UTC%s, but this one uses UTC%s, "+
		"so the job runs only when it is due in both: "+
		`add one time zone to the period of all callers, as in "daily UTC"`,
		latest.Host, latest.asked().Format("-07:00"), latest.asked().In(d.request.Asked.Location()).Format("-07:00"))
}

// joinPeriodOfOtherZone makes the latest run a part of the caller's period, if that run had another
// time zone and its period has not ended (O1).
func (d *Decision) joinPeriodOfOtherZone(record *jobRecord) {
	if !d.hasOtherZone(record) || !period.SameSchedule(record.Period, d.request.Period) {
		return
	}
	latest := record.Runs[0].asked()
	if d.request.Asked.UnixMilli() < record.Next && latest.Before(d.start) && !d.followsChangeOfClocks(record) {
		d.start = latest
		d.joined = true
	}
}

// followsChangeOfClocks reports whether the caller's period is the one after the latest run's, and only
// begins an hour early. A period without a zone name looks like that when daylight saving time begins.
func (d *Decision) followsChangeOfClocks(record *jobRecord) bool {
	latest := record.Runs[0].asked()
	_, theirs := latest.Zone()
	_, ours := d.request.Asked.Zone()
	shift := time.Duration(ours-theirs) * time.Second
	isNext := d.start.Add(shift).UnixMilli() >= record.Next
	return isNext && shift <= time.Hour && d.request.Asked.Sub(latest) >= d.period.Span()/2
}

// checkScheduler returns an error if the caller would skip the job because of a run that belongs to an
// earlier tick of its scheduler (O2). A scheduler that asks more often than the period can look like that
// too, so a caller whose zone was chosen on purpose only warns.
func (d *Decision) checkScheduler(last storedRun) (warning string, _ error) {
	if d.joined || last.began().After(d.request.Asked) { // The caller warns, or O3 applies.
		return "", nil
	}
	schedule, _ := period.Split(d.request.Period)
	for _, zone := range d.request.SchedulerZones {
		text := schedule + " " + zone
		p, err := period.Parse(text)
		if err != nil || !p.AreTwoTicks(last.asked(), d.request.Asked) {
			continue
		}
		problem := fmt.Sprintf("job %q was not run, because its scheduler follows the time zone %s, "+
			"but its period follows UTC%s: name the scheduler's zone, as in --once '%s'",
			d.name, zone, d.request.Asked.Format("-07:00"), text)
		if d.request.ZoneIsChosen {
			return problem, nil
		}
		return "", status.CodeBadRequest.Errorf("%s", problem)
	}
	return "", nil
}
