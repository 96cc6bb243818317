package node

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/treequorum/dmutex/quorum"
)

// checkInvariants checks the conditions that must hold for a node between any two calls.
func checkInvariants(n *Core) error {
	return errors.Join(checkTimers(n), checkLocks(n), checkSessions(n), checkFloors(n), checkRequests(n), checkLayouts(n),
		checkTallies(n), checkNames(n), checkSemaphores(n), checkIdle(n))
}

// checkLayouts checks that the peers are exactly the voters of the configurations in use.
func checkLayouts(n *Core) error {
	var voters quorum.Set
	for _, l := range n.env.layouts {
		if l.members.Len() != len(l.Voters) || l.members != n.env.numbersOf(l.Names()) {
			return fmt.Errorf("%v has the members %v", l.Configuration, l.members)
		}
		voters = voters.Union(l.members)
	}
	if voters.Len() != len(n.env.peers) || n.env.changing() && !n.env.latest().Follows(n.env.layouts[1].Configuration) {
		return fmt.Errorf("the node has %d peers for the configurations %v", len(n.env.peers), n.env.layouts)
	}
	for i := range n.env.peers {
		if n.env.peers[i].id != i {
			return fmt.Errorf("peer %d has number %d", i, n.env.peers[i].id)
		}
	}
	if slices.ContainsFunc(n.requester.table.requests, func(r *request) bool { return len(r.progress) != len(n.env.peers) }) {
		return errors.New("a request has not followed the peers")
	}
	return nil
}

// checkTallies checks the counts that KeepAlives use. They may lag only while the pacer has work.
func checkTallies(n *Core) error {
	if n.requester.table.pacer.pos != 0 || !n.env.isRunning() {
		return nil
	}
	standbys := 0
	requests := make([]int, len(n.env.peers))
	for _, r := range n.requester.table.requests {
		if r.isQuiet() {
			standbys++
		}
		for i := range n.env.peers {
			if r.isAt(&n.env.peers[i]) {
				requests[i]++
			}
		}
	}
	for i := range n.env.peers {
		if p := &n.env.peers[i]; p.requests != requests[i] {
			return fmt.Errorf("R8: %s should have %d requests, counted %d", p.name, requests[i], p.requests)
		}
	}
	if standbys != n.requester.table.standbys {
		return fmt.Errorf("R53: %d standbys are quiet, counted %d", standbys, n.requester.table.standbys)
	}
	return nil
}

// checkNames checks that the indexes list exactly the internal names in use.
func checkNames(n *Core) error {
	locks, locals := make(nameIndex), make(nameIndex)
	for name := range n.member.locks {
		locks.add(parseName(name))
	}
	for name := range n.requester.table.locals {
		locals.add(parseName(name))
	}
	if !maps.EqualFunc(locks, n.member.lockNames, slices.Equal) || !maps.EqualFunc(locals, n.requester.table.localNames, slices.Equal) {
		return fmt.Errorf("the indexes list %q and %q, want %q and %q", n.member.lockNames, n.requester.table.localNames, locks, locals)
	}
	return nil
}

// checkSemaphores checks that each waiting call of a semaphore has callers, which wait or hold.
func checkSemaphores(n *Core) error {
	for id, s := range n.requester.semaphores.waiting {
		if s.current() == nil || n.requester.callers.byID[id] != nil {
			return fmt.Errorf("semaphore call %d requests nothing, or has a slot", id)
		}
		for _, c := range append(slices.Clone(s.attempts), s.turn) {
			if c != nil && (c.semaphore != s || !c.hasLease() && !slices.Contains(c.local.queue, c)) {
				return fmt.Errorf("semaphore call %d has lost its caller of %q", id, c.local.name)
			}
		}
	}
	return nil
}

// isListed reports whether a caller can be found by the ID of its call.
func isListed(n *Core, c *caller) bool {
	if s := c.semaphore; s != nil {
		return n.requester.semaphores.waiting[c.id] == s && (s.turn == c || slices.Contains(s.attempts, c))
	}
	return n.requester.callers.byID[c.id] == c
}

func checkIdle(n *Core) error {
	if len(n.env.inbox) > 0 || n.env.reexamine {
		return fmt.Errorf("left undone: %d messages to itself, review %v", len(n.env.inbox), n.env.reexamine)
	}
	return nil
}

// checkTimers checks that the heap is ordered, that each timer knows its position, and that no
// timer is overdue.
func checkTimers(n *Core) error {
	for i, t := range n.env.timers.heap {
		switch {
		case t.pos != i+1:
			return fmt.Errorf("timer %d says that it is at %d", i, t.pos-1)
		case t.owner == nil:
			return fmt.Errorf("timer %d has no owner", i)
		case t.at <= n.env.now:
			return fmt.Errorf("timer %d of a %T was due at %d, now is %d", i, t.owner, t.at, n.env.now)
		case i > 0 && n.env.timers.heap.Less(i, (i-1)/2):
			return fmt.Errorf("timer %d is before its parent", i)
		}
	}
	return nil
}

// checkLocks checks I4 and the order of the queues (R2).
func checkLocks(n *Core) error {
	if limit := 2 * n.env.cfg.Limits.Locks; len(n.member.locks) > limit {
		return fmt.Errorf("%d locks, limit %d with the reserve for holders", len(n.member.locks), limit)
	}
	queued := 0
	for name, l := range n.member.locks {
		if err := checkLock(n, name, l); err != nil {
			return fmt.Errorf("lock %q: %w", name, err)
		}
		queued += len(l.queue)
	}
	for i, q := range n.member.freeRequests {
		if q.session.requests[q.name] == q || slices.Contains(n.member.freeRequests[:i], q) {
			return fmt.Errorf("a request for %q is free for reuse, but it is in use or listed twice", q.name)
		}
	}
	for i, l := range n.member.freeLocks {
		if n.member.locks[l.name] == l || l.pos != 0 || slices.Contains(n.member.freeLocks[:i], l) {
			return fmt.Errorf("the state of lock %q is free for reuse, but it is in use or listed twice", l.name)
		}
	}
	if queued != n.member.queued {
		return fmt.Errorf("%d requests are queued, counted %d", queued, n.member.queued)
	}
	return nil
}

func isExclusive(l *lockState) bool { return l != nil && len(l.grants) > 0 && !l.isShared() }

func hasRelated(n *Core, l *lockState) bool { return len(slices.Collect(n.member.related(l))) > 0 }

func checkLock(n *Core, name string, l *lockState) error {
	switch {
	case l.name != name:
		return fmt.Errorf("called %q", l.name)
	case len(l.grants) == 0 && len(l.queue) == 0:
		return errors.New("no grant and no queue")
	case len(l.grants) == 0 && n.member.nextLive(l) >= 0 && !hasRelated(n, l):
		return fmt.Errorf("no grant, though the %d requests in the queue are not all suspected", len(l.queue))
	case len(l.grants) > 0 && l.parsed.Role == RoleSlot && isExclusive(n.member.locks[l.parsed.Lock]):
		return errors.New("R1: the slot is granted beside an exclusive request")
	case len(l.grants) > 1 && slices.ContainsFunc(l.grants, func(q *queuedRequest) bool { return !q.shared }):
		return fmt.Errorf("R1: an exclusive request is one of %d grants", len(l.grants))
	case slices.ContainsFunc(l.queue, (*queuedRequest).isGranted):
		return errors.New("I4: a granted request is in the queue")
	// The timer of a lock without a grant stops at the first poll that finds all waiters suspected.
	// Likewise, it stops at the first poll after a waiter has reported that it holds the lock.
	case l.pos == 0 && n.member.needsPoll(l),
		l.pos > 0 && len(l.queue) == 0 && !slices.ContainsFunc(l.grants, func(q *queuedRequest) bool { return q.waited }):
		return fmt.Errorf("%d wait, timer set: %v", len(l.queue), l.pos > 0)
	}
	for i, q := range slices.Concat(l.grants, l.queue) {
		switch waiter := i - len(l.grants); {
		case waiter < 0 && (q.number == 0 || q.number > n.member.grantNumber):
			return fmt.Errorf("grant number %d of %d", q.number, n.member.grantNumber)
		case n.member.sessions.byKey[q.session.key] != q.session || q.session.goodbye:
			return fmt.Errorf("I4: request %d of %s has no live session", q.id, q.session.key.name)
		case q.session.requests[q.name] != q || q.lock != l || grantedAs(q.name) != name:
			return fmt.Errorf("request %d is not that of the session of %s", q.id, q.session.key.name)
		case waiter > 0 && q.before(l.queue[waiter-1]):
			return fmt.Errorf("R2: request %d of %s stands behind one that is later", q.id, q.session.key.name)
		}
	}
	return nil
}

// checkCounters checks the totals on which the limits of clients rest (R32).
func checkCounters(n *Core) error {
	requests, watches := 0, 0
	for _, s := range n.member.sessions.byKey {
		if s.client {
			requests += len(s.requests)
		}
		watches += len(s.watches)
	}
	if requests != n.member.sessions.clientRequests || watches != n.member.watchTable.watchers {
		return fmt.Errorf("%d requests of clients and %d watches, counted %d and %d", requests, watches, n.member.sessions.clientRequests, n.member.watchTable.watchers)
	}
	return nil
}

func checkSessions(n *Core) error {
	if n.member.sessions.clients > n.env.cfg.Limits.Clients || len(n.member.sessions.byKey) > n.env.cfg.Limits.Clients+maxIncarnations*len(n.env.cfg.Members) {
		return fmt.Errorf("%d sessions, %d of clients, limit %d", len(n.member.sessions.byKey), n.member.sessions.clients, n.env.cfg.Limits.Clients)
	}
	if err := checkCounters(n); err != nil {
		return err
	}
	wishes, names, numbers := 0, map[string]int{}, map[uint64]bool{}
	for key, s := range n.member.sessions.byKey {
		names[key.name]++
		if s.wantsMajority {
			wishes++
		}
		switch {
		case s.key != key:
			return fmt.Errorf("session of %v is kept as %v", s.key, key)
		case s.number == 0 || s.number > n.member.sessions.sessionNumber || numbers[s.number]:
			return fmt.Errorf("session number %d of %d, given before: %v", s.number, n.member.sessions.sessionNumber, numbers[s.number])
		case s.pos == 0:
			return fmt.Errorf("the session of %s never ends", key.name)
		case !slices.Contains(n.member.sessions.byName[key.name], s):
			return fmt.Errorf("a session of %s is not found by its name", key.name)
		case len(s.ended[0]) > maxEnded || len(s.ended[1]) > maxEnded:
			return fmt.Errorf("%d and %d ended ids of %s", len(s.ended[0]), len(s.ended[1]), key.name)
		}
		numbers[s.number] = true
		for lock, q := range s.requests {
			l := n.member.locks[grantedAs(lock)]
			if l == nil || !slices.Contains(l.grants, q) && !slices.Contains(l.queue, q) {
				return fmt.Errorf("request %d of %s is not at lock %q", q.id, key.name, lock)
			}
		}
	}
	if wishes != n.member.majorityRequests {
		return fmt.Errorf("%d sessions wish for majority mode, counted %d", wishes, n.member.majorityRequests)
	}
	for name, same := range n.member.sessions.byName {
		if len(same) != names[name] || len(same) == 0 {
			return fmt.Errorf("%d sessions of %s, by name %d", names[name], name, len(same))
		}
	}
	return nil
}

func checkFloors(n *Core) error {
	f := &n.member.highWater
	if 2*len(f.recent) >= n.env.cfg.Limits.HighWaterMarks {
		return fmt.Errorf("%d recent marks in a table of %d", len(f.recent), n.env.cfg.Limits.HighWaterMarks)
	}
	for lock, mark := range f.recent {
		if mark.token > f.highest || mark != n.member.latestToken(lock) {
			return fmt.Errorf("recent mark %v of %q, latest %v, highest %d", mark, lock, n.member.latestToken(lock), f.highest)
		}
	}
	for lock, mark := range f.older {
		if mark.token > min(f.olderMark, n.member.markOf(lock)) {
			return fmt.Errorf("older mark %d of %q is above %d or %d", mark.token, lock, f.olderMark, n.member.markOf(lock))
		}
	}
	if f.base > f.highest {
		return fmt.Errorf("base mark %d above the highest, %d", f.base, f.highest)
	}
	return nil
}

func checkRequests(n *Core) error {
	if len(n.requester.table.requests) != len(n.requester.table.locals) || len(n.requester.callers.byID) > n.env.cfg.Limits.Calls {
		return fmt.Errorf("%d requests for %d locks, %d calls", len(n.requester.table.requests), len(n.requester.table.locals), len(n.requester.callers.byID))
	}
	calls, states := 0, map[requestState]int{}
	for i, r := range n.requester.table.requests {
		states[r.state]++
		l := r.local
		if r.entry.index != i || l == nil || l.req != r || n.requester.table.locals[l.name] != l {
			return fmt.Errorf("request %d says that it is %d, local %v", i, r.entry.index, l)
		}
		for _, c := range append(slices.Clone(l.queue), l.lease) {
			if c != nil && c.semaphore == nil {
				calls++
			}
		}
		if err := checkRequest(n, r); err != nil {
			return fmt.Errorf("request for %q: %w", l.name, err)
		}
	}
	if states[requestHolding] != n.requester.table.holding || states[requestCached] != n.requester.table.cached || n.requester.table.cached > maxCached || len(n.requester.cache.streaks) > maxStreaks {
		return fmt.Errorf("requests by state: %v; counted %d that hold, %d kept, %d streaks", states, n.requester.table.holding, n.requester.table.cached, len(n.requester.cache.streaks))
	}
	if calls != len(n.requester.callers.byID) {
		return fmt.Errorf("%d callers, %d calls", calls, len(n.requester.callers.byID))
	}
	for _, r := range n.requester.table.free {
		if r.local != nil || r.timer.pos != 0 {
			return errors.New("a request that is free for use is in use")
		}
	}
	return nil
}

func checkRequest(n *Core, r *request) error {
	l := r.local
	switch {
	case (l.lease != nil) != (r.state == requestHolding):
		return fmt.Errorf("state %d, lease %v", r.state, l.lease != nil)
	// R56: the pacer has postponed the end.
	case r.entry.expired && r.entry.postponed && n.requester.table.pacer.pos != 0:
		return nil
	case (l.lease == nil && len(l.queue) == 0) != (r.state == requestCached):
		return fmt.Errorf("state %d, %d callers wait", r.state, len(l.queue))
	case r.state == requestCached && (r.contended() || r.cache.holderKnown):
		return errors.New("R51: kept from others")
	case l.lease != nil && !holds(n, l.name, n.env.now):
		return errors.New("I2: a lease is kept after its deadline")
	case l.lease != nil && (r.entry.deadline.pos == 0 || r.promised < r.entry.deadline.at), l.lease == nil && r.entry.deadline.pos != 0:
		return fmt.Errorf("R20: the lease ends at %d, but the next check is at %d", r.promised, r.entry.deadline.at)
	case l.lease != nil && !isListed(n, l.lease):
		return errors.New("the lease is of no call")
	// R56: only the pacer may replace the timer.
	case r.timer.pos == 0 && (n.requester.table.pacer.pos == 0 || !slices.Contains(n.requester.table.pacer.backlog, r)):
		return errors.New("nothing wakes it")
	case r.state == requestWithdrawn && !r.contacted.Empty():
		return errors.New("withdrawn, not released")
	}
	for _, c := range l.queue {
		if !isListed(n, c) || c.local != l {
			return fmt.Errorf("caller %d is lost", c.id)
		}
		if c.try && l.lease != nil {
			return fmt.Errorf("R26: caller %d tries while a local caller holds", c.id)
		}
	}
	for i := range r.progress {
		if pr := &r.progress[i]; pr.number != 0 && pr.inc == pr.yieldedInc && pr.number <= pr.yielded {
			return fmt.Errorf("R18: grant %d of member %d counts though %d was yielded", pr.number, i, pr.yielded)
		}
	}
	return nil
}

// This test corrupts a node once for each part of the checker, to prove that the checker can fail.
func TestInvariantsAreChecked(t *testing.T) {
	breaks := map[string]func(n *Core){
		"timer":    func(n *Core) { n.env.timers.heap[0].pos = 9 },
		"grant":    func(n *Core) { l := n.member.locks[lockL]; l.queue = append(l.queue, l.grants[0]) },
		"order":    func(n *Core) { l := n.member.locks[lockL]; slices.Reverse(l.queue) },
		"session":  func(n *Core) { delete(n.member.sessions.byKey, n.member.locks[lockL].grants[0].session.key) },
		"entries":  func(n *Core) { delete(n.member.locks[lockL].grants[0].session.requests, lockL) },
		"wishes":   func(n *Core) { n.member.majorityRequests++ },
		"marks":    func(n *Core) { n.member.highWater.base = n.member.highWater.highest + 1 },
		"position": func(n *Core) { n.requester.table.requests[0].entry.index = 3 },
		"lease":    func(n *Core) { n.requester.table.requests[0].state = requestHolding },
		"calls":    func(n *Core) { n.requester.callers.byID[99] = &caller{} },
		"peers":    func(n *Core) { n.env.peers[0].id = 7 },
		"names":    func(n *Core) { n.requester.table.localNames.add(LockName{lockL, RoleSlot, 2}) },
		"slots":    func(n *Core) { n.requester.semaphores.waiting[99] = new(semaphoreCall) },
		"inbox":    func(n *Core) { n.env.inbox = append(n.env.inbox, Message{}) },
	}
	for name, damage := range breaks {
		s := newMember(t, nil)
		s.request("x", 1, 10)
		s.request("y", 1, 20)
		s.request("z", 1, 30)
		s.lock(1, CallOptions{})
		damage(s.n)
		if checkInvariants(s.n) == nil {
			t.Errorf("%s: no violation seen", name)
		}
	}
}
