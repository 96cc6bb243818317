package dmutex

import (
	"slices"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/wire"
)

// This file implements the delay between the attempts of a job (O4). A deferred caller releases the
// lock, waits by its own monotonic clock, and asks again.

const (
	// maxRetryDelay limits each delay. A tenth of the period limits it too.
	maxRetryDelay = time.Hour
	// maxHeadStart limits how much longer a host waits if the job has failed on it. The time covers
	// several round trips between continents.
	maxHeadStart = 2 * time.Second
)

// deferral returns the response that makes the caller wait before the next attempt, if it must.
//
// A caller waits once for each run, and never for longer than the whole delay, so no wall clock can
// lengthen the wait. A host whose attempt has not succeeded is deferred even if no time remains,
// because its caller then joins the queue behind those of the other hosts.
func (d *jobDecision) deferral(record *jobRecord) (_ wire.BeginResponse, defers bool) {
	runs := d.runsInPeriod(record)
	if len(runs) == 0 || d.request.RetryDelayMS == nil || d.request.Deferral == record.Lease {
		return wire.BeginResponse{}, false
	}
	host := printable(d.host, maxRunHostBytes)
	failedHere := slices.ContainsFunc(runs, func(run storedRun) bool { return run.Host == host })
	delay, headStart := d.retryDelay(record)
	if failedHere {
		delay += headStart
	}
	latest := &runs[0]
	remaining := time.Duration(0)
	if latest.Failed != 0 { // The members' time may have been set back since the failure.
		elapsed := d.members.Sub(time.UnixMilli(latest.Failed)).Abs()
		remaining = max(0, delay-elapsed).Round(time.Millisecond)
	}
	response := wire.BeginResponse{Last: latest.status(), Deferral: record.Lease, Delay: status.Duration(remaining)}
	return response, remaining > 0 || failedHere
}

// retryDelay returns the delay that follows a failure of the latest attempt of the period. A host
// on which the job has failed waits for headStart longer. The sum is within the limits.
func (d *jobDecision) retryDelay(record *jobRecord) (delay, headStart time.Duration) {
	if d.request.RetryDelayMS == nil {
		return 0, 0
	}
	limit := maxRetryDelay
	if !d.end.IsZero() {
		limit = min(limit, d.end.Sub(d.start)/10)
	}
	delay = time.Duration(min(*d.request.RetryDelayMS, limit.Milliseconds())) * time.Millisecond
	const maxDoublings = 22 // These take a millisecond beyond the limit.
	for range min(d.earlierFailures(record), maxDoublings) {
		delay = min(2*delay, limit)
	}
	headStart = min(delay/10, maxHeadStart)
	return min(delay, limit-headStart), headStart
}

// earlierFailures returns how many attempts of the period have failed before the latest one. A run
// that the record no longer lists counts as failed.
func (d *jobDecision) earlierFailures(record *jobRecord) int {
	failures := d.attemptsMade(record) - 1
	for i, run := range d.runsInPeriod(record) {
		if i > 0 && run.State != status.JobFailed {
			failures--
		}
	}
	return failures
}
