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
	advice := `add one time zone to the period of all callers, as in "daily UTC"`
	if !d.request.AssumesZone() {
		advice = "give all callers the same zone, and forget the job if it must run sooner"
	}
	latest := record.Runs[0]
	ours := latest.asked().In(d.request.Asked.Location())
	return fmt.Sprintf("the latest run, on %s, used the time zone UTC%s, but this one uses UTC%s, "+
		"so the job runs only when it is due in both: %s",
		latest.Host, latest.asked().Format("-07:00"), ours.Format("-07:00"), advice)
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

// missedTick is a skipped call that has looked like a tick of a scheduler in another time zone.
type missedTick struct {
	Asked int64  `json:"a"`
	Zone  string `json:"z"`
}

// describe explains the call, given the text of the job's period.
func (m missedTick) describe(text string) string {
	schedule, _ := period.Split(text)
	return fmt.Sprintf("the call at %s was skipped, although it and the run before it look like two ticks in "+
		"another time zone: add your scheduler's zone to the period; one that fits is in --once '%s %s'",
		time.UnixMilli(m.Asked).UTC().Format(time.RFC3339), schedule, m.Zone)
}

// guessScheduler returns a warning if the scheduler may have started the job anew, by a time zone of its
// own (O2). That is no error, because a caller that polls can look the same. The record keeps the first such
// call after a run, so guessScheduler may also return a value to write.
func (d *Decision) guessScheduler(
	record *jobRecord, stored status.Value, last storedRun,
) (warning string, next *status.Value) {
	if !d.request.AssumesZone() || d.joined || last.began().After(d.request.Asked) {
		return "", nil
	}
	var starts []time.Time
	for _, run := range record.Runs {
		starts = append(starts, run.asked())
	}
	missed := missedTick{d.request.Asked.UnixMilli(), d.period.GuessZone(last.asked(), d.request.Asked, starts)}
	if missed.Zone == "" {
		return "", nil
	}
	if record.Missed.Asked < last.Asked {
		record.Missed = missed
		next = &status.Value{Data: record.encode(), Expires: stored.Expires}
	}
	return missed.describe(d.request.Period), next
}

// ageMissedTick forgets a missed tick when the period has been corrected, or the runs around it are gone.
func (d *Decision) ageMissedTick(record *jobRecord) {
	isListed := len(record.Runs) > 0 && record.Runs[len(record.Runs)-1].Asked < record.Missed.Asked
	if !isListed || !d.request.AssumesZone() || record.Period != d.request.Period {
		record.Missed = missedTick{}
	}
}
