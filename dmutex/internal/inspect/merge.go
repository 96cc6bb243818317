package inspect

import (
	"cmp"
	"maps"
	"slices"

	"github.com/treequorum/dmutex/dmutex/internal/ident"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/node"
)

// Locks returns all locks that have a holder or a waiter, sorted by name. It does not set the
// fields that describe availability.
func (all *Reports) Locks() []status.Lock {
	names := make(map[string]bool)
	for _, r := range all.byNode {
		for i := range r.List {
			names[userName(r.List[i].Name)] = true
		}
	}
	locks := []status.Lock{}
	for _, name := range slices.Sorted(maps.Keys(names)) {
		if l := all.Lock(name); len(l.Holders) > 0 || l.Waiting > 0 {
			locks = append(locks, l)
		}
	}
	return locks
}

// Lock merges the reports about one lock, including its readers and the slots of its semaphore. It
// sets StartupWait, but none of the other fields that describe availability.
//
// The caller of a semaphore waits at the semaphore's queue, and may request any number of slots at
// the same time. Those attempts are not listed as waiters, so that the caller appears only once.
func (all *Reports) Lock(name string) status.Lock {
	lock := status.Lock{Name: name, Holders: []status.Holder{}, Waiters: []status.Waiter{}}
	lock.StartupWait = status.Duration(all.untilQuorumStarts())
	var ofSemaphore, attempts []status.Waiter
	parts := all.partsOf(name)
	splitHolders(parts)
	for _, p := range parts {
		lock.Waiting += all.unlisted(p)
		waiters := p.waiters()
		if p.name.Role == node.RoleTurn { // Its holder is only the first waiter of the semaphore.
			ofSemaphore = waiters
			continue
		}
		for _, r := range p.holders {
			lock.Holders = append(lock.Holders, all.holder(r))
		}
		var queue []status.Waiter
		for _, w := range waiters {
			if w.Limit > 1 {
				attempts = append(attempts, w)
			} else {
				queue = append(queue, w)
			}
		}
		lock.Waiters = mergeWaiters(lock.Waiters, queue)
	}
	// A caller joins the queue only after it has found a slot taken, which needs a member's answer.
	for _, attempt := range attempts {
		if !slices.ContainsFunc(ofSemaphore, func(w status.Waiter) bool { return w.Node == attempt.Node }) {
			ofSemaphore = append(ofSemaphore, attempt)
		}
	}
	// The calls of one node share a request for the turn, but each has its own place.
	slices.SortStableFunc(ofSemaphore, func(a, b status.Waiter) int { return cmp.Compare(b.Since, a.Since) })
	lock.Waiters = mergeWaiters(lock.Waiters, ofSemaphore)
	lock.Waiting += len(lock.Waiters)
	return lock
}

// mergeWaiters merges two queues by the time that their callers have waited, and numbers the
// result. It keeps the order within each queue.
func mergeWaiters(a, b []status.Waiter) []status.Waiter {
	merged := []status.Waiter{}
	for len(a) > 0 && len(b) > 0 {
		if b[0].Since > a[0].Since {
			a, b = b, a
		}
		merged = append(merged, a[0])
		a = a[1:]
	}
	merged = append(append(merged, a...), b...)
	for i := range merged {
		merged[i].Position = i + 1
	}
	return merged
}

// Watched describes a holder that a watch has reported.
func Watched(w node.WaitReport) status.Holder {
	h := new(Reports).holder(&request{report: w, holds: true})
	h.Slot = w.Slot
	return h
}

// part is one of the names under which members grant a lock, together with its requests.
type part struct {
	name     node.LockName
	requests []*request // all requests, in queue order
	best     *request   // the request that most likely holds the part, or nil

	holders []*request // the requests that hold the part or are first in line
	others  []*request // the remaining requests
}

// partsOf returns the parts of a lock: the lock itself, the slots of its semaphore in their order,
// and the semaphore's queue.
func (all *Reports) partsOf(lock string) []*part {
	names := map[node.LockName]bool{{Lock: lock}: true}
	for _, r := range all.byNode {
		for name := range r.about(lock) {
			if name.Role != node.RoleShare {
				names[name] = true
			}
		}
	}
	inOrder := func(a, b node.LockName) int {
		return cmp.Or(cmp.Compare(a.Role, b.Role), cmp.Compare(a.Number, b.Number))
	}
	var parts []*part
	for _, name := range slices.SortedFunc(maps.Keys(names), inOrder) {
		p := &part{name: name, requests: all.requests(name)}
		for _, r := range p.requests {
			if r.outranks(p.best) {
				p.best = r
			}
		}
		parts = append(parts, p)
	}
	return parts
}

// splitHolders separates the holders of each part from its other requests. An exclusive request may
// have the grants of some members while slots are held, or the reverse. Only the more likely side
// then counts as holding.
func splitHolders(parts []*part) {
	whole := parts[0]
	if whole.best != nil && !whole.best.report.Shared {
		slots := slices.DeleteFunc(slices.Clone(parts), func(p *part) bool {
			return p.name.Slot() == 0 || p.best == nil
		})
		losers := slots
		if slices.ContainsFunc(slots, func(p *part) bool { return p.best.outranks(whole.best) }) {
			losers = []*part{whole}
		}
		for _, p := range losers {
			p.best = nil
		}
	}
	for _, p := range parts {
		for _, r := range p.requests {
			readsWithBest := p.best != nil && p.best.report.Shared && r.isReading()
			if r == p.best || readsWithBest {
				p.holders = append(p.holders, r)
			} else {
				p.others = append(p.others, r)
			}
		}
	}
}

// request is one node's request for a lock, as far as the reports describe it.
type request struct {
	report node.WaitReport

	part   node.LockName    // the lock itself, a slot or the queue
	queued bool             // whether some member has queued the request
	grants []string         // the members that have granted the request
	holds  bool             // whether some member knows that the request holds the lock
	token  uint64           // the fencing token according to the members, or zero
	own    *node.LockReport // the report of the requesting node itself, or nil
}

// requests returns the requests for one part of a lock in queue order. It omits requests that have
// ended according to their own node.
func (all *Reports) requests(part node.LockName) []*request {
	byID := make(map[node.RequestID]*request)
	add := func(w node.WaitReport) *request {
		r := byID[w.ID]
		if r == nil {
			r = &request{report: w, part: part}
			byID[w.ID] = r
		}
		r.report.Since = max(r.report.Since, w.Since)
		return r
	}
	for _, member := range all.Members {
		l := all.lockReport(member, part.Encode())
		for _, g := range l.Grants {
			r := add(g.WaitReport)
			r.grants = append(r.grants, member)
			r.holds = r.holds || g.Holds
			if l.HighWaterFromGrant && !g.Shared {
				r.token = max(r.token, l.HighWater)
			}
		}
		for _, w := range l.Queue {
			add(w).queued = true
		}
	}
	for requester, report := range all.byNode {
		for name, l := range report.about(part.Lock) {
			shared := name.Role == node.RoleShare
			readsPart := shared && part.Role == node.RoleLock
			wantsPart := name == part || readsPart
			if l.State != 0 && wantsPart {
				// A request that no member has reported yet is the newest, so it sorts last.
				add(node.WaitReport{Node: requester, ID: l.ID, Shared: shared, Time: node.MaxTimestamp}).own = l
			}
		}
	}
	maps.DeleteFunc(byID, func(_ node.RequestID, r *request) bool { return r.own == nil && all.hasEnded(r) })
	return slices.SortedFunc(maps.Values(byID), func(a, b *request) int {
		x, y := &a.report, &b.report
		return cmp.Or(cmp.Compare(x.Time, y.Time), cmp.Compare(x.Node, y.Node), x.ID.Compare(y.ID))
	})
}

// hasEnded reports whether the report of the requesting node shows that the request has ended.
func (all *Reports) hasEnded(r *request) bool {
	if !all.Answered(r.report.Node) {
		return false
	}
	report := all.Of(r.report.Node)
	if c := report.Incarnation.Compare(r.report.ID.Incarnation); c != 0 {
		return c > 0
	}
	// A lock beyond the last page may just not have been listed.
	if r.report.Shared {
		return !report.More || r.part.Lock < userName(report.Last())
	}
	l := all.lockReport(r.report.Node, r.part.Encode())
	if l.State == 0 {
		return !report.More || r.part.Encode() <= report.Last()
	}
	return r.report.ID.Counter < l.ID.Counter
}

// unlisted returns the number of waiters that no report lists. A member truncates its queue of requests, and a
// node truncates its list of callers. A request that its own node reports is not counted twice.
func (all *Reports) unlisted(p *part) int {
	if p.name.Slot() != 0 && !slices.ContainsFunc(p.requests, (*request).isOnlyPlace) {
		return 0
	}
	requests, callers := 0, 0
	for _, member := range all.Members {
		l := all.lockReport(member, p.name.Encode())
		requests = max(requests, int(l.Queued)-len(l.Queue))
	}
	for _, r := range p.requests {
		if !r.queued && len(r.grants) == 0 && !r.confirmed() {
			requests--
		}
		if r.own != nil && r.isOnlyPlace() {
			callers += max(0, int(r.own.CallerCount)-len(r.callers()))
		}
	}
	return max(0, requests) + callers
}

// isReading reports whether the request is that of a reader which holds the lock, or which no
// member is known to keep waiting.
func (r *request) isReading() bool {
	waits := r.queued && !r.confirmed() && !r.holds
	return r.report.Shared && r.outranks(nil) && !waits
}

// confirmed reports whether the requesting node itself reported that it holds the lock.
func (r *request) confirmed() bool {
	return r.own != nil && r.own.State == node.StateHolding && r.own.Remaining > 0
}

// outranks reports whether r is more likely to hold the lock than other, which may be nil. A
// request can be the holder only if its own node confirms that, or if its node did not answer and
// some member has granted the request.
func (r *request) outranks(other *request) bool {
	grantedToSilentNode := r.own == nil && len(r.grants) > 0
	switch {
	case !r.confirmed() && !grantedToSilentNode:
		return false
	case other == nil:
		return true
	case r.confirmed() != other.confirmed():
		return r.confirmed()
	case r.holds != other.holds:
		return r.holds
	case len(r.grants) != len(other.grants):
		return len(r.grants) > len(other.grants)
	}
	return r.report.Since < other.report.Since
}

// callers returns the Lock calls that share the request. If the requesting node did not answer, the
// result has only the first call, because members know no others.
func (r *request) callers() []status.Caller {
	w := &r.report
	reports := []node.CallerReport{{Label: w.Label, Host: w.Host, PID: w.PID, Limit: w.Limit, Since: w.Since}}
	if r.own != nil && len(r.own.Callers) > 0 {
		reports = r.own.Callers
	}
	var callers []status.Caller
	for _, c := range reports {
		callers = append(callers, status.Caller{
			Host:      cmp.Or(c.Host, r.report.Node),
			Node:      r.report.Node,
			Label:     c.Label,
			PID:       c.PID,
			Since:     status.Duration(c.Since),
			RequestID: ident.Request(r.report.Node, r.report.ID),
			Shared:    r.report.Shared,
			Limit:     c.Limit,
		})
	}
	return callers
}

// isOnlyPlace reports whether the request's callers wait nowhere else. Those of a slot also wait at
// the queue, unless their limit is 1.
func (r *request) isOnlyPlace() bool { return r.part.Slot() == 0 || r.callers()[0].Limit == 1 }

// waiters returns the callers that wait for a part, in the order of their service. The callers of a node share one
// request, and the node queues anew for each of them. The first callers of all nodes thus precede the second ones.
func (p *part) waiters() []status.Waiter {
	var rounds [][]status.Waiter
	for i, r := range slices.Concat(p.holders, p.others) {
		// Another node may also claim to hold the lock. It has then released the lock during the inspection or is
		// about to lose it, so its first caller is neither holder nor waiter.
		hasLease := r.own != nil && r.own.State == node.StateHolding
		if i < len(p.holders) {
			hasLease = p.name.Role != node.RoleTurn
		}
		for round, c := range r.callers() {
			if round == len(rounds) {
				rounds = append(rounds, nil)
			}
			if round > 0 || !hasLease {
				rounds[round] = append(rounds[round], status.Waiter{Caller: c})
			}
		}
	}
	return slices.Concat(rounds...)
}

// holder describes the request that holds the lock or is first in line.
func (all *Reports) holder(r *request) status.Holder {
	h := status.Holder{
		Caller:  r.callers()[0],
		Holds:   r.holds || len(r.grants) > len(all.Members)/2,
		Token:   r.token,
		Granted: r.grants,
	}
	h.Slot = r.part.Slot()
	id := ident.Lease{Node: r.report.Node, Request: r.report.ID}
	if own := r.own; own != nil {
		h.Holds = true
		h.Confirmed = true
		h.SteppingDown = own.SteppingDown
		h.Token = own.Token
		h.Rule = own.Rule.String()
		h.Remaining = status.Duration(own.Remaining)
		id.Call = own.Lease
		// During a membership change, the two nodes may number the members differently.
		if !all.Of(r.report.Node).Changing && !all.Of(all.Self).Changing && !all.changing() {
			h.Granted = all.membersIn(own.Granting)
		}
	}
	h.LeaseID = id.String()
	return h
}

// membersIn returns the names of the members whose bits are set.
func (all *Reports) membersIn(bits [2]uint64) []string {
	var names []string
	for i, member := range all.Members {
		if bits[i/64]&(1<<(i%64)) != 0 {
			names = append(names, member)
		}
	}
	return names
}
