package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/treequorum/dmutex/dmutex"
)

const (
	// opTimeout limits each of three operations: reading a record, waiting for its lock, and all
	// work under that lock.
	opTimeout = 30 * time.Second
	// maxBackoff is the longest pause after an error. The pause grows because providers have rate
	// limits.
	maxBackoff = 16 * time.Second
)

// verdicts maps each address to the verdict on which enough sites agree. An address without such a
// verdict is absent.
type verdicts map[netip.Addr]verdict

// agreed returns, for each address, the check result (up or down) that at least Agree sites report,
// provided that this site is one of them. If enough sites report up and enough report down, up
// takes precedence.
func (st *site) agreed(s *service, all votes) verdicts {
	agreed := verdicts{}
	for _, addr := range s.all() {
		for _, v := range []verdict{up, down} {
			if sites := all[votePrefix(v, s, addr)]; len(sites) >= st.cfg.Agree {
				if slices.Contains(sites, st.node.Name()) {
					agreed[addr] = v
				}
				break
			}
		}
	}
	return agreed
}

// covers reports whether v has all of the other verdicts. A record that is in order for v is then in order
// for those too, because no change is due for the lack of a verdict.
func (v verdicts) covers(other verdicts) bool {
	for addr, verdict := range other {
		if v[addr] != verdict {
			return false
		}
	}
	return true
}

// reconcileLoop updates a DNS record whenever the sites' check results call for a change. It
// returns when counts is closed.
func (st *site) reconcileLoop(ctx context.Context, s *service, counts <-chan votes) {
	var reconciled verdicts // The last verdicts that required no change.
	var until time.Time     // The time at which the record must be read again.
	var backoff time.Duration
	var r reader
	feed := &verdictFeed{counts: counts, agree: func(all votes) verdicts { return st.agreed(s, all) }}
	for agreed, ok := feed.next(); ok; agreed, ok = feed.next() {
		upToDate := reconciled.covers(agreed) && time.Now().Before(until)
		if len(agreed) == 0 || upToDate {
			reconciled = agreed
			continue
		}
		current, stop := feed.while(ctx, agreed)
		done, err := st.reconcile(ctx, current, s, &r, agreed)
		stop()
		reconciled = nil
		if done {
			reconciled = agreed
			until = time.Now().Add(st.cfg.rereadInterval())
		}
		if err == nil || ctx.Err() != nil {
			backoff = 0
			continue
		}
		backoff = min(max(2*backoff, time.Second), maxBackoff)
		st.recordDecision(s, "failed", "error", err, "retry_in", backoff)
		wait(ctx, time.After(backoff))
	}
}

// reconcile takes this site's turn with a record, and makes one change if that is needed. It returns true
// if this site has nothing more to do for these verdicts. The context current ends with them.
func (st *site) reconcile(ctx, current context.Context, s *service, r *reader, agreed verdicts) (done bool, _ error) {
	if r.readAt.IsZero() { // The notes from before this site's start can have any age, so they count as seen.
		notes, err := st.node.Mutex(s.lockName()).Peek(ctx)
		if err != nil {
			return false, err
		}
		r.findNote(notes, "")
	}
	if r.mustReadAlone() {
		if err := r.read(ctx, s); err != nil {
			return false, err
		}
		_, isDue := plan(s, agreed, r.contents)
		if _, isKept := firstPublished(s, agreed, r.contents, down); !isDue && !isKept {
			return true, nil
		}
	}
	return st.awaitTurn(ctx, current, s, r, agreed)
}

// awaitTurn calls takeTurn under the lock, unless current ends first. A change thus does not wait behind the
// turns for earlier verdicts.
func (st *site) awaitTurn(ctx, current context.Context, s *service, r *reader, agreed verdicts) (done bool, _ error) {
	// Every site that agrees queues for the lock, so another site continues if the holder dies.
	m := st.node.Mutex(s.lockName(),
		dmutex.WithMaxWait(opTimeout),
		dmutex.WithMaxHold(opTimeout),
		dmutex.WithLongHold(),
		dmutex.WithToken(),
	)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stay := context.AfterFunc(current, cancel)
	isFirst, isOwnTurn := true, false
	turn := func(ctx context.Context, lease *dmutex.Lease) (err error) {
		isOwnTurn = stay()
		if isOwnTurn {
			done, err = st.takeTurn(ctx, lease, s, r, agreed, isFirst)
		}
		return err
	}
	err := m.TryDo(ctx, turn)
	if !isOwnTurn && errors.Is(err, dmutex.ErrBusy) {
		isFirst = false
		err = m.Do(ctx, turn)
	}
	if !isOwnTurn && current.Err() != nil {
		return false, nil
	}
	return done, err
}

// takeTurn is the part of reconcile that needs the lock. isFirst reports that the site has not waited for it.
func (st *site) takeTurn(
	ctx context.Context, lease *dmutex.Lease, s *service, r *reader, agreed verdicts, isFirst bool,
) (done bool, _ error) {
	prefix := st.notePrefix(s, agreed)
	// The servers for the probable change are checked during the reads.
	var confirmed func() error
	probable, isProbable := plan(s, agreed, r.contents)
	if isProbable && !st.cfg.dryRun {
		confirmed = st.confirm(ctx, s, probable.conditions)
	}
	read := sync.OnceValue(func() error { return r.read(ctx, s) })
	notes := async(func() (dmutex.Value, error) { return lease.Value(ctx) })
	if isProbable && isFirst { // Other sites have hardly made the change, so the read does not await their notes.
		_ = read()
	}
	if v, err := notes(); err != nil || r.findNote(v, prefix) {
		return err == nil, err
	}
	if err := read(); err != nil {
		return false, err
	}
	if c, due := plan(s, agreed, r.contents); due && !st.cfg.dryRun {
		if confirmed == nil || !slices.Equal(c.conditions, probable.conditions) {
			confirmed = st.confirm(ctx, s, c.conditions)
		}
		if err := st.apply(ctx, lease, s, r, c, confirmed); err != nil {
			return false, err
		}
	}
	if !st.conclude(s, agreed, r.contents) {
		return false, nil
	}
	return true, r.leaveNote(ctx, lease, prefix)
}

// conclude reports whether this site will make no further change. It logs what then remains wrong.
func (st *site) conclude(s *service, agreed verdicts, current recordContents) bool {
	c, due := plan(s, agreed, current)
	switch addr, isKept := firstPublished(s, agreed, current, down); {
	case due && !st.cfg.dryRun:
		return false
	case due:
		st.recordDecision(s, "would "+string(c.action), "address", c.addr, "why", c.reason())
	case isKept:
		st.recordDecision(s, "kept", "address", addr,
			"why", "the address is down, but no other address in the record is agreed to be up")
	}
	return true
}

// apply makes a change to the record that r has read under the lock, and reads it again. The wait for the
// lock may have been long, so apply first awaits a new check of the servers, and counts the votes again.
// The votes, which are the other sites' check results, are counted last so that they are recent.
func (st *site) apply(
	ctx context.Context, lease *dmutex.Lease, s *service, r *reader, c change, confirmed func() error,
) error {
	skip := func(why string) error {
		st.recordDecision(s, "skipped", "action", c.action, "address", c.addr, "why", why)
		return nil
	}
	token, err := lease.Token(ctx)
	if err != nil {
		return fmt.Errorf("get a fencing token: %w", err)
	}
	if err := confirmed(); err != nil {
		return skip(err.Error())
	}
	counted := async(func() (votes, error) { return st.count(ctx) })
	notesErr := r.writeNotes(ctx, lease)
	all, err := counted()
	if err := cmp.Or(notesErr, err); err != nil {
		return err
	}
	agreed := st.agreed(s, all)
	if !c.isDue(s, agreed, r.contents) {
		return skip("the votes have changed")
	}
	// Lease.Context reads the clock, so it detects a lease that expired while this process was
	// paused.
	if err := context.Cause(lease.Context()); err != nil {
		return err
	}
	if err := s.record.write(ctx, r.contents, c, token); err != nil {
		return fmt.Errorf("%s %s: %w", c.action, c.addr, err)
	}
	cause := c.conditions[0]
	st.recordDecision(s, map[action]string{add: "added", remove: "removed"}[c.action], "address", c.addr,
		"why", c.reason(), "votes", all[votePrefix(cause.verdict, s, cause.addr)], "token", token)
	// Treat a write without effect as an error. Otherwise the sites would repeat it without a
	// backoff.
	err = r.read(ctx, s)
	if err == nil && c.isDue(s, agreed, r.contents) {
		err = fmt.Errorf("%s %s: the write succeeded, but the record is unchanged", c.action, c.addr)
	}
	st.requestCount() // Another change may be due now.
	return err
}

// confirm starts a check of the server in each condition. It returns a function that waits for the
// results and reports the first condition that this site could not confirm.
//
// The results that the sites have published are not enough, because each remains in place until
// that site's next check ends. When all servers fail together, the sites may already agree that one
// is down while they still agree that another is up.
func (st *site) confirm(ctx context.Context, s *service, conditions []condition) func() error {
	var results []func() (verdict, string)
	for _, cond := range conditions {
		check := func() (verdict, string) { return st.runCheck(ctx, s, cond.addr) }
		results = append(results, async(check))
	}
	return func() error {
		for i, cond := range conditions {
			if seen, why := results[i](); seen != cond.verdict {
				return fmt.Errorf("a new check did not confirm that %s is %s (result: %s)",
					cond.addr, cond.verdict, why)
			}
		}
		return nil
	}
}

// recordDecision logs a decision and counts it in the metrics. The decisions that need the
// attention of an operator are warnings.
func (st *site) recordDecision(s *service, decision string, fields ...any) {
	st.metrics.decisions.WithLabelValues(s.Name, decision).Inc()
	if log := st.log.With("service", s.Name); decision == "failed" || decision == "kept" {
		log.Warn(decision, fields...)
	} else {
		log.Info(decision, fields...)
	}
}
