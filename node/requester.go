package node

import (
	"cmp"
	"slices"

	"github.com/treequorum/dmutex/node/internal/mutant"
	"github.com/treequorum/dmutex/quorum"
)

// requester is the part of a Node that asks for locks and holds them.
type requester struct {
	*shared
	requestTable

	validity  validity  // Decides whether the grants in hand amount to the lock.
	callers   callTable // Tracks the local callers and notifies them.
	heartbeat heartbeat // Renews the sessions and requests votes.
	tokens    committer // Commits fencing tokens.
	cache     lockCache // Decides which locks stay with this node between callers.

	drainingSince Instant // When Drain was called (R48), or zero if it was not.
}

// requestTable holds the node's requests and decides when each one is examined next.
type requestTable struct {
	*shared

	locals   map[string]*localLock // The locks that this node holds or wants, by name.
	requests []*request            // All requests, in any state.
	marked   []*request            // The requests that must be examined before this step ends.
	free     []*request            // Ended requests whose memory can be reused.
	counter  uint64                // The counter of the latest request ID.
	holding  int                   // The number of requests that hold their lock.
	cached   int                   // The number of cached requests (R51).
	pacer    pacer                 // Postpones work for held locks when there are many (R56).

	// earliestDeadline is a lower bound on the deadlines of all leases. It saves a scan of all requests in most steps. The bound stays valid because a deadline can move back only in a step that examines its request.
	earliestDeadline Instant
}

// validity evaluates the safety rule: until when do the grants and votes in hand amount to the lock? It reads only the request and the replies recorded for each peer, and it sends nothing.
type validity struct {
	*shared

	// These slices are scratch space with one element for each peer, so that an evaluation does not allocate.
	grants, votes []int64
}

// resize allocates scratch space for the given number of peers.
func (v *validity) resize(peers int) { v.grants, v.votes = make([]int64, peers), make([]int64, peers) }

// callTable tracks the calls of Lock that wait or hold at this node, and emits the events about them.
type callTable struct {
	*shared
	table    *requestTable
	validity *validity

	byID map[CallID]*caller
}

// heartbeat sends the KeepAlives that renew this node's session at each member. One session covers all locks, so an idle lease costs no messages of its own. KeepAlives also carry the request for majority votes (R33).
type heartbeat struct {
	*shared
	table    *requestTable
	validity *validity

	lastKeepAlive Instant // When KeepAlives were last sent.
	votesWanted   int     // The number of requests that want majority votes.
	treeLostAt    Instant // When a request last found no tree quorum among the members that are up.
	askedMajority bool    // The latest KeepAlives requested majority votes.
}

// committer obtains fencing tokens for leases (R27). It proposes a token above every high-water mark that it knows, and delivers the token once a majority of members has accepted it. The member's side is in highwater.go.
type committer struct {
	*shared
	table    *requestTable
	validity *validity
}

// lockCache lets a node that acquires the same lock repeatedly keep it between callers (R51). A cached request has its grants but no lease. Members cannot tell it from any other granted request.
type lockCache struct {
	*shared
	table *requestTable

	streaks map[string]uint8 // The number of consecutive uncontended requests, by lock name.
}

// localLock is what this node's callers do with one lock: they wait in a row behind
// one request.
type localLock struct {
	name   string
	queue  []*caller   // waiting, first come first served
	lease  *caller     // has the lock
	req    *request    // nil only in between
	commit tokenCommit // of the lease's token
}

// caller is one call of Lock or TryLock, and its lease.
type caller struct {
	id            CallID
	info          callerInfo
	try           bool
	tryUntil      Instant
	busyAt        Instant // when its try fails, if a member still says that another holds; zero: none says so
	longHold      bool
	watch         bool
	resumable     bool     // beyond this process
	awaitingClaim bool     // it called the former process, and is not back yet
	reported      WaitInfo // what EventWaiting last said
	since         Instant  // when it got the lock
	calledAt      Instant  // when it called
	pending       bool     // has the lock, and has not been told yet
	detachedUntil Instant  // until when the node itself will hold it (Keep); zero: as long as its caller wants
	local         *localLock
}

func (c *caller) tryDeadline() Instant { return min(c.tryUntil, cmp.Or(c.busyAt, c.tryUntil)) }

// requestState is where a request stands.
type requestState uint8

const (
	requestWaiting   requestState = iota
	requestHolding                // the lock is held: its local has a lease
	requestWithdrawn              // its id is over (R18, R23); the next one keeps its timestamp
	requestCached                 // it has its grants, and no caller (R51)
)

// setState moves a request to another state, and counts those that hold or are kept.
func (rt *requestTable) setState(r *request, state requestState) {
	count := func(by int) {
		switch r.state {
		case requestHolding:
			rt.holding += by
		case requestCached:
			rt.cached += by
		case requestWaiting, requestWithdrawn:
		}
	}
	count(-1)
	r.state = state
	count(+1)
}

// request is what this node asks the members for one lock.
type request struct {
	timer
	index     int  // in Node.requests
	marked    bool // to be worked in this step
	postponed bool // waits in the backlog of the pacer (R56)
	local     *localLock
	tree      *quorum.Tree // that treeOf returned last
	state     requestState
	id        RequestID
	time      Timestamp
	progress  []progress // by member number
	contacted quorum.Set // every member that was ever sent this id
	targets   quorum.Set // those whose grants are wanted now
	blocked   quorum.Set // those that have granted the lock to one that may be dead: nobody gets it there for long

	by     listSet             // under which it holds, or came closest (R38)
	yields map[string]progress // what it yielded to members that are on no list any more

	wantsVotes     bool    // asks for votes for the majority (R33)
	byMajority     bool    // has held under M only, since it last held under T by grants alone
	treeLostAt     Instant // when it last saw no quorum of the tree up
	noQuorumSince  Instant // since when fewer than a majority are up; zero: enough are
	heldSince      Instant
	promised       Instant // the highest deadline computed while the request held the lock (R54)
	contendedSince Instant // since when others are known to wait; zero: none known
	handoffs       int     // local hand-overs since then
	proposed       uint64  // highest fencing token proposed under this id
	handoffStart   Instant // first grant of a member that had queued it; zero: none since it last yielded

	// These decide whether it is kept (R51).
	contested   bool // a member has sent Queued, Inquire or Validate
	announced   bool // a member was told that it holds
	reused      bool // it was kept, and a caller came
	cachedUntil Instant
}

// progress is what passed between this node and one member about one request.
type progress struct {
	sent        Instant // last Request
	sentInc     Incarnation
	sentSession uint64
	sentInfo    callerInfo // the label that the member was told last
	resend      bool       // that Request came in the member's quarantine, before a restart, or before the lock was held: it is repeated at once
	deferred    bool       // the next Request waits in the backlog of the member (R55)
	backOff     uint8      // how often the time until the next one has doubled (R53)

	number    uint64 // of the grant in hand; zero: none
	inc       Incarnation
	session   uint64
	highWater uint64

	yielded    uint64 // highest number yielded to yieldedInc
	yieldedInc Incarnation
	staleSince Instant // since when it gives only grants that were yielded; zero: it does not

	queued     bool // Queued, or Inquire, is the member's latest word
	full       bool // the member's queue is full
	owner      string
	ownerTime  Timestamp  // the owner's place in the order
	ownerInfo  callerInfo // of the owner's caller
	ownerHolds bool
	ownerSince Duration
	queuedAt   Instant // when the member said so
	ahead      int

	commit commitProgress
}

func (rq *requester) startRequester() {
	rq.heartbeat.sendKeepAlives()
	rq.timers.set(&rq.peerTimer, rq.now.Add(rq.timing.keepAliveIdle))
}

// checkPeers finds members that do not answer, and sends the KeepAlives.
func (rq *requester) checkPeers() {
	if !rq.stopped && rq.isReplaced() {
		rq.stopReplaced()
	}
	every := rq.heartbeat.interval()
	if rq.now >= rq.heartbeat.lastKeepAlive.Add(every) {
		rq.heartbeat.sendKeepAlives()
	}
	next := rq.heartbeat.lastKeepAlive.Add(every)
	for i := range rq.peers {
		p := &rq.peers[i]
		if p.mismatch && rq.now >= p.mismatchAt.Add(2*rq.timing.ttl) {
			rq.setMismatch(p, false) // it would have said so again
		}
		if p.awaitingSince != 0 && !p.failed {
			next = min(next, rq.checkReplyTimeout(p))
		}
		rq.updateUp(p)
	}
	rq.timers.setEarlier(&rq.peerTimer, next)
}

// interval is the time between KeepAlives: shorter while this node holds, or may hold soon.
func (hb *heartbeat) interval() Duration {
	switch {
	case hb.table.holding > 0 && hb.askedMajority:
		return hb.timing.keepAliveMajority
	case hb.table.holding > 0:
		return hb.timing.keepAliveHolding
	case slices.ContainsFunc(hb.table.requests, (*request).needsFreshVotes): // R53
		return hb.timing.keepAliveWaiting
	}
	return hb.timing.keepAliveIdle
}

func (hb *heartbeat) sendKeepAlives() {
	hb.lastKeepAlive = hb.now
	if hb.closed || hb.stopped { // R15: it would open a new session
		return
	}
	hb.askedMajority = hb.needsMajority()
	for i := range hb.peers {
		hb.sendKeepAlive(&hb.peers[i], hb.askedMajority)
	}
}

// keepAliveSoon has KeepAlives sent before this step ends.
func (hb *heartbeat) keepAliveSoon() {
	hb.lastKeepAlive = hb.now.Add(-hb.timing.keepAliveIdle)
	hb.timers.setEarlier(&hb.peerTimer, hb.now)
}

// handleProbeReply takes the answer to a probe: both ways to the member are open again (R22).
func (hb *heartbeat) handleProbeReply(p *peer) {
	if hb.suspected(p) && !hb.closed && !hb.stopped {
		p.lastReply, p.awaitingSince, p.failed = hb.now, 0, false
		hb.updateUp(p)
		hb.sendKeepAlive(p, hb.askedMajority)
	}
}

// expire ends the leases whose deadline has passed (R20). It comes before all else that is
// due in a step: a KeepAlive to this node's own member would renew grants that are over.
func (rq *requester) expire() {
	rq.earliestDeadline = forever
	var lost []*request
	for _, r := range rq.requests {
		if r.state != requestHolding {
			continue
		}
		until := r.promised
		if until <= rq.now {
			until = rq.validity.leaseDeadlines(r).until
		}
		expired := until <= rq.now
		rq.mutants.Override(mutant.LossForgiven, &expired, false)
		if expired {
			lost = append(lost, r)
		} else {
			rq.earliestDeadline = min(rq.earliestDeadline, until)
		}
	}
	for _, r := range lost {
		rq.lose(r)
	}
}

// mark has a request looked at before this step ends, once, however often it is marked.
func (rt *requestTable) mark(r *request) {
	if !r.marked {
		r.marked = true
		rt.marked = append(rt.marked, r)
	}
}

// nextMarked unmarks a request and returns it, nil when none is marked.
func (rt *requestTable) nextMarked() *request {
	for len(rt.marked) > 0 {
		last := len(rt.marked) - 1
		r := rt.marked[last]
		rt.marked = rt.marked[:last]
		if r.marked { // else it has ended since
			r.marked = false
			return r
		}
	}
	return nil
}

// withdraw has a request taken back before this step ends, and made anew once enough members are up.
func (rt *requestTable) withdraw(r *request) {
	rt.setState(r, requestWithdrawn)
	rt.mark(r)
}

// newRequest starts to ask for the lock of l, with a new timestamp.
func (rq *requester) newRequest(l *localLock) {
	var r *request
	if k := len(rq.free); k > 0 {
		r, rq.free = rq.free[k-1], rq.free[:k-1]
	} else {
		r = &request{progress: make([]progress, len(rq.peers))}
	}
	clear(r.progress)
	rq.counter++
	*r = request{progress: r.progress, local: l, tree: rq.cfg.tree(&rq.lists[0], l.name), time: rq.nextTimestamp(rq.now), id: RequestID{rq.inc, rq.counter}, index: len(rq.requests)}
	l.req = r
	rq.observe(Event{Type: EventRequested, Lock: l.name, ID: r.id})
	rq.requests = append(rq.requests, r)
	rq.timers.setEarlier(&rq.peerTimer, rq.heartbeat.lastKeepAlive.Add(rq.timing.keepAliveWaiting))
	rq.mark(r)
}

// endRequest ends the request for good: Release to all that were ever asked,
// those substituted away too. It is not repeated; Validate or the end of the
// session mends a lost one. For the callers that are left it asks anew.
func (rq *requester) endRequest(r *request) {
	l := r.local
	rq.releaseAll(r)
	rq.timers.stop(r)
	r.marked, r.postponed = false, false
	rq.heartbeat.endVoteRequest(r)
	rq.setState(r, requestWithdrawn)
	last := len(rq.requests) - 1
	rq.requests[r.index] = rq.requests[last]
	rq.requests[r.index].index = r.index
	rq.requests[last] = nil
	rq.requests = rq.requests[:last]
	l.req, r.local = nil, nil
	if len(rq.free) < maxFree {
		rq.free = append(rq.free, r)
	}
	if len(l.queue) > 0 {
		rq.newRequest(l)
	} else {
		delete(rq.locals, l.name)
	}
}

// maxFree bounds the requests that are put aside for use again.
const maxFree = 1024

func (rq *requester) releaseAll(r *request) {
	for i := range r.contacted.All() {
		if rq.mutants.Has(mutant.NoReleaseOfReplaced) && !r.targets.Has(i) {
			continue
		}
		rq.sendToMember(&rq.peers[i], Message{Type: MsgRelease, Lock: r.local.name, ID: r.id})
	}
	r.contacted = quorum.Set{}
}

// hold makes the request a holder and the first caller its lease.
func (rq *requester) hold(r *request, d deadlines) {
	if d.votes < rq.now.Add(rq.timing.voteMargin) { // R24: it needs more grants soon, and as a holder it stands first
		for i := range r.progress {
			r.progress[i].resend = true
		}
	}
	rq.setState(r, requestHolding)
	r.heldSince = rq.now
	rq.timers.setEarlier(&rq.peerTimer, rq.heartbeat.lastKeepAlive.Add(rq.heartbeat.interval()))
	rq.callers.startLease(r.local)
	rq.callers.fail(r.local, failTries) // R26; later ones fail as they come
}

// nearestFirst returns all members, those with the shortest round trip first. The
// result is valid until the next call.
func (pt *peerTable) nearestFirst() []int {
	for i := range pt.nearest {
		pt.nearest[i] = i
	}
	slices.SortStableFunc(pt.nearest, func(a, b int) int { return cmp.Compare(pt.peers[a].roundTrip, pt.peers[b].roundTrip) })
	return pt.nearest
}

// maxHandoffs is how many local hand-overs are made at most once others wait
// (R25).
const maxHandoffs = 8

// CallOptions are what a caller asks for besides the lock.
type CallOptions struct {
	Label     string // for people, shown to those who wait
	PID       int    // of the caller, for people
	Try       bool   // fail when the lock cannot be had at once
	LongHold  bool   // ask all members once the lock is held, to keep it through failures
	Watch     bool   // emit EventWaiting whenever what is known changes
	Resumable bool   // the caller outlives this process: Suspend passes the call on to the next one
}

func (rq *requester) startCall(call CallID, lock string, opt CallOptions) {
	switch {
	case rq.closed || rq.stopped:
		rq.emit(Event{Type: EventFailed, Call: call, Lock: lock, Failure: FailClosed})
		return
	case len(rq.callers.byID) >= rq.cfg.Limits.Calls: // R32
		rq.countRule(32)
		rq.emit(Event{Type: EventFailed, Call: call, Lock: lock, Failure: FailOverloaded})
		return
	}
	l := rq.locals[lock]
	if l == nil {
		l = &localLock{name: lock}
		rq.locals[lock] = l
	}
	c := &caller{id: call, info: callerInfo{opt.Label, max(0, opt.PID)}, try: opt.Try, longHold: opt.LongHold, watch: opt.Watch, resumable: opt.Resumable, calledAt: rq.now, local: l}
	rq.callers.byID[call] = c
	l.queue = append(l.queue, c)
	switch {
	case opt.Try && l.lease != nil: // R26
		rq.callers.fail(l, failTries)
	case l.req == nil:
		rq.newRequest(l)
	case opt.Try, opt.Watch, l.req.state == requestCached:
		rq.mark(l.req)
	}
}

func (rq *requester) cancel(call CallID) bool {
	c := rq.callers.byID[call]
	if c == nil || c.local.lease == c && !c.pending {
		return false
	}
	l := c.local
	failure, has := rq.callers.failureReason(l.req), l.lease == c
	if has {
		l.lease, l.queue = nil, slices.Insert(l.queue, 0, c)
	}
	rq.callers.fail(l, func(o *caller) FailureReason {
		if o == c {
			return failure
		}
		return ""
	})
	if has {
		rq.passOn(l)
	} else {
		rq.mark(l.req)
	}
	return true
}

func (rq *requester) unlock(call CallID) bool {
	c := rq.callers.lease(call)
	if c == nil {
		return false
	}
	c.local.lease = nil
	delete(rq.callers.byID, call)
	if r := c.local.req; !c.longHold && rq.cache.shouldCache(r) {
		rq.cache.add(r)
	} else {
		rq.passOn(c.local)
	}
	return true
}

// passOn gives a lock that nobody here has any more to the next local caller, or to whoever
// waits elsewhere (R25).
func (rq *requester) passOn(l *localLock) {
	r := l.req
	mayHandOff := r.contendedSince == 0 || r.handoffs < maxHandoffs && rq.now < r.contendedSince.Add(rq.timing.handoff)
	rq.mutants.Override(mutant.HandoffForever, &mayHandOff, true)
	switch {
	case len(l.queue) == 0:
	case mayHandOff:
		r.handoffs++
		rq.callers.startLease(l)
		return
	default:
		rq.countRule(25)
	}
	rq.mutateUnlock(r)
	rq.endRequest(r)
}

// lease returns the caller whose lease it is, or nil when it holds nothing.
func (ct *callTable) lease(call CallID) *caller {
	if c := ct.byID[call]; c != nil && c.local.lease == c && !c.pending {
		return c
	}
	return nil
}

// shutdown releases everything. When a lease is pinned, or unclaimed (R49), it releases the others only and says
// nothing more: the members hold on to that one until the session ends (R10).
func (rq *requester) shutdown() {
	keeps := rq.abandonGrants(func(c *caller) bool {
		unclaimed := c.unclaimed()
		rq.mutants.Override(mutant.UnclaimedReleased, &unclaimed, false)
		return c.detachedUntil > rq.now || unclaimed
	})
	rq.endAll(FailClosed, LossClosed)
	for i := range rq.peers {
		if i != rq.self && !keeps {
			rq.sendToMember(&rq.peers[i], Message{Type: MsgGoodbye})
		}
	}
	rq.stopped = keeps // an answer to Validate would end it
}

// abandonGrants keeps members from being sent a Release for some leases: they hold on to those
// until the session ends (R10). It reports whether there are any.
func (rq *requester) abandonGrants(which func(*caller) bool) bool {
	left := false
	for _, r := range rq.requests {
		if c := r.local.lease; c != nil && which(c) {
			r.contacted, left = quorum.Set{}, true
		}
	}
	return left
}

// endAll ends every call of this node.
func (rq *requester) endAll(failure FailureReason, loss LossReason) {
	for len(rq.requests) > 0 {
		l := rq.requests[0].local
		if l.lease != nil {
			rq.callers.endLease(l, loss, "")
		}
		rq.callers.fail(l, func(*caller) FailureReason { return failure })
		rq.endRequest(l.req)
	}
}

// fail ends the calls that wait for the lock and for which why has a failure, not zero. A lease
// is left alone.
func (ct *callTable) fail(l *localLock, why func(*caller) FailureReason) {
	l.queue = slices.DeleteFunc(l.queue, func(c *caller) bool {
		failure := why(c)
		if failure == "" {
			return false
		}
		ct.emit(Event{Type: EventFailed, Call: c.id, Lock: l.name, ID: l.req.id, Failure: failure, Wait: ct.waitInfo(l)})
		delete(ct.byID, c.id)
		return true
	})
}

// failTries is why calls that try end once a caller of this node has the lock (R26).
func failTries(c *caller) FailureReason {
	if c.try {
		return FailBusy
	}
	return ""
}

// failExpiredCalls fails those whose time to try is over, or all when a member's queue
// is full.
func (ct *callTable) failExpiredCalls(r *request) {
	full, held := false, false
	for i := range r.targets.All() {
		pr := &r.progress[i]
		full = full || pr.full
		held = held || pr.queued && pr.ownerHolds && ct.validity.grantExpiry(r, i) <= ct.now
	}
	behind := false // another caller of this node
	ct.fail(r.local, func(c *caller) FailureReason {
		if c.try {
			ct.updateTryGrace(c, held)
		}
		switch {
		case full:
			ct.countRule(32)
			return FailOverloaded
		case c.try && c.tryUntil != 0 && ct.now >= c.tryDeadline():
			ct.countRule(26)
			if failure := ct.failureReason(r); failure != FailNoQuorum || !behind && !r.queued() {
				return failure
			}
			return FailBusy
		}
		behind = true
		return ""
	})
}

// updateTryGrace gives a try its grace: the holder may have unlocked before the call began (R26).
func (ct *callTable) updateTryGrace(c *caller, held bool) {
	switch {
	case !held:
		c.busyAt = 0
	case c.busyAt == 0:
		c.busyAt = ct.now.Add(ct.timing.tryGrace)
	}
	if held && ct.mutants.Has(mutant.NoGrace) {
		c.busyAt = ct.now
	}
}

// failureReason says why a request has not got its lock yet: too few members, or
// somebody before it.
func (ct *callTable) failureReason(r *request) FailureReason {
	if c := r.local.lease; c != nil && !c.pending {
		return FailBusy
	}
	if r.state == requestWaiting && r.noQuorumSince == 0 && r.queued() {
		return FailBusy
	}
	return FailNoQuorum
}

// queued reports whether some member has put the request behind another.
func (r *request) queued() bool {
	return slices.ContainsFunc(r.progress, func(pr progress) bool { return pr.queued })
}

// waitInfo collects what is known of a lock that this node does not have.
func (ct *callTable) waitInfo(l *localLock) WaitInfo {
	var info WaitInfo
	for i := range ct.peers {
		p := &ct.peers[i]
		switch {
		case p.client: // it has left
		case p.starting && !p.failed && !ct.suspected(p):
			info.Starting = append(info.Starting, p.name)
		case ct.isUp(p):
		default:
			info.Unreachable = append(info.Unreachable, p.name)
		}
		if p.mismatch {
			info.Mismatched = append(info.Mismatched, p.name)
		}
	}
	if l.lease != nil {
		info.Owner, info.OwnerHolds, info.Since, info.Queued = ct.cfg.Name, true, ct.now.Sub(l.lease.since), true
		info.Label, info.PID = l.lease.info.label, l.lease.info.pid
		return info
	}
	var first Timestamp // of the owner
	for i := range l.req.progress {
		pr := &l.req.progress[i]
		if !pr.queued {
			continue
		}
		// Members may have granted several nodes: the one that holds has the lock, else the
		// earliest request gets it.
		if !info.Queued || pr.ownerHolds && !info.OwnerHolds || pr.ownerHolds == info.OwnerHolds && pr.ownerTime < first {
			first = pr.ownerTime
			info.Owner, info.OwnerHolds, info.Since = pr.owner, pr.ownerHolds, pr.ownerSince+ct.now.Sub(pr.queuedAt)
			info.Label, info.PID = pr.ownerInfo.label, pr.ownerInfo.pid
		}
		info.Queued = true
		info.Ahead = max(info.Ahead, pr.ahead)
	}
	return info
}

// notifyWaiters tells the callers that asked for it what changed.
func (ct *callTable) notifyWaiters(r *request) {
	watched := slices.ContainsFunc(r.local.queue, func(c *caller) bool { return c.watch })
	if !watched {
		return
	}
	info := ct.waitInfo(r.local)
	for _, c := range r.local.queue {
		if c.watch && !c.awaitingClaim && !sameWaitInfo(c.reported, info) {
			c.reported = info
			ct.emit(Event{Type: EventWaiting, Call: c.id, Lock: r.local.name, ID: r.id, Wait: info})
		}
	}
}

func sameWaitInfo(a, b WaitInfo) bool {
	return a.Queued == b.Queued && a.Owner == b.Owner && a.OwnerHolds == b.OwnerHolds && a.Label == b.Label && a.PID == b.PID && a.Ahead == b.Ahead &&
		slices.Equal(a.Unreachable, b.Unreachable) && slices.Equal(a.Starting, b.Starting) && slices.Equal(a.Mismatched, b.Mismatched)
}

// work decides what becomes of a request, and when to look again.
func (rq *requester) work(r *request) {
	switch r.state {
	case requestHolding:
		rq.workHolding(r)
	case requestCached:
		rq.workCached(r)
	case requestWaiting, requestWithdrawn:
		rq.workWaiting(r)
	}
}

// workWaiting decides whom to ask, and whether the lock is held or hopeless.
func (rq *requester) workWaiting(r *request) {
	up := rq.upSet()
	rq.checkQuorum(r, up)
	rq.callers.failExpiredCalls(r)
	if len(r.local.queue) == 0 { // nobody wants it any more
		rq.endRequest(r)
		return
	}
	rq.heartbeat.updateVoteRequest(r, up)
	if r.state == requestWaiting {
		if free := up.Minus(r.blocked); !rq.targetsSuffice(r, free) { // R21
			rq.chooseTargets(r, free)
		}
		rq.sendRequests(r)
		if d := rq.validity.deadlines(r); d.until > rq.now { // R19, R34
			if d.tree > rq.now {
				rq.countRule(19)
			} else {
				rq.countRule(34)
			}
			rq.hold(r, d)
			return
		}
	}
	rq.callers.notifyWaiters(r)
	rq.scheduleWaiter(r)
}

// checkQuorum withdraws a request that sees fewer than a majority up for T/2, so
// that a half-connected node with a low timestamp does not block the others, and
// makes it again when enough are up (R23).
func (rq *requester) checkQuorum(r *request, up quorum.Set) {
	enough := rq.hasQuorum(r, up)
	staysQueued := enough
	rq.mutants.Override(mutant.NoWithdrawal, &staysQueued, true)
	switch {
	case !enough && rq.anyMismatch():
		rq.callers.fail(r.local, func(*caller) FailureReason { return FailMismatch }) // R29
	case staysQueued:
		r.noQuorumSince = 0
	case r.noQuorumSince == 0:
		r.noQuorumSince = rq.now
	case r.state == requestWaiting && rq.now >= r.noQuorumSince.Add(rq.timing.withdraw):
		rq.countRule(23)
		rq.setState(r, requestWithdrawn)
	}
	if r.state != requestWithdrawn {
		return
	}
	if !r.targets.Union(r.contacted).Empty() {
		rq.releaseAll(r)
		r.targets = quorum.Set{}
		if !enough {
			rq.observe(Event{Type: EventWithdrawn, Lock: r.local.name, ID: r.id})
		}
	}
	if enough {
		rq.reissue(r)
	}
}

// reissue makes a withdrawn request anew: its old id is over for ever, its place in the
// order is kept (R23).
func (rq *requester) reissue(r *request) {
	previous := r.id
	rq.counter++
	rq.setState(r, requestWaiting)
	r.id = RequestID{rq.inc, rq.counter}
	clear(r.progress)
	clear(r.yields)
	r.noQuorumSince, r.targets, r.blocked, r.handoffStart = 0, quorum.Set{}, quorum.Set{}, 0
	rq.observe(Event{Type: EventRequested, Lock: r.local.name, ID: r.id, Previous: previous})
}

// treeOf returns the layout of a list for the request's lock.
func (sh *shared) treeOf(r *request, l *list) *quorum.Tree {
	if r.tree.Size() != len(l.names) { // nothing else of a list matters
		r.tree = sh.cfg.tree(l, r.local.name)
	}
	return r.tree
}

// hasQuorum reports whether these members suffice for the request's lock.
func (sh *shared) hasQuorum(r *request, up quorum.Set) bool {
	return sh.underSome(up, func(l *list, up quorum.Set) bool { return sh.cfg.isQuorum(sh.treeOf(r, l), up) })
}

// isQuorum reports whether these members of a tree suffice: a majority, or with TreeOnly a quorum.
func (c *Config) isQuorum(tree *quorum.Tree, up quorum.Set) bool {
	if c.TreeOnly {
		return tree.Contains(up)
	}
	return up.Len() >= quorum.Majority(tree.Size())
}

func (pt *peerTable) anyMismatch() bool {
	for i := range pt.peers {
		if pt.peers[i].mismatch {
			return true
		}
	}
	return false
}

// targetsSuffice reports whether it is enough to ask those that are asked: all up, a quorum,
// and a majority together with those that vote for the tree.
func (rq *requester) targetsSuffice(r *request, up quorum.Set) bool {
	return !rq.changing() && r.targets.Minus(up).Empty() && rq.treeOf(r, &rq.lists[0]).Contains(r.targets) && rq.votesSuffice(r.targets)
}

// votesSuffice reports whether the members of s and those whose vote for the tree counts now are a
// majority, or need not be.
func (sh *shared) votesSuffice(s quorum.Set) bool {
	missing := quorum.Majority(len(sh.peers)) - s.Len()
	for i := 0; i < len(sh.peers) && missing > 0; i++ {
		if !s.Has(i) && sh.peers[i].treeVote.until(anyLists) > sh.now {
			missing--
		}
	}
	return sh.cfg.TreeOnly || missing <= 0
}

// chooseTargets selects whom to ask: a path, and as many others, the nearest first, as votes for the
// tree are missing. Grants in hand are kept.
func (rq *requester) chooseTargets(r *request, up quorum.Set) {
	r.targets = rq.selectQuorum(rq.treeOf(r, &rq.lists[0]), up, rq.values)
	if rq.votesSuffice(r.targets) {
		return
	}
	for _, i := range rq.nearestFirst() {
		if up.Has(i) && rq.peers[i].treeVote.until(anyLists) <= rq.now && !rq.votesSuffice(r.targets) {
			r.targets = r.targets.With(i)
		}
	}
}

// grantExpiry returns until when the grant of member i counts (R17); zero when there
// is none.
func (v *validity) grantExpiry(r *request, i int) Instant {
	return v.grantExpiryUnder(r, i, anyLists)
}

// grantExpiryUnder is granted by answers that named no list outside s (R38).
func (v *validity) grantExpiryUnder(r *request, i int, s listSet) Instant {
	pr := &r.progress[i]
	if pr.number == 0 {
		return 0
	}
	if v.mutateGrantValidity(pr, &v.peers[i]) {
		return v.peers[i].grants.until(s)
	}
	until := v.peers[i].validUntil(pr.inc, pr.session, s)
	if until <= v.now {
		v.countRule(17)
	}
	return until
}

// sendRequests repeats the Request to every wanted member whose grant is lacking,
// Queued or not, and at once to one whose session or incarnation changed, or whose quarantine is over (R16).
func (rq *requester) sendRequests(r *request) {
	try := r.firstTry()
	for i := range r.targets.All() {
		p, pr := &rq.peers[i], &r.progress[i]
		if rq.validity.grantExpiry(r, i) > rq.now || rq.suspected(p) { // R22: it is asked at once when it is heard again
			continue
		}
		if pr.sentInc.IsZero() {
			pr.sentInc = p.inc
		}
		if pr.sentSession == 0 && pr.sentInc == p.inc {
			pr.sentSession = p.session
		}
		due := rq.now >= rq.retryAt(r, i, try) || pr.resend && !p.notReady
		if r.contacted.Has(i) && pr.sentInc == p.inc && pr.sentSession == p.session && !due {
			continue
		}
		if r.state == requestHolding && !rq.enterWindow(r, p) {
			continue
		}
		if r.contacted.Has(i) && (pr.sentInc != p.inc || pr.sentSession != p.session) {
			rq.countRule(16)
		}
		rq.backOff(pr)
		r.contacted, r.announced = r.contacted.With(i), r.announced || r.state == requestHolding
		pr.sent, pr.sentInc, pr.sentSession, pr.sentInfo, pr.resend = rq.now, p.inc, p.session, r.callerInfo(), false
		rq.mutateRetry(pr, mutant.OneRequest)
		rq.sendToMember(p, Message{
			Type: MsgRequest, Lock: r.local.name, ID: r.id, RequestTime: r.time,
			Holding: r.state == requestHolding, Label: pr.sentInfo.label, PID: pr.sentInfo.pid, Since: r.heldFor(rq.now),
		})
	}
}

func (r *request) callerInfo() callerInfo {
	switch {
	case r.local.lease != nil:
		return r.local.lease.info
	case len(r.local.queue) > 0:
		return r.local.queue[0].info
	}
	return callerInfo{}
}

// heldFor is for how long the caller that has the lock has had it.
func (r *request) heldFor(now Instant) Duration {
	if r.local.lease == nil {
		return 0
	}
	return now.Sub(r.local.lease.since)
}

// announceHolder tells the members that have granted the lock which caller of this node holds it,
// when that is not the one that they were told: it has passed on here.
func (rq *requester) announceHolder(r *request) {
	info := r.callerInfo()
	for i := range r.progress {
		if pr := &r.progress[i]; pr.number != 0 && pr.sentInfo != info {
			pr.sentInfo, r.announced = info, true
			rq.sendToMember(&rq.peers[i], Message{
				Type: MsgValidateReply, Lock: r.local.name, ID: r.id, RequestTime: r.time, Number: pr.number,
				State: StateHolding, Label: info.label, PID: info.pid, Since: r.heldFor(rq.now),
			})
		}
	}
}

// kthLargest returns the k-th largest value, 1 <= k <= len(values), and leaves
// values in another order.
func kthLargest(values []int64, k int) int64 {
	for i := range k {
		for j := i + 1; j < len(values); j++ {
			if values[j] > values[i] {
				values[i], values[j] = values[j], values[i]
			}
		}
	}
	return values[k-1]
}

// workHolding checks the deadline and repairs the quorum.
func (rq *requester) workHolding(r *request) {
	d := rq.validity.leaseDeadlines(r)
	until := d.until
	if rq.mutateLoss(r, until) {
		return
	}
	if until <= rq.now { // R20
		rq.lose(r)
		return
	}
	rq.earliestDeadline = min(rq.earliestDeadline, until)
	up := rq.upSet()
	rq.announceHolder(r)
	rq.callers.notifyAcquired(r, until, up)
	rq.callers.notifyWaiters(r)
	all := quorum.All(len(rq.peers))
	r.byMajority = r.byMajority || d.tree <= rq.now
	rq.heartbeat.updateVoteRequest(r, up)
	late := !rq.cfg.TreeOnly && d.votes < rq.now.Add(rq.timing.voteMargin)
	switch {
	case r.targets == all:
	case r.wantsVotes, r.local.lease.longHold, late, rq.changing(), rq.drainingSince != 0, rq.now >= r.heldSince.Add(rq.timing.askAll):
		r.targets = all // R24
		rq.countRule(24)
	case !r.targets.Minus(up).Empty():
		rq.chooseTargets(r, up) // R24
		rq.countRule(24)
	}
	rq.sendRequests(r)
	rq.tokens.workCommit(r)
	rq.scheduleHolder(r, until, d.votes)
}

func (rq *requester) scheduleHolder(r *request, until, votes Instant) {
	next := rq.nextRetry(r, until)
	if r.wantsVotes {
		next = min(next, rq.now.Add(rq.timing.holderRetry))
	}
	if r.local.commit.active {
		next = min(next, rq.now.Add(rq.timing.holderRetry))
	}
	if r.targets != quorum.All(len(rq.peers)) {
		next = min(next, r.heldSince.Add(rq.timing.askAll))
		if !rq.cfg.TreeOnly {
			next = min(next, max(rq.now+1, votes.Add(-rq.timing.voteMargin)))
		}
	}
	rq.timers.set(r, next)
}

// nextRetry returns when the first Request must be repeated, however many answers of
// other members come until then, or next when that is earlier.
func (rq *requester) nextRetry(r *request, next Instant) Instant {
	try := r.firstTry()
	for i := range r.targets.All() {
		if rq.validity.grantExpiry(r, i) <= rq.now && !rq.suspected(&rq.peers[i]) && !r.progress[i].deferred {
			next = min(next, rq.retryAt(r, i, try))
		}
	}
	return next
}

func (rq *requester) scheduleWaiter(r *request) {
	next := rq.nextRetry(r, rq.now.Add(rq.timing.retry))
	if r.noQuorumSince != 0 && r.state == requestWaiting {
		next = min(next, r.noQuorumSince.Add(rq.timing.withdraw))
	}
	for _, c := range r.local.queue {
		if !c.try {
			continue
		}
		if c.tryUntil == 0 { // R26
			c.tryUntil = rq.now.Add(2*rq.maxRoundTrip(r.targets) + rq.timing.replyTimeout)
		}
		next = min(next, c.tryDeadline())
	}
	rq.timers.set(r, max(next, rq.now+1))
}

// handleReply handles what a member answers to a request, or asks about it.
func (rq *requester) handleReply(p *peer, m *Message) {
	rq.advanceWindow(p, m)
	switch m.Type {
	case MsgGrant:
		rq.handleGrant(p, m)
	case MsgQueued:
		rq.handleQueued(p, m)
	case MsgInquire:
		rq.handleInquire(p, m)
	case MsgValidate:
		rq.handleValidate(p, m)
	case MsgCommitted:
		rq.tokens.handleCommitted(p, m)
	case MsgNotReady:
		rq.handleNotReady(p, m)
	case MsgKeepAliveAck:
		rq.handleKeepAliveAck(p, m)
	case MsgRequest, MsgYield, MsgRelease, MsgValidateReply, MsgKeepAlive, MsgCommit, MsgReadHighWater, MsgHighWater, MsgGoodbye,
		MsgInspect, MsgInspection, MsgForce, MsgForced, MsgRelay, MsgRelayed, maxMessageType:
	}
}

// current returns the request that the message is about, if it is still made.
func (rt *requestTable) current(m *Message) *request {
	l := rt.locals[m.Lock]
	if l == nil || l.req.state == requestWithdrawn || m.ID != l.req.id {
		return nil
	}
	return l.req
}

// currentOrRelease is current; what a member says of a request that is no longer
// made is answered with its Release, which may have been lost.
func (rq *requester) currentOrRelease(p *peer, m *Message) *request {
	r := rq.current(m)
	if r == nil {
		rq.sendToMember(p, Message{Type: MsgRelease, Lock: m.Lock, ID: m.ID})
	}
	return r
}

func (rq *requester) handleGrant(p *peer, m *Message) {
	r := rq.currentOrRelease(p, m)
	if r == nil {
		return
	}
	pr := &r.progress[p.id]
	if rq.repeatYield(p, r, m) || pr.inc == m.FromIncarnation && m.Number < pr.number {
		return
	}
	if pr.queued && r.handoffStart == 0 && r.state == requestWaiting {
		r.handoffStart = rq.now
	}
	pr.number, pr.inc, pr.session, pr.highWater = m.Number, m.FromIncarnation, m.Session, m.HighWater
	pr.queued, pr.full, pr.staleSince = false, false, 0
	r.blocked = r.blocked.Without(p.id)
	rq.mark(r)
}

// repeatYield repeats a Yield when the member names a number that was yielded
// already: the Yield may have been lost, and a grant that was given up must never
// count again (R18). When none comes that counts for T/2, what was yielded was a wrong
// number, and the request is made anew.
func (rq *requester) repeatYield(p *peer, r *request, m *Message) bool {
	pr := &r.progress[p.id]
	if pr.yieldedInc != m.FromIncarnation || m.Number > pr.yielded {
		return false
	}
	if rq.mutants.Has(mutant.YieldNotRepeated) {
		return true
	}
	rq.yield(p, m, pr.yielded)
	switch {
	case pr.staleSince == 0:
		pr.staleSince = rq.now
	case r.state == requestWaiting && rq.now >= pr.staleSince.Add(rq.timing.staleAfter):
		rq.withdraw(r)
	}
	return true
}

func (rq *requester) yield(p *peer, m *Message, number uint64) {
	rq.sendToMember(p, Message{Type: MsgYield, ToIncarnation: m.FromIncarnation, Lock: m.Lock, ID: m.ID, Number: number})
}

// noteQueued notes who is before the request, as Queued or Inquire says.
func (a *progress) noteQueued(owner string, m *Message, now Instant) {
	a.queued, a.full, a.owner, a.ownerTime, a.ownerHolds = true, false, owner, m.RequestTime, m.OwnerHolds
	a.ownerInfo, a.ownerSince, a.queuedAt, a.ahead, a.staleSince = m.callerInfo(), m.Since, now, max(1, int(m.Ahead)), 0
}

func (rq *requester) handleQueued(p *peer, m *Message) {
	r := rq.currentOrRelease(p, m)
	if r == nil || !rq.contest(r) {
		return
	}
	pr := &r.progress[p.id]
	if pr.farBack() { // it may not be any more
		rq.timers.setEarlier(&rq.peerTimer, rq.now)
	}
	pr.noteQueued(m.Owner, m, rq.now)
	r.blocked = r.blocked.Without(p.id)
	blocked := m.OwnerDisconnected
	rq.mutants.Override(mutant.NoDetour, &blocked, false)
	if blocked {
		r.blocked = r.blocked.With(p.id)
	}
	rq.mutateRetry(pr, mutant.QueuedIsFinal)
	if r.state == requestWaiting {
		rq.mark(r)
	}
}

// canYieldTo reports whether the request can yield to that incarnation of the member. It keeps the
// number that it yielded to one. With that of a second one it would forget the first, and a late
// copy of its Grant would count again: the request is made anew instead (R18).
func (a *progress) canYieldTo(inc Incarnation) bool {
	return a.yieldedInc.IsZero() || a.yieldedInc == inc
}

// handleInquire gives a grant back while the lock is not held (R18): the lowest
// timestamp always gets through, so there is neither deadlock nor starvation.
func (rq *requester) handleInquire(p *peer, m *Message) {
	r := rq.currentOrRelease(p, m)
	switch {
	case r == nil, !rq.contest(r):
	case r.state == requestHolding:
		r.noteContention(rq.now)
	case !r.progress[p.id].canYieldTo(m.FromIncarnation):
		rq.withdraw(r)
	default:
		pr := &r.progress[p.id]
		pr.yieldedInc = m.FromIncarnation
		if !rq.mutateYield(pr, m) {
			pr.yielded = max(pr.yielded, m.Number)
			if pr.inc == m.FromIncarnation && pr.number <= m.Number {
				pr.number = 0
			}
		}
		rq.countRule(18)
		r.handoffStart = 0
		if pr.number == 0 {
			pr.noteQueued(m.Contender, m, rq.now)
		}
		rq.yield(p, m, m.Number)
		rq.mark(r)
	}
}

func (rq *requester) handleValidate(p *peer, m *Message) {
	r := rq.current(m)
	reply := Message{Type: MsgValidateReply, Lock: m.Lock, ID: m.ID, Number: m.Number, State: StateEnded}
	if r != nil {
		if !rq.contest(r) || rq.repeatYield(p, r, m) {
			return
		}
		reply.State, reply.RequestTime = StateWaiting, r.time
		if r.state == requestHolding {
			info := r.callerInfo()
			reply.State, reply.Label, reply.PID, reply.Since = StateHolding, info.label, info.pid, r.heldFor(rq.now)
			r.noteContention(rq.now)
		} else if pr := &r.progress[p.id]; pr.queued { // R53: it has the grant, so that was lost
			pr.backOff = 0
			rq.mark(r)
		}
	}
	if r == nil && rq.mutants.Has(mutant.RenewAfterUnlock) {
		reply.State = StateHolding
	}
	rq.sendToMember(p, reply)
}

func (rq *requester) handleKeepAliveAck(p *peer, m *Message) {
	p.unreachableAt, p.lastAckSent, p.reportsRival = m.UnreachableAt, m.Sent, m.Rival.Compare(rq.inc) > 0
	if rq.now < m.Echo.Add(rq.timing.staleAfter) { // else it may have been said long ago
		p.wallOffset = int64(m.Wall) - int64(rq.now)
		rq.updateAgreedTime()
	}
	if p.noHighWater && m.HighWaterKnown {
		p.noHighWater, rq.reexamine = false, true
	}
	if p.reportsRival {
		rq.timers.setEarlier(&rq.peerTimer, rq.now)
	}
}

// isReplaced reports whether a later process runs under this node's name (R30). The word of
// one member is enough only where there is no other that could say so.
func (rq *requester) isReplaced() bool {
	if rq.mutants.Has(mutant.NotReplaced) {
		return false
	}
	reports, others := 0, len(rq.peers)
	if rq.self >= 0 {
		others--
	}
	for i := range rq.peers {
		if rq.peers[i].reportsRival {
			reports++
		}
	}
	return reports > 0 && reports >= min(2, others)
}

// stopReplaced ends what this node holds, and has it say nothing more.
func (rq *requester) stopReplaced() {
	rq.countRule(30)
	rq.stopped = true
	// Its callers have not stopped yet: they have until the deadline.
	rq.abandonGrants(func(*caller) bool { return true })
	rq.endAll(FailClosed, LossReplaced)
	rq.emit(Event{Type: EventReplaced})
}

// handleNotReady notes that a queue is full, or that a Request came too early; answered has noted the rest.
func (rq *requester) handleNotReady(p *peer, m *Message) {
	switch r := rq.current(m); {
	case r == nil:
	case m.Reason == ReasonQuarantined:
		r.progress[p.id].resend = true
	case r.state == requestWaiting && m.Reason == ReasonQueueFull:
		r.progress[p.id].full = true
		rq.mark(r)
	}
}

// noteContention starts the bound on local hand-overs (R25).
func (r *request) noteContention(now Instant) {
	if r.contendedSince == 0 {
		r.contendedSince, r.handoffs = now, 0
	}
}

// deadlines are until when a request satisfies the rules of holding if nothing more is
// heard. A time that is not after now means that the rule is not satisfied.
type deadlines struct {
	tree  Instant // rule T (R19)
	until Instant // the deadline: rule T or rule M (R34), whichever lasts longer; both run from now on
	votes Instant // of rule T, the majority that grants or votes for the tree
}

// leaseDeadlines returns the limits of a request that holds its lock. The deadline never moves back (R54).
//
// A late message can make the requester discard the answers from which it computed an earlier
// deadline. That deadline is still safe, because members keep their grants until then even if
// they never hear from this node again.
//
// The deadline of an unclaimed lease does not move forward either, because its caller may be
// dead (R49).
func (v *validity) leaseDeadlines(r *request) deadlines {
	d := v.deadlines(r)
	frozen, advances := r.local.lease.unclaimed(), d.until >= r.promised
	v.mutants.Override(mutant.UnclaimedRenewed, &frozen, false)
	v.mutants.Override(mutant.DeadlineRetracted, &advances, true)
	switch {
	case frozen:
		v.countRule(49)
	case advances:
		r.promised = d.until
	default:
		v.countRule(54)
	}
	d.until = r.promised
	return d
}

// sessionEnded is called when a member reports that it has ended this node's session. If grants of
// that session still count, a clock has violated the drift bound, for example because this virtual
// machine was paused. Another node may hold those locks already, so their deadlines are recomputed
// (R54).
func (rq *requester) sessionEnded(p *peer) {
	if p.grants.until(anyLists) <= rq.now {
		return
	}
	for _, r := range rq.requests {
		if c := r.local.lease; c != nil && c.unclaimed() {
			continue // Its caller cannot be notified, so releasing the other grants would only do harm.
		}
		if pr := &r.progress[p.id]; pr.number != 0 && pr.inc == p.inc && pr.session == p.session {
			r.promised = 0
			rq.mark(r)
		}
	}
}

// deadlines returns until when the grants that count suffice under every list of a set, for the set
// that lasts longest (R38).
func (v *validity) deadlines(r *request) deadlines {
	if !v.changing() {
		r.by = v.lists[0].bit
		return v.deadlinesUnder(r, &v.lists[0], r.by)
	}
	v.countRule(38)
	sets := make([]listSet, 0, MaxLists)
	by := r.by & v.known()
	if v.mutants.Has(mutant.AllListsOnly) {
		by = 0
	}
	if by != 0 { // no member may name just these any more
		sets = append(sets, by)
	}
	var best deadlines
	for _, s := range v.candidates(sets) {
		least := deadlines{forever, forever, forever}
		if v.underEach(s, func(l *list) bool {
			d := v.deadlinesUnder(r, l, s)
			least = deadlines{min(least.tree, d.tree), min(least.until, d.until), min(least.votes, d.votes)}
			return least.until > best.until
		}) {
			best, r.by = least, s
		}
	}
	return best
}

// deadlinesUnder returns until when rule T or M is satisfied under one list (R19, R34), by answers that
// named no list outside s.
func (v *validity) deadlinesUnder(r *request, l *list, s listSet) deadlines {
	ofGrants, ofVotes := v.mutateLists(s)
	grants, votes, count := v.grants[:len(l.peers)], v.votes[:len(l.peers)], 0
	for rank, i := range l.peers {
		if grants[rank] = 0; r.progress[i].number != 0 {
			grants[rank], count = int64(v.grantExpiryUnder(r, i, ofGrants)), count+1
		}
	}
	tree := Instant(v.treeOf(r, l).Bottleneck(grants))
	if v.mutants.Has(mutant.MajorityOfGrants) {
		tree = max(tree, Instant(kthLargest(slices.Clone(grants), l.majority())))
	}
	if v.cfg.TreeOnly || tree <= v.now && count < l.majority() { // Votes cannot change the result.
		return deadlines{tree: tree, until: tree, votes: tree}
	}
	if v.mutants.Has(mutant.NoVotes) {
		return deadlines{tree: tree, until: max(tree, Instant(kthLargest(grants, l.majority()))), votes: tree}
	}
	for rank, i := range l.peers {
		p := &v.peers[i]
		votes[rank] = max(grants[rank], int64(p.treeVote.until(ofVotes)))
		grants[rank] = min(grants[rank], int64(p.majorityVote.until(ofVotes)))
	}
	forTree := Instant(kthLargest(votes, l.majority()))
	tree = min(tree, forTree)
	return deadlines{tree: tree, until: max(tree, Instant(kthLargest(grants, l.majority()))), votes: forTree}
}

// updateVoteRequest notes whether the request asks for votes for the majority (R33): while
// no quorum of the tree is up; after that, until it holds under T by what members
// that are up still give, or when it does not hold, for 2T.
func (hb *heartbeat) updateVoteRequest(r *request, up quorum.Set) {
	switch {
	case hb.cfg.TreeOnly:
	case !hb.underSome(up, func(l *list, up quorum.Set) bool { return hb.treeOf(r, l).Contains(up) }):
		r.treeLostAt, hb.treeLostAt = hb.now, hb.now
		hb.requestVotes(r)
	case !r.wantsVotes:
	case r.state == requestHolding:
		if hb.validity.holdsByTree(r, up) {
			r.byMajority = false
			hb.endVoteRequest(r)
		}
	case hb.now >= r.treeLostAt.Add(hb.timing.majorityLinger):
		hb.endVoteRequest(r)
	}
}

// holdsByTree reports whether the request holds under T by grants of members that
// are up, and by the votes that they still give; one that has held under M only, by
// grants alone.
func (v *validity) holdsByTree(r *request, up quorum.Set) bool {
	grants := v.validGrants(r, v.now).Intersect(up)
	all := grants
	for i := range up.All() {
		if p := &v.peers[i]; !r.byMajority && p.vote == VoteTree && p.treeVote.until(anyLists) > v.now {
			all = all.With(i)
		}
	}
	return v.underSome(all, func(l *list, all quorum.Set) bool {
		return v.treeOf(r, l).Contains(all.Intersect(l.ranks(grants))) && all.Len() >= l.majority()
	})
}

func (hb *heartbeat) endVoteRequest(r *request) {
	if r.wantsVotes {
		r.wantsVotes = false
		hb.votesWanted--
	}
}

// requestVotes has members told at once when this node begins to need votes for the majority:
// before a Request, whose answer would bind them to the other vote for longer (R14).
func (hb *heartbeat) requestVotes(r *request) {
	if r.wantsVotes {
		return
	}
	r.wantsVotes = true
	hb.votesWanted++
	hb.countRule(33)
	if !hb.askedMajority {
		hb.sendKeepAlives()
	}
	hb.timers.setEarlier(&hb.peerTimer, hb.lastKeepAlive.Add(hb.interval()))
}

// needsMajority is what KeepAlives say.
func (hb *heartbeat) needsMajority() bool {
	return hb.votesWanted > 0 || hb.table.holding == 0 && hb.treeLostAt != 0 && hb.now < hb.treeLostAt.Add(hb.timing.majorityLinger)
}

// startLease gives the held lock to the next local caller.
func (ct *callTable) startLease(l *localLock) {
	c := l.queue[0]
	l.queue[0] = nil
	l.queue = l.queue[1:]
	l.lease, c.since, c.pending = c, ct.now, true
	l.commit = tokenCommit{}
	ct.table.mark(l.req)
}

// notifyAcquired tells the caller that it has the lock, once the deadline is so far away that
// all members can answer before it: votes that end sooner may be renewed too late. One that
// holds long is told when it is T/2 away, which takes the grants of a majority: with votes
// alone its command would have to be ended whenever a KeepAlive is late. Both wait for T/8 at most.
func (ct *callTable) notifyAcquired(r *request, until Instant, up quorum.Set) {
	c := r.local.lease
	if !c.pending || c.awaitingClaim {
		return
	}
	least := ct.timing.replyTimeoutFor(ct.maxRoundTrip(up))
	if c.longHold {
		least = ct.timing.longHoldMargin
	}
	if until < ct.now.Add(least) && ct.now < c.since.Add(ct.timing.notifyBy) {
		return
	}
	c.pending = false
	ct.stats.Acquired++
	e := Event{Type: EventAcquired, Call: c.id, Lock: r.local.name, ID: r.id, Deadline: until, Grants: ct.validity.validGrants(r, ct.now).Len()}
	if r.handoffStart != 0 {
		e.HandedOff, e.HandoffTime = true, ct.now.Sub(r.handoffStart)
		r.handoffStart = 0
	}
	ct.emit(e)
}

// validGrants returns the members whose grants count at now; none for a withdrawn request.
func (v *validity) validGrants(r *request, now Instant) quorum.Set {
	var granting quorum.Set
	for i := range r.progress {
		if r.state != requestWithdrawn && v.grantExpiry(r, i) > now {
			granting = granting.With(i)
		}
	}
	return granting
}

// lose ends a lease whose deadline has passed. The lock is lost for good: no later answer
// brings it back (R20). The caller gets EventLost, members a Release; one that misses it frees
// the lock when the session ends. For others who wait here the lock is asked for anew.
func (rq *requester) lose(r *request) {
	rq.countRule(20)
	l, loss := r.local, LossExpired
	if !rq.stalled && !rq.hasQuorum(r, rq.upSet()) { // of one that stood still, nobody has been asked
		loss = LossPartitioned
	}
	rq.callers.endLease(l, loss, "")
	rq.endRequest(r)
}

// endLease ends the lease. A caller that has not been told of it goes back to the head of the
// queue. Who forced the loss is named by who, which is otherwise empty.
func (ct *callTable) endLease(l *localLock, loss LossReason, forcedBy string) {
	c := l.lease
	l.lease = nil
	if c.pending {
		l.queue = slices.Insert(l.queue, 0, c)
		return
	}
	ct.stats.Lost++
	ct.emit(Event{Type: EventLost, Call: c.id, Lock: l.name, ID: l.req.id, Loss: loss, ForcedBy: forcedBy})
	delete(ct.byID, c.id)
}

// MaxToken is the highest fencing token; a message with a higher one is invalid.
const MaxToken uint64 = 1 << 62

// tokenCommit is the fencing token of one lease (R27).
type tokenCommit struct {
	active bool // asked for, not yet fixed
	done   bool
	token  uint64
}

// commitProgress is what one member said of the token that is being fixed.
type commitProgress struct {
	sent      Instant
	sentToken uint64
	accepted  uint64 // the token that it took
	inc       Incarnation
	session   uint64
	refusedAt Instant // when it said that it cannot take any token now
}

func (tc *committer) requestToken(c *caller) {
	l := c.local
	switch {
	case l.commit.done:
		tc.emit(Event{Type: EventToken, Call: c.id, Lock: l.name, Token: l.commit.token})
	case !l.commit.active:
		mark := l.req.proposed
		for i := range l.req.progress {
			if pr := &l.req.progress[i]; pr.number != 0 {
				mark = max(mark, pr.highWater)
			}
		}
		tc.propose(l.req, mark)
		tc.table.mark(l.req)
	}
}

// propose proposes a token above floor. A token belongs to one lease: the next
// lease under the same request proposes a higher one, and answers for an older
// token do not count. Above MaxToken, where only a liar gets, there is none: members
// would drop it, and a token must never start anew from the bottom. The lock goes on.
func (tc *committer) propose(r *request, mark uint64) {
	mark = max(r.proposed, mark)
	if mark >= MaxToken {
		r.local.commit = tokenCommit{}
		tc.emit(Event{Type: EventDropped, Peer: tc.cfg.Name, Text: "Commit for lock \"" + r.local.name +
			"\": a member has taken the highest token there is"})
		return
	}
	r.proposed = mark + 1
	r.local.commit = tokenCommit{active: true, token: r.proposed}
}

// workCommit sends the Commit to a majority of members, granting or not, and
// ends when a majority took the token and all these answers are still fresh.
func (tc *committer) workCommit(r *request) {
	c := &r.local.commit
	if !c.active {
		return
	}
	if tc.isCommitted(r) {
		c.active, c.done = false, true
		tc.countRule(27)
		tc.emit(Event{Type: EventToken, Call: r.local.lease.id, Lock: r.local.name, Token: c.token})
		return
	}
	chosen := 0
	for _, granting := range [2]bool{true, false} {
		for _, i := range tc.nearestFirst() {
			if (tc.changing() || chosen < tc.lists[0].majority()) && (tc.validity.grantExpiry(r, i) > tc.now) == granting && tc.canCommit(r, i) {
				chosen++
				tc.sendCommit(r, i)
			}
		}
	}
}

func (tc *committer) canCommit(r *request, i int) bool {
	p, c := &tc.peers[i], &r.progress[i].commit
	return tc.isUp(p) && !p.inc.IsZero() && (c.refusedAt == 0 || !p.noHighWater || tc.now >= c.refusedAt.Add(tc.timing.retry))
}

// sendCommit sends the Commit unless the member took it, or was sent it recently.
func (tc *committer) sendCommit(r *request, i int) {
	p, c, token := &tc.peers[i], &r.progress[i].commit, r.local.commit.token
	if tc.accepted(r, i, anyLists) || c.sentToken == token && tc.now < c.sent.Add(tc.timing.holderRetry) {
		return
	}
	c.sent, c.sentToken, c.refusedAt = tc.now, token, 0
	tc.sendToMember(p, Message{Type: MsgCommit, Lock: r.local.name, ID: r.id, Token: token})
}

func (tc *committer) accepted(r *request, i int, s listSet) bool {
	c := &r.progress[i].commit
	return c.accepted == r.local.commit.token && tc.peers[i].validUntil(c.inc, c.session, s) > tc.now
}

// isCommitted reports whether a majority of each list of some set took the token, by answers that are
// fresh and named no other list (R27, R38).
func (tc *committer) isCommitted(r *request) bool {
	return slices.ContainsFunc(tc.candidates(make([]listSet, 0, MaxLists)), func(s listSet) bool {
		var accepted quorum.Set
		for i := range r.progress {
			if tc.accepted(r, i, s) {
				accepted = accepted.With(i)
			}
		}
		if tc.mutateCommit(r, accepted) {
			return true
		}
		return tc.underEach(s, func(l *list) bool { return accepted.Intersect(l.members).Len() >= l.majority() })
	})
}

func (tc *committer) handleCommitted(p *peer, m *Message) {
	r := tc.table.current(m)
	if r == nil || r.state != requestHolding || !r.local.commit.active || m.Token != r.local.commit.token {
		return
	}
	c := &r.progress[p.id].commit
	switch {
	case m.Accepted:
		c.accepted, c.inc, c.session = m.Token, m.FromIncarnation, m.Session
	case m.HighWater >= m.Token:
		tc.propose(r, m.HighWater)
	default:
		c.refusedAt, c.sentToken, p.noHighWater = tc.now, 0, true // it does not know its floors yet
	}
	tc.table.mark(r)
}
