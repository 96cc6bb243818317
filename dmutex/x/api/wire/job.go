package wire

import (
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/period"
)

// MaxJobWait is how long a job may wait for its lock. The record of a run outlasts its period by
// more than this time. A caller that has waited for longer might miss a run.
const MaxJobWait = 7 * 24 * time.Hour

// DefaultAttempts is the number of attempts that a job has in each period, unless its caller
// chooses another number.
const DefaultAttempts = 3

// DefaultRetryDelay is the first delay between two attempts of a job, unless its caller chooses
// another one.
const DefaultRetryDelay = 30 * time.Second

// JobAgentWait is how long a job waits while no agent responds. After a reboot, a scheduler may
// start the job before the agent listens.
const JobAgentWait = 5 * time.Minute

// JobRequest describes one call of a scheduled job. The times are readings of the caller's wall clock.
type JobRequest struct {
	// Period is the period in which the job runs once. See package period. If it names no time zone,
	// that of Asked applies.
	Period string `json:"period"`
	// SchedulerZones are the time zones in which the caller's environment may make its scheduler read the
	// schedule. The call fails instead of skipping a job that such a scheduler has started anew. A caller
	// that has added its local zone to Period lists at least that one, because an older agent would refuse a
	// field that said so.
	SchedulerZones []string `json:"scheduler_zones,omitempty"`
	// ZoneIsChosen reports that a person has chosen the time zone of Period. The call then only warns.
	ZoneIsChosen bool `json:"zone_is_chosen,omitempty"`
	// Attempts limits the runs in one period. Zero means [DefaultAttempts], or the limit of an
	// earlier run in the period if that is lower.
	Attempts int `json:"attempts,omitempty"`
	// RetryDelayMS is the delay after the first failure of a period. Each further failure doubles it.
	// If it is nil, an acquire call uses [DefaultRetryDelay], and a begin call is never deferred.
	RetryDelayMS *int64 `json:"retry_delay_ms,omitempty"`
	// ID is a random text that stays the same in all requests of this call, at any agent. The caller must
	// not send it again once it has started the job. An attempt that was recorded under the ID passes to
	// the caller's next lease.
	ID string `json:"id,omitempty"`
	// CannotRun says why this caller cannot start the job. The call then makes no attempt. If the job is due
	// and its period has no attempt, the first 80 bytes become the job's miss.
	CannotRun string `json:"cannot_run,omitempty"`
	// Asked is when the run was requested, before it waited for the lock.
	Asked time.Time `json:"asked"`
	// Now is when the caller sent this request.
	Now time.Time `json:"now"`
}

// BeginRequest asks to begin a run of a job under a lease, and is the body of
// POST /v1/locks/{name}/begin.
type BeginRequest struct {
	JobRequest

	// Deferral is that of the caller's previous response, if there was one.
	Deferral string `json:"deferral,omitempty"`
	// Unused lists the IDs of the caller's earlier leases under which it has sent this request, but
	// has not started the job. An attempt that was recorded under one of them passes to this lease.
	Unused []string `json:"unused,omitempty"`
	// Patience is how much longer the caller waits. If it outlasts a delay, the record lists the caller.
	Patience time.Duration `json:"-"`
	// IsTry reports that the caller does not wait for the lock, but lets other hosts go first.
	IsTry bool `json:"-"`
}

// SetPeriod sets Period and the fields about time zones, for a caller in this process.
func (r *JobRequest) SetPeriod(text string) (p period.Period, err error) {
	p, r.Period, err = period.Qualify(text)
	r.SchedulerZones = period.SchedulerZones(r.Period)
	r.ZoneIsChosen = len(r.SchedulerZones) > 0 && period.NamesZone(text)
	if _, local := period.Split(r.Period); len(r.SchedulerZones) == 0 && local != "" && !period.NamesZone(text) {
		r.SchedulerZones = []string{local}
	}
	return p, err
}

// AssumesZone reports whether the job's user has named no time zone.
func (r *JobRequest) AssumesZone() bool {
	wasAdded := len(r.SchedulerZones) > 0 && !r.ZoneIsChosen
	return wasAdded || !period.NamesZone(r.Period)
}

// MaxSchedulerZones limits [JobRequest.SchedulerZones].
const MaxSchedulerZones = 2

// MaxUnused limits [BeginRequest.Unused].
const MaxUnused = 8

// Parse validates the request, and returns its period.
func (r *BeginRequest) Parse() (period.Period, error) {
	if r.Attempts < 0 {
		return period.Period{}, fmt.Errorf("a job cannot have %d attempts: allow 1 or more", r.Attempts)
	}
	if r.RetryDelayMS != nil && *r.RetryDelayMS < 0 {
		return period.Period{}, errors.New("the retry delay is negative: use 0 to retry at once, or a longer time")
	}
	if len(r.Unused) > MaxUnused {
		return period.Period{}, fmt.Errorf("too many unused leases are listed: send the latest %d", MaxUnused)
	}
	if len(r.SchedulerZones) > MaxSchedulerZones {
		return period.Period{}, fmt.Errorf("too many time zones are listed: send at most %d", MaxSchedulerZones)
	}
	if _, err := json.Marshal(r); err != nil { // Go parses some times that it refuses to encode.
		return period.Period{}, errors.New(
			"a time is out of range: send a reading of a wall clock, with its real UTC offset")
	}
	return period.Parse(r.Period)
}

// BeginResponse is the decision whether a caller runs a job.
type BeginResponse struct {
	// Run reports that the caller must run the job, and that its attempt is recorded.
	Run bool `json:"run"`
	// Last is the run because of which the caller skips the job, or is deferred. It is zero if Run is
	// set.
	Last status.JobRun `json:"last,omitzero"`
	// Obstacle says why the caller must not start a job that is due. It replaces Last.
	Obstacle string `json:"obstacle,omitempty"`
	// Deferral is set if the next attempt must wait. The caller releases the lock, waits for Delay,
	// acquires the lock again, and repeats its request with this Deferral.
	Deferral string `json:"deferral,omitempty"`
	// Delay is how long a deferred caller waits. It may be zero.
	Delay status.Duration `json:"delay_ms,omitempty"`
	// IsHeadStart reports that the delay precedes the first attempt of the period, so that a try waits too.
	IsHeadStart bool `json:"-"`
	// IsInherited reports that the attempt was recorded before. This request may be a late copy of one
	// whose job has started.
	IsInherited bool `json:"-"`
	// WritesOnlyAHint reports that the decision stands even if its write fails.
	WritesOnlyAHint bool `json:"-"`
	// Warning describes a clock, a time zone or another period that may have affected the decision. It
	// is usually empty.
	Warning string `json:"warning,omitempty"`
}

// Reason explains why a caller does not run the job now, as in "skipped, because an earlier run
// began on h1 ...".
func (r *BeginResponse) Reason() string {
	switch {
	case r.Obstacle != "":
		return "not started: " + r.Obstacle
	case r.Deferral == "":
		return fmt.Sprint("skipped, because an earlier run ", r.Last)
	case r.IsHeadStart:
		return fmt.Sprintf("deferred for %v to let other hosts go first, because its previous run %v", r.Delay, r.Last)
	case r.Delay == 0:
		return fmt.Sprintf("deferred to let other hosts go first, because attempt %d %v", r.Last.Attempt, r.Last)
	}
	return fmt.Sprintf("deferred for %v, because attempt %d %v", r.Delay, r.Last.Attempt, r.Last)
}

// FinishRequest reports the result of a run, and is the body of POST /v1/locks/{name}/finish.
type FinishRequest struct {
	// State is [status.JobSucceeded] or [status.JobFailed].
	State status.JobState `json:"state"`
	// Detail says why the run has failed. The record keeps its first 80 bytes.
	Detail string `json:"detail,omitempty"`
	// Final makes a failed run the last one of its period, unless a caller sets Attempts.
	Final bool `json:"final,omitempty"`
	// Now is when the run ended, by the caller's wall clock.
	Now time.Time `json:"now"`
}

// String describes the result, for example as "the job failed: exit status 1".
func (r FinishRequest) String() string {
	if r.Detail == "" {
		return "the job " + string(r.State)
	}
	return fmt.Sprintf("the job %s: %.80s", r.State, r.Detail)
}

// FinalError is a failure for which [ResultOf] sets Final.
type FinalError string

func (e FinalError) Error() string { return string(e) }

// ResultOf returns the result of a run that has ended with an error, or with nil.
func ResultOf(failure error, now time.Time) FinishRequest {
	if failure == nil {
		return FinishRequest{State: status.JobSucceeded, Now: now}
	}
	_, final := errors.AsType[FinalError](failure)
	return FinishRequest{State: status.JobFailed, Detail: fmt.Sprintf("%.80s", failure.Error()), Final: final, Now: now}
}

// MaxPause limits [PauseRequest.ForMS].
const MaxPause = 3650 * 24 * time.Hour

// PauseRequest is the body of POST /v1/locks/{name}/pause. The response is a [status.Job].
type PauseRequest struct {
	// ForMS is how long the pause lasts. If it is zero, the pause lasts until the job is resumed.
	ForMS int64 `json:"for_ms,omitempty"`
}

// DrainRequest is the body of POST /v1/drain. Repeat the call until the response lists no jobs.
type DrainRequest struct {
	// ForMS is how long the agent starts no job once none runs, at most a day. Zero ends the drain.
	ForMS *int64 `json:"for_ms"`
}

// DrainResponse is the response to POST /v1/drain. Its lists are sorted.
type DrainResponse struct {
	// Jobs are the jobs that run through the agent.
	Jobs []string `json:"jobs,omitempty"`
	// Others are the locks of its other leases.
	Others []string `json:"others,omitempty"`
	// Left is the time until the drain ends.
	Left status.Duration `json:"left_ms"`
}
