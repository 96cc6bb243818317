package job

import (
	"fmt"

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
		`so the job runs only when it is due in both: add one time zone to the period of all callers, as in "daily UTC"`,
		latest.Host, latest.asked().Format("-07:00"), latest.asked().In(d.request.Asked.Location()).Format("-07:00"))
}

// joinPeriodOfOtherZone makes the latest run a part of the caller's period, if that run had another
// time zone and its period has not ended (O1).
func (d *Decision) joinPeriodOfOtherZone(record *jobRecord) {
	if !d.hasOtherZone(record) || !period.SameSchedule(record.Period, d.request.Period) {
		return
	}
	if latest := record.Runs[0].asked(); d.request.Asked.UnixMilli() < record.Next && latest.Before(d.start) {
		d.start = latest
		d.joined = true
	}
}

// checkScheduler returns an error if the caller would skip the job because of a run that belongs to an
// earlier tick of its scheduler (O2).
func (d *Decision) checkScheduler(last storedRun) error {
	if d.joined || last.began().After(d.request.Asked) { // The caller warns, or O3 applies.
		return nil
	}
	schedule, _ := period.Split(d.request.Period)
	for _, zone := range d.request.SchedulerZones {
		text := schedule + " " + zone
		if p, err := period.Parse(text); err == nil && p.AreTwoTicks(last.asked(), d.request.Asked) {
			return status.CodeBadRequest.Errorf("job %q was not run, because its scheduler follows the time zone %s, "+
				"but its period follows UTC%s: name the scheduler's zone, as in --once '%s'",
				d.name, zone, d.request.Asked.Format("-07:00"), text)
		}
	}
	return nil
}
