package status

import (
	"fmt"
	"time"
)

// JobState describes a job or one of its runs in one word.
type JobState string

// The states of a job and of a run.
const (
	// JobRunning means that the run has no result yet, and that its caller still holds the lock.
	JobRunning JobState = "running"
	// JobUnconfirmed means that the run has no result, and that the members' answers do not show
	// whether its caller still holds the lock. Ask for that job alone, or again.
	JobUnconfirmed JobState = "unconfirmed"
	// JobSucceeded means that the run has succeeded.
	JobSucceeded JobState = "succeeded"
	// JobFailed means that the run has failed, or was stopped. A job also has this state after a miss.
	JobFailed JobState = "failed"
	// JobUnknown means that the run has lost its lock without a result, for example because its host
	// has died. It may have done none, some or all of its work.
	JobUnknown JobState = "unknown"
	// JobOverdue means that a whole period has passed in which no run began. A run never has this
	// state.
	JobOverdue JobState = "overdue"
	// JobPaused means that callers skip the job until it is resumed. A run never has this state.
	JobPaused JobState = "paused"
)

// Job is the record of a job of dmutex.Mutex.DoOnce or "dmutex lock --once". If the record is
// unreadable, only Name and State are set. A job with a Pause or a Miss may have no runs.
type Job struct {
	// Name is the name of the job's lock.
	Name string `json:"name"`
	// State is the state of the latest run. [JobOverdue] replaces the states that are OK, for a year
	// from the time Overdue on. Unless the job is running, a Pause or a Miss decides the state.
	State JobState `json:"state"`
	// Period is the period that the caller of the latest run has passed. See dmutex.Schedule.
	Period string `json:"period,omitempty"`
	// Attempts is the number of attempts in one period that the caller of the latest run allowed.
	Attempts int `json:"attempts,omitempty"`
	// Due is the time from which a caller with the same period and attempts runs the job again. It
	// is in the past if the job is due now. It is zero during a run or a pause without an end, and
	// if the job never runs again.
	Due time.Time `json:"due,omitzero"`
	// Retry is when the next attempt of the period is due, by the members' clocks and with the delay
	// that the caller of the latest run has passed. It is zero unless that run has failed, and an
	// attempt is left.
	Retry time.Time `json:"retry,omitzero"`
	// Deferred lists up to four hosts on which a caller has begun to wait for the next attempt. A caller
	// that is interrupted stays in the list until its delay has passed.
	Deferred []string `json:"deferred,omitempty"`
	// Next is when the period after that of the latest run begins. It is zero for the period "ever".
	Next time.Time `json:"next,omitzero"`
	// Overdue is the end of the period after the one in which the latest run began, or a later pause
	// ended. It is zero for the period "ever".
	Overdue time.Time `json:"overdue,omitzero"`
	// Warning describes a recent call that was skipped, although its scheduler may have meant to start
	// the job anew. It is usually empty.
	Warning string `json:"warning,omitempty"`
	// Runs are about eight of the latest runs and the last success, most recent first. A list of jobs
	// has only the latest run of each.
	Runs []JobRun `json:"runs,omitempty"`
	// LastSuccess is the latest run that has succeeded, or zero.
	LastSuccess JobRun `json:"last_success,omitzero"`
	// Miss is a call since the latest run that could not start the job although it was due, or zero. Its
	// Attempt is 0, and its Detail has the reason.
	Miss JobRun `json:"miss,omitzero"`
	// Pause is zero unless the job is paused.
	Pause JobPause `json:"pause,omitzero"`
}

// JobPause is the time in which callers skip a job, by the members' clocks.
type JobPause struct {
	// Since is when the job was paused.
	Since time.Time `json:"since"`
	// Until is when the pause ends by itself, or zero.
	Until time.Time `json:"until,omitzero"`
}

// String describes the pause to a person, as in "paused since 2026-03-04T03:00:00Z, until it is resumed".
func (p JobPause) String() string {
	until := "it is resumed"
	if !p.Until.IsZero() {
		until = p.Until.UTC().Format(time.RFC3339)
	}
	return fmt.Sprintf("paused since %s, until %s", p.Since.UTC().Format(time.RFC3339), until)
}

// OK reports whether the job needs no attention, because it is running, is paused or has succeeded in time.
func (j *Job) OK() bool {
	return j.State == JobRunning || j.State == JobUnconfirmed || j.State == JobSucceeded || j.State == JobPaused
}

// Latest returns the latest run, or zero if there is none.
func (j *Job) Latest() JobRun {
	if len(j.Runs) == 0 {
		return JobRun{}
	}
	return j.Runs[0]
}

// JobRun is one attempt to run a job. Its times are readings of its caller's wall clock, with
// millisecond precision and the UTC offset of the period's time zone.
type JobRun struct {
	// Host is the host of the caller.
	Host string `json:"host"`
	// Attempt numbers the runs of one period, from 1.
	Attempt int `json:"attempt"`
	// State is the result of the run, if it has one.
	State JobState `json:"state"`
	// Detail says why the run has failed, such as "exit status 1". It has at most 80 bytes.
	Detail string `json:"detail,omitempty"`
	// Asked is when the run was requested, before it waited for the lock. It determines the period.
	Asked time.Time `json:"asked"`
	// Began is when the run began.
	Began time.Time `json:"began"`
	// Ended is when the run ended. It is zero if the run has no result.
	Ended time.Time `json:"ended,omitzero"`
	// Took is the duration of the run, or its duration so far. It is zero if the state is unknown.
	Took Duration `json:"took_ms"`
}

// String describes the run to a person, as in "began on h1 at 2026-03-04T03:00:00Z and succeeded
// after 2m5s".
func (r JobRun) String() string {
	place := fmt.Sprintf("on %s at %s", r.Host, r.Began.UTC().Format(time.RFC3339))
	text := "began " + place
	switch r.State {
	case JobRunning:
		return text + " and is still running"
	case JobUnconfirmed:
		return text + " and may still be running"
	case JobSucceeded, JobFailed:
		text += fmt.Sprintf(" and %s after %v", r.State, r.Took)
		if r.Attempt == 0 {
			text = "was not started " + place
		}
	default:
		return text + " and lost its lock without a result"
	}
	if r.Detail != "" {
		text += " (" + r.Detail + ")"
	}
	return text
}
