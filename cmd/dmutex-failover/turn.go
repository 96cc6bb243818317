package main

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/treequorum/dmutex/dmutex"
)

// DNS providers have rate limits, so the sites share their reads. A site that has found a record in order
// leaves a note in the value of the record's lock. There is one note for each set of verdicts, because sites may
// disagree. A site removes all notes before it changes the record.

const (
	// minRereadInterval is how often a record is read while the sites' check results stay the same.
	// Someone else may have changed the record.
	minRereadInterval = time.Minute
	// rereadTimePerService lengthens that interval, so that all sites together make 50 reads per minute at most.
	rereadTimePerService = minRereadInterval / 50
	// ownReadInterval is how often a site reads a record despite the notes, so that its own faults show.
	ownReadInterval = 30 * time.Minute
	// quickReadTime limits a read under the lock, unless a read has just succeeded without the lock.
	quickReadTime = 5 * time.Second
	// maxNotes keeps the notes within the size of a value.
	maxNotes = 6
)

// reader is what one site remembers of its turns with one record.
type reader struct {
	notes  []string  // The notes at this site's latest turn, with the most recent one first.
	readAt time.Time // When this site has last read the record itself.
	isSlow bool      // That read has failed or was slow, so the next one must not make other sites wait.
}

func (c *config) rereadInterval() time.Duration {
	return max(minRereadInterval, time.Duration(len(c.Services))*rereadTimePerService)
}

// notePrefix identifies the verdicts for which a record is in order.
func (st *site) notePrefix(s *service, agreed verdicts) string {
	return fmt.Sprintf("%.8x:", sha256.Sum256(fmt.Append(nil, s.Addresses, s.Standby, agreed, st.cfg.dryRun)))
}

// findNote reports whether another site has found the record in order since this site's previous turn.
func (r *reader) findNote(v dmutex.Value, prefix string) bool {
	seen := r.notes
	r.notes = strings.Fields(string(v.Data))
	isNew := func(note string) bool { return strings.HasPrefix(note, prefix) && !slices.Contains(seen, note) }
	return slices.ContainsFunc(r.notes, isNew) && time.Since(r.readAt) < ownReadInterval
}

// leaveNote tells the other sites that the record is in order. The ID of the lease makes the note unique.
func (r *reader) leaveNote(ctx context.Context, lease *dmutex.Lease, prefix string) error {
	others := slices.DeleteFunc(r.notes, func(note string) bool { return strings.HasPrefix(note, prefix) })
	id := sha256.Sum256([]byte(lease.ID()))
	return r.writeNotes(ctx, lease, slices.Insert(others, 0, fmt.Sprintf("%s%.8x", prefix, id))...)
}

func (r *reader) writeNotes(ctx context.Context, lease *dmutex.Lease, notes ...string) error {
	r.notes = notes[:min(len(notes), maxNotes)]
	return lease.Update(ctx, func(dmutex.Value) dmutex.Value { return dmutex.Value{Data: []byte(strings.Join(r.notes, " "))} })
}

// read reads the record within a time limit, and remembers how that went.
func (r *reader) read(ctx context.Context, s *service, limit time.Duration) (recordContents, error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	r.readAt = time.Now()
	current, err := s.read(ctx)
	r.isSlow = err != nil || time.Since(r.readAt) > quickReadTime/2
	return current, err
}
