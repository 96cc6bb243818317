package local

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"time"

	"github.com/treequorum/dmutex/dmutex/internal/admission"
	"github.com/treequorum/dmutex/dmutex/internal/backend"
	"github.com/treequorum/dmutex/dmutex/internal/job"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/explain"
	"github.com/treequorum/dmutex/dmutex/x/problem"
	"github.com/treequorum/dmutex/node/value"
)

// This file reads and writes the notes of jobs, which package job defines.

// maxNoteAge is how long after the start of a read its note may decide a run. A call can thus read the note
// while it acquires a free lock. A pause or its end returns only after this time, so each later holder obeys it.
const maxNoteAge = 500 * time.Millisecond

// noteReader reads the note of one job, for a call that has passed the admission.
type noteReader struct {
	node   *Node
	name   string
	began  time.Time       // the start of the latest read in the background
	result <-chan job.Note // receives its note, or is closed if it fails
}

// prefetch begins a read in the background, unless the latest one is recent.
func (r *noteReader) prefetch(ctx context.Context) {
	if time.Since(r.began) < maxNoteAge {
		return
	}
	result := make(chan job.Note, 1)
	r.began, r.result = time.Now(), result
	go func() {
		defer close(result)
		ctx, cancel := context.WithTimeout(ctx, maxNoteAge)
		defer cancel()
		if note, err := r.node.readNote(ctx, r.name, r.node.scanAdmitted); err == nil {
			result <- note
		}
	}()
}

// read returns the result of a recent read, or of a new one.
func (r *noteReader) read(ctx context.Context) (job.Note, error) {
	if time.Since(r.began) < maxNoteAge {
		select {
		case note, ok := <-r.result:
			if ok {
				return note, nil
			}
		case <-ctx.Done():
		}
	}
	return r.node.readNote(ctx, r.name, r.node.scanAdmitted)
}

func (n *Node) readNote(
	ctx context.Context, name string, scan func(context.Context, value.Query) (value.Result, error),
) (job.Note, error) {
	page, err := scan(ctx, value.Query{Space: value.SpaceJobNote, Lock: job.NoteLock(name)})
	if len(page.Records) == 0 {
		return job.Note{}, n.underNameOfJob(ctx, err, name)
	}
	return job.DecodeNote(job.NoteLock(name), []byte(page.Records[0].Data)), err
}

// underNameOfJob restates an error about the lock of a note, because users know only the name of the job.
func (n *Node) underNameOfJob(ctx context.Context, err error, name string) error {
	switch e, _ := errors.AsType[*Error](err); {
	case e == nil:
		return err
	case e.Code == status.CodeCanceled, e.Code == status.CodeBusy && e.Holder == "":
		return backend.CanceledError(ctx, "no majority of the members has answered")
	case e.Lock != job.NoteLock(name):
		return err
	case e.Code == status.CodeOverloaded:
		return admission.Overloaded(name).WithCause(ctx.Err())
	case e.Code == status.CodeBusy:
		return status.CodeBusy.Errorf("job %q is busy: %s is %s; try again", name, e.Host, e.Label).WithCause(ctx.Err())
	}
	return n.view().Unavailable(name, false).WithCause(ctx.Err())
}

// readNotes returns the notes of the jobs with a prefix from one name to next, and perhaps others. If next is
// empty, no further note follows.
func (n *Node) readNotes(ctx context.Context, prefix, after string) (notes []job.Note, next string, _ error) {
	bound := func(name string) string {
		if name == "" {
			return ""
		}
		return job.NoteMark + explain.Truncate(name, job.MaxNoteOrder)
	}
	for cursor := bound(after); ; {
		page, err := n.scanPage(ctx, value.SpaceJobNote, bound(prefix), cursor)
		for _, r := range page.Records {
			notes = append(notes, job.DecodeNote(r.Lock, []byte(r.Data)))
		}
		cursor = page.Next
		next = explain.Truncate(strings.TrimPrefix(cursor, job.NoteMark), job.MaxNoteOrder)
		if next == "" || next > after {
			return notes, next, err
		}
	}
}

// changeNote applies a change to the note of a job, under the lock of that note.
func (n *Node) changeNote(ctx context.Context, name, why string, change func(*job.Note)) (note job.Note, _ error) {
	lease, err := backend.Lock(ctx, n, &backend.Options{Lock: job.NoteLock(name), Label: why}, false)
	if err != nil {
		return note, n.underNameOfJob(ctx, err, name)
	}
	defer func() { _ = backend.Unlock(ctx, lease) }() // A write that has finished stands, even if the lease is lost.
	err = lease.(*localLease).modify(ctx, value.SpaceJobNote, func(old Value) (*Value, error) {
		note = job.DecodeNote(job.NoteLock(name), old.Data)
		change(&note)
		note.Name = name
		return new(note.Encode(name, n.Now())), nil
	})
	return note, n.underNameOfJob(ctx, err, name)
}

// PauseJob implements proxy.Target.
func (n *Node) PauseJob(ctx context.Context, name string, lasts time.Duration) (status.Job, error) {
	return n.switchJob(ctx, name, "pausing the job", func(note *job.Note, j *status.Job) {
		note.Pause(j, n.Now(), lasts)
	})
}

// ResumeJob implements proxy.Target.
func (n *Node) ResumeJob(ctx context.Context, name string) (status.Job, error) {
	return n.switchJob(ctx, name, "resuming the job", func(note *job.Note, j *status.Job) { note.Resume(j, n.Now()) })
}

func (n *Node) switchJob(
	ctx context.Context, name, why string, change func(*job.Note, *status.Job),
) (status.Job, error) {
	if err := backend.CheckLockName(name); err != nil {
		return status.Job{}, err
	}
	listed, err := n.readJob(ctx, name)
	if err != nil {
		return status.Job{}, err
	}
	note, err := n.changeNote(ctx, name, why, func(note *job.Note) { change(note, &listed.Job) })
	if err != nil {
		return status.Job{}, err
	}
	time.Sleep(maxNoteAge)
	if latest, err := n.readJob(ctx, name); err == nil { // A run may have begun meanwhile.
		listed = latest
	}
	listed.Job.Name, listed.Job.State = name, cmp.Or(listed.Job.State, status.JobUnknown)
	note.Apply(&listed.Job, n.Now())
	return listed.Job, nil
}

// recordMiss writes the miss of the lease's latest decision, if it has one. A failure is only logged, because
// the caller learns of the obstacle anyway.
func (l *localLease) recordMiss(ctx context.Context) {
	l.mu.Lock()
	miss := l.miss
	l.mu.Unlock()
	if miss == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, beginTime)
	defer cancel()
	_, err := l.owner.changeNote(ctx, l.Name, "recording a miss of the job", func(note *job.Note) { note.Miss = *miss })
	if err != nil {
		l.warn(problem.MissUnrecorded, "cannot record that the job was not started: "+err.Error())
	}
}

// forgetMiss removes what a note says about the runs of its job, and keeps the pause.
func (n *Node) forgetMiss(ctx context.Context, name string) error {
	note, err := n.readNote(ctx, name, n.scanAdmitted)
	if note.Miss != (job.Miss{}) || note.Quiet != 0 {
		_, err = n.changeNote(ctx, name, "forgetting the job", func(note *job.Note) {
			note.Miss, note.Quiet = job.Miss{}, 0
		})
	}
	return err
}
