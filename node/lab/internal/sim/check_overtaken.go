package sim

import (
	"fmt"
	"slices"

	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/quorum"
)

// overtaking checks that no waiter starves. It applies only in the phase without faults, because a
// request can legitimately lose its place while messages are lost or sessions time out.
//
// A request is known once the members that lack it are neither a tree quorum nor a majority. Any
// later holder then needs a member that has the request. From that time on, three bounds apply:
//
//   - No request with a later timestamp acquires the lock first (R2, R6, R18). A request that had
//     its grants before the Inquire arrived is tolerated, which is the purpose of slack.
//   - Each other node acquires the lock with at most two earlier requests. One may exist already. A
//     node with a slow wall clock may make one more before it learns the waiter's timestamp (R31).
//   - Each request serves at most 9 local callers: the current caller and 8 handoffs (R25).
//
// Operators can change the order (R68, R69). Without them, each other node therefore acquires the
// lock at most 18 times while a request waits, apart from the slack at the start of the wait.
//
// The bounds apply to each pair of conflicting requests, and each reader and each slot counts as a
// node of its own. They also apply to the queue of a semaphore. The requests of a semaphore call
// carry the timestamp of that call (R59), so each such caller may have two earlier requests.
type overtaking struct {
	since   moment // When checking starts, or never.
	slack   node.Duration
	waiting map[atLock]*waiter
	turns   map[atLock]turn
	latest  map[atLock]requestKey // The key of the latest Request.
}

// requestKey distinguishes the requests that a node makes under one name with the same timestamp.
// A request with a new key is not yet known to the members.
type requestKey struct {
	// The own TTL changes if a caller inherits the timestamp of one that gave up (R72).
	ttl node.Duration
	// The request for a slot changes if a call has left that slot's queue, and returns with the
	// turn (R59).
	slot node.RequestID
}

const (
	// The lease TTLs after the last fault until the cluster is stable and fairness is checked.
	settledAfter    = 5
	earlierRequests = 2
	callersPerTurn  = 9
)

// atLock is a map key that consists of a node's index and an internal name.
type atLock struct {
	who  int
	lock string
}

// turn is the period during which one request holds the lock.
type turn struct {
	atLock
	time  node.Timestamp
	began moment
	// How many callers of the node make requests of their own under the name, apart from the first.
	furtherCallers int
}

// waiter is one request that waits.
type waiter struct {
	time node.Timestamp
	// When so many members had the request that every quorum includes one of them, or never.
	known   moment
	earlier map[atLock]int // The number of earlier requests that were served, by node and name.
	callers map[turn]int   // The number of leases that each turn has served meanwhile.
}

func newOvertaking(o Options) overtaking {
	return overtaking{
		since:   never,
		waiting: make(map[atLock]*waiter),
		turns:   make(map[atLock]turn),
		latest:  make(map[atLock]requestKey),
		// Overtaking is tolerated for this long. It covers the time until the first Validate, the
		// delayed notification of a call with LongHold, a clock that is 20 % slow, and a few
		// message delays.
		slack: o.TTL/2 + 4*o.longestDelay(),
	}
}

// requests records a Request.
func (o *overtaking) requests(who int, m *node.Message) {
	at := atLock{who, m.Lock}
	current := requestKey{ttl: m.RequestTTL}
	if parsed, _ := node.ParseLockName(m.Lock); parsed.Role == node.RoleSlot {
		current.slot = m.ID
	}
	if w := o.waiting[at]; w != nil && o.latest[at] != current {
		w.known = never
	}
	o.latest[at] = current
}

// takes records that a node has acquired the lock with the request of the given timestamp.
func (o *overtaking) takes(now moment, who int, lock string, time node.Timestamp) turn {
	at := atLock{who, lock}
	delete(o.waiting, at)
	if o.turns[at].time != time {
		o.turns[at] = turn{atLock: at, time: time, began: now}
	}
	return o.turns[at]
}

// waits returns the state of a node's waiting request with the given timestamp.
func (o *overtaking) waits(who int, lock string, time node.Timestamp) *waiter {
	at := atLock{who, lock}
	w := o.waiting[at]
	if w == nil || w.time != time {
		w = &waiter{time: time, known: never, earlier: make(map[atLock]int), callers: make(map[turn]int)}
		o.waiting[at] = w
	}
	return w
}

// passed records that another node acquired the lock while w waited. It describes the bound that
// this violates, or returns the empty string.
func (w *waiter) passed(now moment, t turn, slack node.Duration) string {
	switch {
	case t.time < 0 && t.time < w.time: // An operator has promoted the request (R69).
	case t.began < now: // The lock passed between two Lock calls of one node.
	case t.time > w.time && now > w.known.add(slack):
		return "a later request has the lock"
	case t.time < w.time:
		w.earlier[t.atLock]++
		if w.earlier[t.atLock] > earlierRequests*(1+t.furtherCallers) {
			return fmt.Sprintf("the same node has the lock by request %d that is earlier", w.earlier[t.atLock])
		}
	}
	if now > w.known.add(slack) {
		w.callers[t]++
		if w.callers[t] > callersPerTurn {
			return fmt.Sprintf("it is handed to caller %d of one node", w.callers[t])
		}
	}
	return ""
}

// watchOvertaking is called when a call acquires the lock, share or slot with the given internal
// name, or the turn at a semaphore.
func (s *callers) watchOvertaking(c *call, name string) {
	o := &s.overtaking
	if s.healed { // Each caller makes only one more call, and the checker "served" covers that call.
		return
	}
	time := c.who.core.Request(c.who.now(), name).Time
	t := o.takes(s.now, c.who.index, name, time)
	// A caller with a limit of 1 can inherit the request that another caller has made for slot 1.
	if c.limit > 0 && s.opt.Kinds.Limit > 1 {
		t.furtherCallers = s.opt.Calls.Slots - 1
	}
	if o.since != never && s.pairsRun() {
		o.since = s.now.add(settledAfter * s.opt.TTL)
	}
	if s.now < o.since && s.excuse(excuseOvertaken) {
		clear(o.waiting)
		return
	}
	for _, p := range s.procs {
		s.checkStarvation(p)
		for _, rival := range p.rivalsOf(targetOf(name)) {
			if (atLock{p.index, rival}) == t.atLock {
				continue
			}
			w := s.knownWaiter(p, c.lock, rival)
			if w == nil {
				continue
			}
			if text := w.passed(s.now, t, o.slack); text != "" {
				s.report(&Violation{
					Kind: "overtaken",
					Text: fmt.Sprintf("%s waits for %s since %s, when its request became known, and %s: call %d of %s",
						p.name, rival, seconds(node.Duration(w.known)), text, c.id, c.who.name),
				})
			}
		}
	}
}

// watchTurns notices when a call of a process gets its turn at a semaphore, which no event reports.
func (s *callers) watchTurns(p *process) {
	for i := range p.slots {
		c := p.slots[i].call
		if c != nil && c.limit > 1 && !c.holds && !c.hadTurn && s.quiet &&
			p.core.Request(p.now(), queueName(c.lock)).Holder == c.id {
			c.hadTurn = true
			s.watchOvertaking(c, queueName(c.lock))
		}
	}
}

// checkStarvation checks that no call of a process waits for longer than the bounds on overtaking
// allow. Unlike those bounds, it covers the whole wait of a semaphore's caller.
func (s *callers) checkStarvation(p *process) {
	if !s.opt.Kinds.Steady {
		return
	}
	o := &s.opt
	lease := o.Calls.Hold + 4*o.longestDelay()
	bound := s.overtaking.slack + node.Duration(earlierRequests*o.nodes()*o.Calls.Slots)*lease
	for i := range p.slots {
		if c := p.slots[i].call; c != nil && !c.holds && s.now.sub(max(c.started, s.overtaking.since)) > bound {
			s.report(&Violation{
				Kind: "starved",
				Text: fmt.Sprintf("%s call %d has waited for %s since %s",
					p.name, c.id, c.lock, seconds(node.Duration(c.started))),
			})
		}
	}
}

// rivalsOf returns the internal names under which a process may have requests that conflict with
// the target. A node gives each reader the lowest number that is not in use.
func (p *process) rivalsOf(t target) []string {
	if parsed, _ := node.ParseLockName(t.lock); parsed.Role == node.RoleTurn {
		return []string{t.lock}
	}
	names := p.sim.opt.lockAndSlots(t.lock)
	if p.sim.opt.Kinds.Shared > 0 {
		for i := range p.slots {
			names = append(names, node.LockName{Lock: t.lock, Role: node.RoleShare, Number: i + 1}.Encode())
		}
	}
	return slices.DeleteFunc(names, func(name string) bool { return !targetOf(name).conflicts(t) })
}

// knownWaiter returns the request with which a process waits under one of a lock's internal names.
// It returns nil if there is none, or if the request was not known to enough members before.
func (s *callers) knownWaiter(p *process, lock, name string) *waiter {
	time := p.waitsWith(lock, name)
	if time == 0 {
		delete(s.overtaking.waiting, atLock{p.index, name})
		return nil
	}
	w := s.overtaking.waits(p.index, name, time)
	if w.known != never {
		return w
	}
	if s.knownToEnough(p.name, name, time) {
		w.known = s.now
	}
	return nil
}

// waitsWith returns the timestamp of the process's waiting request under one of a lock's internal
// names, or zero if there is none.
func (p *process) waitsWith(lock, name string) node.Timestamp {
	waits := false
	for i := range p.slots {
		if c := p.slots[i].call; c != nil && c.lock == lock {
			if c.held == name {
				return 0
			}
			waits = waits || !c.holds
		}
	}
	if !waits || p.core == nil {
		return 0
	}
	return p.core.Request(p.now(), name).Time
}

// knownToEnough reports whether the members that do not have a request are neither a
// quorum of the tree nor a majority.
func (s *callers) knownToEnough(name, lock string, time node.Timestamp) bool {
	var without quorum.Set
	for i, p := range s.voters {
		p = p.running()
		if p.core == nil || !p.core.HasRequest(lock, name, time) {
			without = without.With(i)
		}
	}
	return !s.tree(lock).Contains(without) && without.Len() < quorum.Majority(len(s.voters))
}
