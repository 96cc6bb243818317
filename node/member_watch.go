package node

import "slices"

// This file contains the member's half of watching a lock, and requester_watch.go contains the
// other half. Like the other admin messages, a watch is outside the lock protocol (R36).

// These constants limit watches (R32).
const (
	MaxWatches       = 256 // The number of locks that one node can watch.
	updatesPerSecond = 16  // The highest rate at which a member reports changes of one lock.
)

// maxWatchers is the number of watches of all nodes at which a member refuses those of clients.
const maxWatchers = 50_000

// watchedLock is a member's state for a lock that some node watches. Its timer reports changes, and
// polls the owners of the grants.
type watchedLock struct {
	timer
	lock     string
	watchers []*session
	reported []GrantReport // The grants in the latest report to all watchers.
	updates  bucket        // Limits the rate of the reports to all watchers.
	nextPoll Instant       // When the watchers and the grants are checked next.
}

// watchTable serves the nodes that watch locks at this member (R61).
type watchTable struct {
	env    *environment
	member *member

	watched  map[string]*watchedLock // The keys are users' names.
	watchers int                     // The total length of all lists of watchers.
	// The number of the latest reply. It follows the monotonic clock, so that it keeps rising after
	// a clean restart. Timestamps cannot order the replies, because wrong wall clocks can lower
	// them.
	sequence uint64
}

// handleWatch starts or renews a watch, and replies with the grants of the lock. A member in its
// startup wait does not reply, because it does not know its predecessor's grants.
func (wt *watchTable) handleWatch(m *Message) {
	s := wt.member.sessions.byKey[sessionKey{m.From, m.FromIncarnation}]
	if s == nil || s.goodbye || wt.member.starting || parseName(m.Lock).Role != RoleLock {
		return
	}
	_, renewed := s.watches[m.Lock]
	// A node may replace all of its watches before the member has let the old ones expire.
	noRoomForClient := s.client && wt.watchers >= maxWatchers
	full := len(s.watches) >= 2*MaxWatches || noRoomForClient
	tooMany := !renewed && full
	if tooMany || s.limits.watch.full(wt.env.now) { // R32: watches are limited.
		wt.env.replyBusy(m)
		return
	}
	s.limits.watch.add(wt.env.now, min(wt.env.timing.ttl, Second)/(4*MaxWatches))
	w := wt.watched[m.Lock]
	report := wt.report(m.Lock)
	if w == nil {
		w = &watchedLock{lock: m.Lock, reported: report.List[0].Grants}
		wt.watched[m.Lock] = w
		wt.env.timers.set(w, wt.env.now)
	}
	if s.watches == nil {
		s.watches = make(map[string]Instant)
	}
	s.watches[m.Lock] = wt.env.now.Add(wt.env.timing.ttl)
	if !renewed {
		w.watchers = append(w.watchers, s)
		wt.watchers++
	}
	wt.reply(s, m.Lock, report)
}

// endWatches removes the watches of a session that has ended. They are deleted in the current step,
// so that a node cannot collect watches by opening one session after another (R32).
func (wt *watchTable) endWatches(s *session) {
	for _, lock := range sortedKeys(s.watches) {
		w := wt.watched[lock]
		w.nextPoll = wt.env.now
		wt.env.timers.set(w, wt.env.now)
	}
	s.watches = nil
}

func (wt *watchTable) reply(s *session, lock string, report *Report) {
	wt.sequence = max(wt.sequence+1, uint64(wt.env.now))
	wt.env.send(&Message{
		Type:          MsgWatchReply,
		To:            s.key.name,
		ToIncarnation: s.key.inc,
		Round:         wt.sequence,
		Lock:          lock,
		Report:        report,
	})
}

// watchOf returns the watch that covers a lock or a slot, or nil.
func (wt *watchTable) watchOf(l *lockState) *watchedLock {
	if len(wt.watched) == 0 || l.parsed.Role == RoleTurn {
		return nil
	}
	return wt.watched[l.parsed.Lock]
}

// covered returns the member's state for a lock and for its slots.
func (wt *watchTable) covered(lock string) []*lockState {
	var locks []*lockState
	for _, name := range wt.member.lockNames.namesOf(lock) {
		if l := wt.member.locks[name]; l != nil && l.parsed.Role != RoleTurn {
			locks = append(locks, l)
		}
	}
	return locks
}

// report returns the grants of a lock and of its slots, in one list.
func (wt *watchTable) report(lock string) *Report {
	r := LockReport{Name: lock}
	for _, l := range wt.covered(lock) {
		wt.member.reportGrants(&r, l)
	}
	return &Report{Node: wt.env.cfg.Name, Incarnation: wt.env.inc, Member: true, List: []LockReport{r}}
}

// changed schedules a report to the watchers of a lock whose grants may have changed. The report is
// sent in the current step, unless that would exceed the rate limit.
func (wt *watchTable) changed(l *lockState) {
	if w := wt.watchOf(l); w != nil {
		wt.env.timers.setEarlier(w, max(wt.env.now, w.updates.emptyAt.Add(-adminBurst)))
	}
}

// update polls a watched lock if a poll is due, and reports any change to its watchers (R61).
func (wt *watchTable) update(w *watchedLock) {
	if wt.env.now >= w.nextPoll {
		wt.poll(w)
	}
	if len(w.watchers) == 0 {
		delete(wt.watched, w.lock)
		return
	}
	listed := wt.listed(w.lock)
	if slices.ContainsFunc(listed, func(g *queuedRequest) bool { return !g.hasLongLease() }) {
		w.nextPoll = min(w.nextPoll, wt.env.now.Add(wt.env.timing.retry))
	}
	wt.env.timers.set(w, w.nextPoll)
	wt.announceWatch(w, listed)
	report := wt.report(w.lock)
	grants := report.List[0].Grants
	same := func(a, b GrantReport) bool { return a.Holds == b.Holds && a.SameCaller(&b.WaitReport) }
	if slices.EqualFunc(grants, w.reported, same) {
		return
	}
	w.reported = grants
	w.updates.add(wt.env.now, Second/updatesPerSecond)
	for _, s := range w.watchers {
		wt.reply(s, w.lock, report)
	}
}

// poll removes the watchers that have not renewed their watch, and validates the grants. Without a
// waiter, nothing else would reveal a lost announcement of the holder.
func (wt *watchTable) poll(w *watchedLock) {
	w.nextPoll = forever
	w.watchers = slices.DeleteFunc(w.watchers, func(s *session) bool {
		expired := s.watches[w.lock] <= wt.env.now
		if expired {
			delete(s.watches, w.lock)
			wt.watchers--
		} else {
			w.nextPoll = min(w.nextPoll, s.watches[w.lock])
		}
		return expired
	})
	if len(w.watchers) == 0 {
		return
	}
	wt.member.validateOldest(wt.listed(w.lock), maxValidates, wt.env.timing.retry)
}

// announceWatch validates the grants whose owners do not know yet that the lock is watched, so that
// they make themselves known (R63). The holder of a long lease has already done so.
func (wt *watchTable) announceWatch(w *watchedLock, listed []*queuedRequest) {
	unaware := slices.DeleteFunc(listed, func(g *queuedRequest) bool { return g.knowsWatch || g.hasLongLease() })
	wt.member.validateOldest(unaware, maxValidates, 0)
	if len(unaware) > maxValidates {
		wt.env.timers.setEarlier(w, wt.env.now.Add(wt.env.timing.alignment))
	}
}

// listed returns the grants that fit into the report on a lock.
func (wt *watchTable) listed(lock string) []*queuedRequest {
	var grants []*queuedRequest
	for _, l := range wt.covered(lock) {
		grants = append(grants, l.grants[:min(len(l.grants), MaxReportHolders-len(grants))]...)
	}
	return grants
}
