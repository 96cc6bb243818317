package main

import (
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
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

// reconcileLoop updates a DNS record whenever the sites' check results call for a change. It
// returns when counts is closed.
func (st *site) reconcileLoop(ctx context.Context, s *service, counts <-chan votes) {
	var reconciled verdicts // The last verdicts that required no change.
	var until time.Time     // The time at which the record must be read again.
	var backoff time.Duration
	var r reader
	for all := range counts {
		agreed := st.agreed(s, all)
		upToDate := maps.Equal(agreed, reconciled) && time.Now().Before(until)
		if len(agreed) == 0 || upToDate {
			reconciled = agreed
			continue
		}
		done, err := st.reconcile(ctx, s, &r, agreed)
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
// if this site has nothing more to do for these verdicts.
func (st *site) reconcile(ctx context.Context, s *service, r *reader, agreed verdicts) (done bool, err error) {
	readTime, prefix := quickReadTime, st.notePrefix(s, agreed)
	if r.isSlow { // A site that cannot reach the DNS server must not hold the lock while it finds that out.
		readTime = opTimeout
		if _, err := r.read(ctx, s, readTime); err != nil {
			return false, err
		}
	}
	// Every site that agrees queues for the lock, so another site continues if the holder dies.
	m := st.node.Mutex(s.lockName(),
		dmutex.WithMaxWait(opTimeout),
		dmutex.WithMaxHold(opTimeout),
		dmutex.WithLongHold(),
		dmutex.WithToken(),
	)
	err = m.Do(ctx, func(ctx context.Context, lease *dmutex.Lease) error {
		notes, err := lease.Value(ctx)
		done = err == nil && r.findNote(notes, prefix)
		if done || err != nil {
			return err
		}
		current, err := r.read(ctx, s, readTime)
		if err != nil {
			return err
		}
		if c, due := plan(s, agreed, current); due && !st.cfg.dryRun {
			if err := r.writeNotes(ctx, lease); err != nil {
				return err
			}
			if current, err = st.apply(ctx, lease, s, current, c); err != nil {
				return err
			}
		}
		done = st.conclude(s, agreed, current)
		if !done {
			return nil
		}
		return r.leaveNote(ctx, lease, prefix)
	})
	return done, err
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

// apply makes a change to the record that was read under the lock, and returns the record afterward. The
// wait for the lock may have been long, so apply first checks the servers and counts the votes again.
// The votes, which are the other sites' check results, are counted last so that they are recent.
func (st *site) apply(
	ctx context.Context, lease *dmutex.Lease, s *service, current recordContents, c change,
) (recordContents, error) {
	skip := func(why string) (recordContents, error) {
		st.recordDecision(s, "skipped", "action", c.action, "address", c.addr, "why", why)
		return current, nil
	}
	confirmed := st.confirm(ctx, s, c.conditions)
	token, err := lease.Token(ctx)
	if err != nil {
		return current, fmt.Errorf("get a fencing token: %w", err)
	}
	if err := confirmed(); err != nil {
		return skip(err.Error())
	}
	all, err := st.count(ctx)
	if err != nil {
		return current, err
	}
	agreed := st.agreed(s, all)
	if !c.isDue(s, agreed, current) {
		return skip("the votes have changed")
	}
	// Lease.Context reads the clock, so it detects a lease that expired while this process was
	// paused.
	if err := context.Cause(lease.Context()); err != nil {
		return current, err
	}
	if err := s.record.write(ctx, current, c, token); err != nil {
		return current, fmt.Errorf("%s %s: %w", c.action, c.addr, err)
	}
	cause := c.conditions[0]
	st.recordDecision(s, map[action]string{add: "added", remove: "removed"}[c.action], "address", c.addr,
		"why", c.reason(), "votes", all[votePrefix(cause.verdict, s, cause.addr)], "token", token)
	// Treat a write without effect as an error. Otherwise the sites would repeat it without a
	// backoff.
	if current, err = s.read(ctx); err == nil && c.isDue(s, agreed, current) {
		err = fmt.Errorf("%s %s: the write succeeded, but the record is unchanged", c.action, c.addr)
	}
	st.requestCount() // Another change may be due now.
	return current, err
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
