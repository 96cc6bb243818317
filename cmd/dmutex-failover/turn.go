package main

import (
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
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
	// quickReadTime limits a read, unless the previous one has failed or was slow.
	quickReadTime = 5 * time.Second
	// maxNotes keeps the notes within the size of a value.
	maxNotes = 6
)

// reader is what one site remembers of its turns with one record.
type reader struct {
	notes    []string       // The notes at this site's latest turn, with the most recent one first.
	readAt   time.Time      // When this site has last read the record itself.
	contents recordContents // The result of that read.
	isSlow   bool           // That read has failed or was slow, so the next one must not make other sites wait.
}

func (c *config) rereadInterval() time.Duration {
	return max(minRereadInterval, time.Duration(len(c.Services))*rereadTimePerService)
}

// notePrefix identifies the verdicts for which a record is in order.
func (st *site) notePrefix(s *service, agreed verdicts) string {
	return fmt.Sprintf("%.8x:", sha256.Sum256(fmt.Append(nil, s.Addresses, s.Standby, agreed, st.cfg.dryRun)))
}

// mustReadAlone reports whether the site reads the record without the lock first. A site that may be unable
// to reach the DNS server must not hold the lock while it finds that out.
func (r *reader) mustReadAlone() bool { return r.isSlow || time.Since(r.readAt) >= ownReadInterval }

// findNote reports whether another site has found the record in order since this site's previous turn.
func (r *reader) findNote(v dmutex.Value, prefix string) bool {
	seen := r.notes
	r.notes = strings.Fields(string(v.Data))
	isNew := func(note string) bool { return strings.HasPrefix(note, prefix) && !slices.Contains(seen, note) }
	return slices.ContainsFunc(r.notes, isNew)
}

// leaveNote tells the other sites that the record is in order. The ID of the lease makes the note unique.
func (r *reader) leaveNote(ctx context.Context, lease *dmutex.Lease, prefix string) error {
	others := slices.DeleteFunc(r.notes, func(note string) bool { return strings.HasPrefix(note, prefix) })
	id := sha256.Sum256([]byte(lease.ID()))
	return r.writeNotes(ctx, lease, slices.Insert(others, 0, fmt.Sprintf("%s%.8x", prefix, id))...)
}

func (r *reader) writeNotes(ctx context.Context, lease *dmutex.Lease, notes ...string) error {
	r.notes = notes[:min(len(notes), maxNotes)]
	v := dmutex.Value{Data: []byte(strings.Join(r.notes, " "))}
	return lease.Update(ctx, func(dmutex.Value) dmutex.Value { return v })
}

// read reads the record within a time limit, and remembers how that went.
func (r *reader) read(ctx context.Context, s *service) (err error) {
	limit := quickReadTime
	if r.isSlow {
		limit = opTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	r.readAt = time.Now()
	r.contents, err = s.read(ctx)
	r.isSlow = err != nil || time.Since(r.readAt) > quickReadTime/2
	return err
}

// verdictFeed turns the counts of the votes into the verdicts for one service.
type verdictFeed struct {
	counts <-chan votes
	agree  func(votes) verdicts

	unread    verdicts // The latest verdicts that arrived during a turn.
	hasUnread bool
}

// next blocks until there is another count. It returns false when the counts have ended.
func (f *verdictFeed) next() (verdicts, bool) {
	if f.hasUnread && len(f.counts) == 0 {
		f.hasUnread = false
		return f.unread, true
	}
	f.hasUnread = false
	all, ok := <-f.counts
	return f.agree(all), ok
}

// while returns a context that ends when the verdicts change. Call stop before the next call of next.
func (f *verdictFeed) while(ctx context.Context, agreed verdicts) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() {
		defer cancel()
		for {
			select {
			case <-ctx.Done():
				return
			case all := <-f.counts:
				f.unread, f.hasUnread = f.agree(all), true
			}
			if !maps.Equal(f.unread, agreed) {
				return
			}
		}
	})
	return ctx, func() {
		cancel()
		wg.Wait()
	}
}
