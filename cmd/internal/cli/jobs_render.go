package cli

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/console"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
	"github.com/treequorum/dmutex/dmutex/x/period"
)

// jobsText renders a list of jobs. A sentence below the table explains each job that needs
// attention.
func jobsText(list wire.JobList, prefix string, now time.Time) string {
	switch {
	case len(list.Jobs) == 0 && prefix != "":
		return line("no job under %s has a recorded run", prefix)
	case len(list.Jobs) == 0:
		return "no job has a recorded run\n"
	}
	rows := [][]string{{"JOB", "STATE", "HOST", "STARTED", "AGO", "TOOK", "PERIOD", "DUE"}}
	var notes strings.Builder
	for i := range list.Jobs {
		j := &list.Jobs[i]
		run := cmp.Or(j.Miss, j.Latest())
		schedule, _ := period.Split(j.Period)
		rows = append(rows, []string{
			j.Name, string(j.State), cell(run.Host), timeCell(run.Began, time.RFC3339), between(run.Began, now),
			tookCell(&run), cell(schedule), dueCell(j, now),
		})
		if !j.OK() || !j.Pause.Since.IsZero() {
			notes.WriteString(line("%s", jobSummary(j)))
		}
		notes.WriteString(hintsOf(j))
	}
	return console.Table(rows) + notes.String()
}

// jobText renders one job with its runs.
func jobText(j *status.Job, now time.Time) string {
	text := line("%s", jobSummary(j))
	runs := j.Runs
	if !j.Miss.Began.IsZero() {
		runs = slices.Concat([]status.JobRun{j.Miss}, runs)
	}
	if len(runs) == 0 {
		return text
	}
	if len(j.Runs) > 0 {
		text += line("period: %s; attempts: %d; due: %s", j.Period, j.Attempts, dueCell(j, now))
	}
	rows := [][]string{{"STARTED", "AGO", "HOST", "ATTEMPT", "STATE", "TOOK", "DETAIL"}}
	for _, run := range runs {
		rows = append(rows, []string{
			timeCell(run.Began, time.RFC3339), between(run.Began, now), cell(run.Host), fmt.Sprint(run.Attempt),
			string(run.State), tookCell(&run), cell(run.Detail),
		})
	}
	return text + hintsOf(j) + "\n" + console.Table(rows)
}

// jobSummary describes the state of a job in one sentence.
func jobSummary(j *status.Job) string {
	run := j.Latest()
	switch {
	case !j.Pause.Since.IsZero():
		return fmt.Sprint(j.Name, " is ", j.Pause)
	case !j.Miss.Began.IsZero():
		return fmt.Sprint(j.Name, " ", j.Miss)
	case len(j.Runs) == 0:
		return j.Name + " has an unreadable record: run the same version on all nodes, or forget the job"
	case j.State == status.JobOverdue:
		return fmt.Sprintf("%s is overdue, because a whole period has passed without a new run; the latest one %v",
			j.Name, run)
	}
	return fmt.Sprintf("%s: attempt %d of %d %v%s", j.Name, run.Attempt, j.Attempts, run, deferredClause(j))
}

// deferredClause names the hosts that will make the next attempt, or says that none waits for it.
func deferredClause(j *status.Job) string {
	switch {
	case len(j.Deferred) > 0:
		return "; waiting for the next attempt: " + strings.Join(j.Deferred, ", ")
	case !j.Retry.IsZero():
		return "; no caller is known to wait for the next attempt"
	}
	return ""
}

// dueCell says when a caller with the period and the attempts of the latest one would run the job.
func dueCell(j *status.Job, now time.Time) string {
	switch {
	case j.State == status.JobPaused && j.Pause.Until.IsZero():
		return "when resumed"
	case len(j.Runs) == 0 && j.Due.IsZero(),
		j.Latest().State == status.JobRunning, j.Latest().State == status.JobUnconfirmed:
		return "-"
	case j.Due.IsZero():
		return "never"
	case now.Before(j.Due):
		return "in " + between(now, j.Due)
	}
	return "now"
}

func tookCell(run *status.JobRun) string {
	if run.State == status.JobUnknown || run.Attempt == 0 {
		return "-"
	}
	return run.Took.String()
}

// hintsOf returns the lines about runs that the period of a job may skip.
func hintsOf(j *status.Job) string {
	if j.Warning != "" {
		return line("warning: %s: %s", j.Name, j.Warning)
	}
	return midnightHint(j)
}

// midnightHint returns a line of advice if a daily job was requested within an hour of midnight,
// where its period ends. A job that starts at midnight exactly needs none.
func midnightHint(j *status.Job) string {
	schedule, zone := period.Split(j.Period)
	hour, minute, _ := j.Latest().Asked.Round(time.Minute).Clock()
	justAfter := hour == 0 && minute > 0
	nearMidnight := hour == 23 || justAfter
	if schedule != "daily" || !nearMidnight {
		return ""
	}
	return line("hint: %s was requested at %02d:%02d, close to the change of periods; "+
		"if its start can fall on either side of midnight, "+
		"begin the period at its earliest start, as in --once '%s'",
		j.Name, hour, minute, strings.TrimSpace("0 23 * * * "+zone))
}

// between formats the time from one clock reading to another. The clocks of two machines may
// differ, so a negative time appears as zero.
func between(from, to time.Time) string {
	if from.IsZero() { // The record is unreadable.
		return "-"
	}
	return status.Duration(max(0, to.Sub(from))).String()
}
