package cli

import (
	"strings"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
)

func TestJobsText(t *testing.T) {
	began := time.Date(2026, 3, 4, 3, 0, 7, 0, time.UTC)
	now, next := began.Add(7*time.Hour), began.Add(21*time.Hour)
	run := func(state status.JobState, attempt int, detail string) status.JobRun {
		r := status.JobRun{Host: "h2", Attempt: attempt, State: state, Detail: detail, Asked: began, Began: began}
		if state == status.JobSucceeded || state == status.JobFailed {
			r.Took = status.Duration(12 * time.Minute)
		} else if state == status.JobRunning {
			r.Took = status.Duration(7 * time.Hour)
		}
		return r
	}
	job := func(name string, runs ...status.JobRun) status.Job {
		return status.Job{Name: name, State: runs[0].State, Period: "daily UTC", Attempts: 2, Due: next, Runs: runs}
	}
	failed := job("mail", run(status.JobFailed, 2, "exit status 1\x1b"), run(status.JobUnknown, 1, ""))
	overdue, migration := job("report", run(status.JobSucceeded, 1, "")), job("schema", run(status.JobSucceeded, 1, ""))
	overdue.State, overdue.Due = status.JobOverdue, began
	migration.Period, migration.Due = "ever", time.Time{}
	prune := job("prune", run(status.JobUnknown, 1, ""))
	prune.Due = began
	list := wire.JobList{Jobs: []status.Job{
		job("backup", run(status.JobSucceeded, 1, "")), job("index", run(status.JobRunning, 1, "")), failed,
		prune, overdue, migration,
		{Name: "x", State: status.JobUnknown},
	}}
	for got, want := range map[string]string{jobsText(list, "", now): `
JOB     STATE      HOST  STARTED               AGO     TOOK    PERIOD  DUE
backup  succeeded  h2    2026-03-04T03:00:07Z  7h0m0s  12m0s   daily   in 14h0m0s
index   running    h2    2026-03-04T03:00:07Z  7h0m0s  7h0m0s  daily   -
mail    failed     h2    2026-03-04T03:00:07Z  7h0m0s  12m0s   daily   in 14h0m0s
prune   unknown    h2    2026-03-04T03:00:07Z  7h0m0s  -       daily   now
report  overdue    h2    2026-03-04T03:00:07Z  7h0m0s  12m0s   daily   now
schema  succeeded  h2    2026-03-04T03:00:07Z  7h0m0s  12m0s   ever    never
x       unknown    -     -                     -       -       -       -
mail: attempt 2 of 2 began on h2 at 2026-03-04T03:00:07Z and failed after 12m0s (exit status 1\x1b)
prune: attempt 1 of 2 began on h2 at 2026-03-04T03:00:07Z and lost its lock without a result
report is overdue, because a whole period has passed without a new run; the latest one began on h2 at 2026-03-04T03:00:07Z and succeeded after 12m0s
x has an unreadable record: run the same version on all nodes, or forget the job
`, jobText(&failed, now): `
mail: attempt 2 of 2 began on h2 at 2026-03-04T03:00:07Z and failed after 12m0s (exit status 1\x1b)
period: daily UTC; attempts: 2; due: in 14h0m0s

STARTED               AGO     HOST  ATTEMPT  STATE    TOOK   DETAIL
2026-03-04T03:00:07Z  7h0m0s  h2    2        failed   12m0s  exit status 1\x1b
2026-03-04T03:00:07Z  7h0m0s  h2    1        unknown  -      -
`} {
		if "\n"+got != want {
			t.Errorf("got\n%s\nwant%s", got, want)
		}
	}
}

func TestMidnightHint(t *testing.T) {
	for text, want := range map[string]bool{
		"daily 22:59:00": false, "daily 23:30:00": true, "daily 23:59:55": false, "daily 00:00:01": false, "daily 00:20:00": true,
		"daily 01:00:00": false, "hourly 23:30:00": false,
	} {
		period, clock, _ := strings.Cut(text, " ")
		asked, _ := time.Parse(time.RFC3339, "2026-03-04T"+clock+"+09:00")
		if got := midnightHint(&status.Job{Period: period + " Asia/Tokyo", Runs: []status.JobRun{{Asked: asked}}}); (got != "") != want {
			t.Errorf("%s: got the hint %q", text, got)
		}
	}
}
