package job

import (
	"cmp"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"strings"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/explain"
	"github.com/treequorum/dmutex/dmutex/x/period"
)

// The pause and the miss of a job are its note. A note is the value of a lock of its own, so that writing it
// does not wait for a run. It is not in the job's record, which must have a run.

// NoteMark begins the lock name of each note. It is a Unicode noncharacter, which no user's name may begin with.
const NoteMark = "\uFDD0"

const (
	// maxNoteHead limits the part of a job's name that the lock name of its note repeats. A hash replaces the rest.
	maxNoteHead = 200
	hashBytes   = 32
	// MaxNoteOrder is the length up to which the notes have the same order as their jobs.
	MaxNoteOrder = maxNoteHead - 4
)

// NoteLock returns the name of the lock whose value is the note of a job.
func NoteLock(name string) string {
	if len(name) <= maxNoteHead {
		return NoteMark + name
	}
	hash := sha256.Sum256([]byte(name))
	return NoteMark + explain.Truncate(name, maxNoteHead) + base64.RawURLEncoding.EncodeToString(hash[:])[:hashBytes]
}

// Note is the JSON in the value of a note. Its times are milliseconds since the Unix epoch, by the members' clocks.
type Note struct {
	Name string `json:"-"`
	Tail string `json:"t,omitempty"` // the part of Name that the lock name omits

	Since int64 `json:"s,omitempty"` // the start of the latest pause
	Until int64 `json:"u,omitempty"` // its end, if that is known
	Quiet int64 `json:"q,omitempty"` // the earliest time at which the job is overdue after that end

	Miss Miss `json:"m,omitzero"`
}

// Miss is a call that could not start a job that was due.
type Miss struct {
	Run     storedRun `json:"r"`
	After   int64     `json:"a,omitempty"` // when the latest run began; another run ends the miss
	Expires int64     `json:"e"`
}

// DecodeNote returns the note in the value of a lock that [NoteLock] has named. An unreadable note pauses its
// job, until a person resumes it.
func DecodeNote(lock string, data []byte) (n Note) {
	if len(data) > 0 && json.Unmarshal(data, &n) != nil {
		n = Note{Since: 1}
	}
	n.Name = strings.TrimPrefix(lock, NoteMark)
	if len(n.Name) > maxNoteHead {
		n.Name = n.Name[:len(n.Name)-hashBytes] + n.Tail
	}
	return n
}

// Encode returns the value that keeps the note of a job for as long as it has an effect.
func (n *Note) Encode(name string, now time.Time) status.Value {
	n.Tail = name[len(explain.Truncate(name, maxNoteHead)):]
	expires := time.UnixMilli(max(n.Until, n.Quiet, n.Miss.Expires))
	switch {
	case n.Since != 0 && n.Until == 0:
		return status.Value{Data: encodeJSON(n)}
	case expires.After(now):
		return status.Value{Data: encodeJSON(n), Expires: expires}
	}
	return status.Value{}
}

// PauseAt returns the pause that applies at a time, or zero.
func (n *Note) PauseAt(now time.Time) (p status.JobPause) {
	hasEnded := n.Until != 0 && now.UnixMilli() >= n.Until
	if n.Since != 0 && !hasEnded {
		p.Since = time.UnixMilli(n.Since).UTC()
		if n.Until != 0 {
			p.Until = time.UnixMilli(n.Until).UTC()
		}
	}
	return p
}

// Pause begins or prolongs a pause, which has no end if lasts is zero.
func (n *Note) Pause(j *status.Job, now time.Time, lasts time.Duration) {
	n.Since = cmp.Or(n.PauseAt(now).Since, now).UnixMilli()
	n.Until = 0
	if lasts > 0 {
		n.endPause(j, now.Add(lasts))
	}
}

// Resume ends the pause, if there is one.
func (n *Note) Resume(j *status.Job, now time.Time) {
	if !n.PauseAt(now).Since.IsZero() {
		n.endPause(j, now)
		n.Since = 0 // A node whose clock is behind must not wait for Until.
	}
}

// endPause gives the job a whole period after the end, before it is overdue.
func (n *Note) endPause(j *status.Job, end time.Time) {
	n.Until, n.Quiet = end.UnixMilli(), 0
	if p, err := period.Parse(j.Period); err == nil && !p.IsEver() {
		n.Quiet = p.Overdue(p.In(end.In(j.Latest().Asked.Location()))).UnixMilli()
	}
}

// Apply adds the note to the state of its job. If the job has no record, it stays zero unless the note has an effect.
func (n *Note) Apply(j *status.Job, now time.Time) {
	if quiet := time.UnixMilli(n.Quiet).UTC(); !j.Overdue.IsZero() && quiet.After(j.Overdue) {
		j.Overdue, j.State = quiet, j.Latest().State
		UpdateOverdue(j, now)
	}
	if n.Miss.After == max(0, j.Latest().Began.UnixMilli()) && now.UnixMilli() < n.Miss.Expires {
		j.Name, j.State, j.Miss = n.Name, status.JobFailed, n.Miss.Run.status()
		j.Due = cmp.Or(j.Due, j.Miss.Asked.UTC())
	}
	j.Pause = n.PauseAt(now)
	if j.Pause.Since.IsZero() {
		return
	}
	j.Name, j.State = n.Name, status.JobPaused
	switch state := j.Latest().State; {
	case state == status.JobRunning, state == status.JobUnconfirmed:
		j.State = state
	case j.Pause.Until.IsZero(), len(j.Runs) == 0, !j.Due.IsZero() && j.Due.Before(j.Pause.Until):
		j.Due = j.Pause.Until
	}
}
