package job

import (
	"fmt"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
	"github.com/treequorum/dmutex/dmutex/x/explain"
)

// This file decides for a caller that must not start a job that is due (O9).

const (
	// Drained is the obstacle of a caller at a drained node.
	Drained = "the agent is drained"
	// drainPause is how often that caller asks again.
	drainPause = 5 * time.Second
	// drainTicket is the deferral of that caller once the other hosts have had their head start.
	drainTicket = "drained"
)

// checkObstacles returns a response with an obstacle, or an error, if the caller must not start the job.
func (d *Decision) checkObstacles(record *jobRecord) (wire.BeginResponse, error) {
	note, err := d.cluster.ReadNote()
	if err != nil {
		return wire.BeginResponse{}, err
	}
	if response, err := d.CheckPause(&note, d.members.Earliest); response.Obstacle != "" || err != nil {
		return response, err
	}
	response := wire.BeginResponse{Obstacle: explain.Printable(d.request.CannotRun, maxDetailBytes)}
	switch {
	case d.attemptsMade(record) >= d.attemptsAllowed(record) && !d.isUnused(record):
		return wire.BeginResponse{}, nil // O4 applies.
	case response.Obstacle == "" && d.cluster.IsDrained:
		response = d.deferDrained()
	}
	if response.Obstacle != "" && !response.IsHeadStart && d.attemptsMade(record) == 0 {
		d.noteMiss(&note.Miss, response.Obstacle)
	}
	if response.Deferral != "" && d.request.RetryDelayMS == nil { // This caller does not expect a deferral.
		return wire.BeginResponse{}, status.CodeBusy.Errorf("job %q was %s", d.name, response.Reason())
	}
	return response, nil
}

// CheckPause returns a response with an obstacle if the job is paused. For the period "ever", it returns an error
// instead, because a script would take a skip for a job that is done.
func (d *Decision) CheckPause(note *Note, now time.Time) (wire.BeginResponse, error) {
	pause := note.PauseAt(now)
	if pause.Since.IsZero() {
		return wire.BeginResponse{}, nil
	}
	obstacle := fmt.Sprintf(`it is %v; to end that, run "dmutex jobs --resume %s"`, pause, explain.ShellWord(d.name))
	if d.period.IsEver() {
		return wire.BeginResponse{}, status.CodeBusy.Errorf("job %q was not started: %s", d.name, obstacle)
	}
	return wire.BeginResponse{Obstacle: obstacle}, nil
}

// deferDrained first gives the other hosts a head start, and then makes the caller wait for the end of the drain.
func (d *Decision) deferDrained() wire.BeginResponse {
	delay := min(maxHeadStart, d.period.Span()/10)
	if !d.request.IsTry {
		delay = min(delay, d.request.Patience/2)
	}
	isFirst := delay > 0 && d.request.Deferral != drainTicket
	if !isFirst {
		delay = drainPause
	}
	return wire.BeginResponse{
		Obstacle:    Drained,
		Deferral:    drainTicket,
		Delay:       status.Duration(delay),
		IsHeadStart: isFirst,
	}
}

// noteMiss sets the miss of the decision, unless the period has one for the same reason.
func (d *Decision) noteMiss(known *Miss, reason string) {
	miss := Miss{Run: newStoredRun(d.host, 0, d.request.Asked, d.request.Now), After: d.latestBegan}
	miss.Run.State, miss.Run.Detail = status.JobFailed, reason
	overdue := d.members.Latest
	if !d.period.IsEver() {
		overdue = d.period.Overdue(overdue.In(d.request.Asked.Location()))
	}
	miss.Expires = overdue.Add(wire.MaxJobWait).UnixMilli()
	isCurrent := !known.Run.asked().Before(d.start) && d.members.Latest.UnixMilli() < known.Expires
	if !isCurrent || known.After != miss.After || known.Run.Detail != reason {
		d.Miss = &miss
	}
}
