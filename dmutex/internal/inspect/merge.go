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
			names[r.List[i].Name] = true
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

// Lock merges the reports about one lock. It does not set the fields that describe availability.
func (all *Reports) Lock(name string) status.Lock {
	lock := status.Lock{Name: name, Holders: []status.Holder{}, Waiters: []status.Waiter{}, Waiting: all.unlisted(name)}
	requests := all.requests(name)
	var holder *request
	for _, r := range requests {
		if r.outranks(holder) {
			holder = r
		}
	}
	if holder != nil {
		lock.Holders = append(lock.Holders, *all.holder(holder))
		holder.addWaiters(&lock, true)
	}
	for _, r := range requests {
		// Another node may also claim to hold the lock. It has then released the lock during the
		// inspection or is about to lose it, so its first caller is neither holder nor waiter.
		if r != holder {
			r.addWaiters(&lock, r.own != nil && r.own.State == node.StateHolding)
		}
	}
	return lock
}

// request is one node's request for a lock, as far as the reports describe it.
type request struct {
	node.WaitReport

	grants []string         // the members that have granted the request
	holds  bool             // whether some member knows that the request holds the lock
	token  uint64           // the fencing token according to the members, or zero
	own    *node.LockReport // the report of the requesting node itself, or nil
}

// requests returns the requests for a lock in queue order. It omits requests that have ended
// according to their own node.
func (all *Reports) requests(lock string) []*request {
	byID := make(map[node.RequestID]*request)
	add := func(w node.WaitReport) *request {
		r := byID[w.ID]
		if r == nil {
			r = &request{WaitReport: w}
			byID[w.ID] = r
		}
		r.Since = max(r.Since, w.Since)
		return r
	}
	for _, member := range all.Members {
		l := all.lockReport(member, lock)
		if l == nil {
			continue
		}
		if l.Granted.Node != "" {
			r := add(l.Granted)
			r.grants, r.holds = append(r.grants, member), r.holds || l.GrantedHolds
			if l.HighWaterFromGrant {
				r.token = max(r.token, l.HighWater)
			}
		}
		for _, w := range l.Queue {
			add(w)
		}
	}
	for name := range all.byNode {
		if l := all.lockReport(name, lock); l != nil && l.State != 0 {
			// A request that no member has reported yet is the newest, so it sorts last.
			add(node.WaitReport{Node: name, ID: l.ID, Time: node.MaxTimestamp}).own = l
		}
	}
	maps.DeleteFunc(byID, func(_ node.RequestID, r *request) bool { return r.own == nil && all.hasEnded(r, lock) })
	return slices.SortedFunc(maps.Values(byID), func(a, b *request) int {
		return cmp.Or(cmp.Compare(a.Time, b.Time), cmp.Compare(a.Node, b.Node), a.ID.Incarnation.Compare(b.ID.Incarnation),
			cmp.Compare(a.ID.Counter, b.ID.Counter))
	})
}

// hasEnded reports whether the report of the requesting node shows that the request has ended.
func (all *Reports) hasEnded(r *request, lock string) bool {
	if !all.Answered(r.Node) {
		return false
	}
	report := all.Of(r.Node)
	if c := report.Incarnation.Compare(r.ID.Incarnation); c != 0 {
		return c > 0
	}
	l := all.lockReport(r.Node, lock)
	if l == nil || l.State == 0 {
		// A lock beyond the last page may just not have been listed.
		return !report.More || lock <= report.Last()
	}
	return r.ID.Counter < l.ID.Counter
}

// unlisted returns the number of queued requests that did not fit into the report of the member
// with the longest queue.
func (all *Reports) unlisted(lock string) int {
	most := 0
	for _, member := range all.Members {
		if l := all.lockReport(member, lock); l != nil {
			most = max(most, int(l.Queued)-len(l.Queue))
		}
	}
	return most
}

// confirmed reports whether the requesting node itself reported that it holds the lock.
func (r *request) confirmed() bool {
	return r.own != nil && r.own.State == node.StateHolding && r.own.Remaining > 0
}

// outranks reports whether r is more likely to hold the lock than other, which may be nil. A
// request can be the holder only if its own node confirms that, or if its node did not answer and
// some member has granted the request.
func (r *request) outranks(other *request) bool {
	switch {
	case !r.confirmed() && (r.own != nil || len(r.grants) == 0):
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
	return r.Since < other.Since
}

// callers returns the Lock calls that share the request. If the requesting node did not answer, the
// result has only the first call, because members know no others.
func (r *request) callers() []status.Caller {
	reports := []node.CallerReport{{Label: r.Label, PID: r.PID, Since: r.Since}}
	if r.own != nil && len(r.own.Callers) > 0 {
		reports = r.own.Callers
	}
	var callers []status.Caller
	for _, c := range reports {
		callers = append(callers, status.Caller{
			Node: r.Node, Label: c.Label, PID: c.PID, Since: status.Duration(c.Since), RequestID: ident.Request(r.Node, r.ID),
		})
	}
	return callers
}

// addWaiters appends the request's callers to the lock's waiters. If leased is set, it skips the
// first caller, which has the lease.
func (r *request) addWaiters(lock *status.Lock, leased bool) {
	count := 1
	if r.own != nil {
		count = int(r.own.CallerCount)
	}
	if leased {
		count--
	}
	lock.Waiting += count
	for i, c := range r.callers() {
		if i > 0 || !leased {
			lock.Waiters = append(lock.Waiters, status.Waiter{Caller: c, Position: len(lock.Waiters) + 1, Local: i > 0})
		}
	}
}

// holder describes the request that holds the lock or is first in line.
func (all *Reports) holder(r *request) *status.Holder {
	h := &status.Holder{Caller: r.callers()[0], Holds: r.holds || len(r.grants) > len(all.Members)/2, Token: r.token, Granted: r.grants}
	id := ident.Lease{Node: r.Node, Request: r.ID}
	if own := r.own; own != nil {
		h.Holds, h.Confirmed, h.Token, h.Rule = true, true, own.Token, own.Rule.String()
		h.Remaining, id.Call = status.Duration(own.Remaining), own.Lease
		// During a membership change, the two nodes may number the members differently.
		if !all.Of(r.Node).Changing && !all.Of(all.Self).Changing && !all.changing() {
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
