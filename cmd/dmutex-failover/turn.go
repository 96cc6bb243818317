package main

import (
	"context"
	"crypto/sha256"
	"fmt"
	"strings"
	"time"

	"github.com/treequorum/dmutex/dmutex"
)

// DNS providers have rate limits, so the sites share their reads. A site that has found a record in order
// leaves a note in the value of the record's lock. Each site that may change the record removes the note first.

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
)

// reader is what one site remembers of its turns with one record.
type reader struct {
	note   string    // The latest note that this site has seen or written.
	readAt time.Time // When this site has last read the record itself.
	isSlow bool      // That read has failed or was slow, so the next one must not make other sites wait.
}

func (c *config) rereadInterval() time.Duration {
	return max(minRereadInterval, time.Duration(len(c.Services))*rereadTimePerService)
}

// notePrefix identifies the verdicts for which a record is in order.
func (st *site) notePrefix(s *service, agreed verdicts) string {
	return fmt.Sprintf("%x ", sha256.Sum256(fmt.Append(nil, s.Addresses, s.Standby, agreed, st.cfg.dryRun)))
}

// takeNote reports whether another site has found the record in order since this site's previous turn.
// Otherwise it removes the note.
func (r *reader) takeNote(ctx context.Context, lease *dmutex.Lease, prefix string) (isNew bool, _ error) {
	err := lease.Update(ctx, func(v dmutex.Value) dmutex.Value {
		note := string(v.Data)
		isNew = strings.HasPrefix(note, prefix) && note != r.note && time.Since(r.readAt) < ownReadInterval
		r.note = note
		if isNew {
			return v
		}
		return dmutex.Value{}
	})
	return isNew && err == nil, err
}

// leaveNote tells the other sites that the record is in order. The ID of the lease makes the note unique.
func (r *reader) leaveNote(ctx context.Context, lease *dmutex.Lease, prefix string) error {
	r.note = prefix + lease.ID()
	return lease.Update(ctx, func(dmutex.Value) dmutex.Value { return dmutex.Value{Data: []byte(r.note)} })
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
