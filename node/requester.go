package node

import (
	"cmp"
	"slices"

	"github.com/treequorum/dmutex/node/internal/mutant"
	"github.com/treequorum/dmutex/quorum"
)

// requester is the part of a Node that asks for locks and holds them.
type requester struct {
	*frame

	keptAlive Instant // when KeepAlives were last sent
	bracedAt  Instant // when it began to prepare for a clean stop (R48); zero: it has not
	locals    map[string]*local
	calls     map[CallID]*caller
	requests  []*request // all, in whatever state
	marked    []*request // those of them to work in this step
	pacer     pacer      // postpones work for held locks when there are many (R56)
	holding   int        // of these, how many hold
	kept      int        // how many are kept (R51)
	needing   int        // and how many need votes for the majority (R33)
	lacked    Instant    // when a request last saw no quorum of the tree up
	saidNeed  bool       // what the latest KeepAlives said
	free      []*request // for use again
	bestFirst []int      // scratch of byCost
	values    []int64    // scratch of deadline
	votes     []int64    // scratch of deadline
	counter   uint64     // of request ids
	// firstLoss is not after the deadline of anything held. A deadline moves back only
	// in a step that looks at its request.
	firstLoss Instant

	streaks map[string]uint8 // by lock: requests in a row that met no other node (R51)

	forced     [forcedAtATime]forcedHold // ended recently (R35)
	forcedNext int
}

// local is what this node's callers do with one lock: they wait in a row behind
// one request.
type local struct {
	name   string
	queue  []*caller // waiting, first come first served
	lease  *caller   // has the lock
	req    *request  // nil only in between
	commit commit    // of the lease's token
}

// caller is one call of Lock or TryLock, and its lease.
type caller struct {
	id        CallID
	info      callerInfo
	try       bool
	tryUntil  Instant
	busyAt    Instant // when its try fails, if a member still says that another holds; zero: none says so
	longHold  bool
	watch     bool
	livesOn   bool     // beyond this process
	absent    bool     // it called the former process, and is not back yet
	toldFacts WaitInfo // what EventWaiting last said
	since     Instant  // when it got the lock
	came      Instant  // when it called
	pending   bool     // has the lock, and has not been told yet
	pinned    Instant  // until when the node itself will hold it (Keep); zero: as long as its caller wants
	local     *local
}

func (c *caller) triesUntil() Instant { return min(c.tryUntil, cmp.Or(c.busyAt, c.tryUntil)) }

// requestState is where a request stands.
type requestState uint8

const (
	requestWaiting   requestState = iota
	requestHolding                // the lock is held: its local has a lease
	requestWithdrawn              // its id is over (R18, R23); the next one keeps its timestamp
	requestKept                   // it has its grants, and no caller (R51)
)

// setState moves a request to another state, and counts those that hold or are kept.
func (n *requester) setState(r *request, state requestState) {
	count := func(by int) {
		switch r.state {
		case requestHolding:
			n.holding += by
		case requestKept:
			n.kept += by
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
	local     *local
	tree      *quorum.Tree // that treeOf returned last
	state     requestState
	id        RequestID
	time      Timestamp
	asks      []ask      // by member number
	asked     quorum.Set // every member that was ever sent this id
	want      quorum.Set // those whose grants are wanted now
	dead      quorum.Set // those that have granted the lock to one that may be dead: nobody gets it there for long

	by     listSet        // under which it holds, or came closest (R38)
	yields map[string]ask // what it yielded to members that are on no list any more

	need       bool    // asks for votes for the majority (R33)
	byMajority bool    // has held under M only, since it last held under T by grants alone
	lacked     Instant // when it last saw no quorum of the tree up
	below      Instant // since when fewer than a majority are up; zero: enough are
	heldSince  Instant
	promised   Instant // the highest deadline computed while the request held the lock (R54)
	others     Instant // since when others are known to wait; zero: none known
	handed     int     // local hand-overs since then
	proposed   uint64  // highest fencing token proposed under this id
	passed     Instant // first grant of a member that had queued it; zero: none since it last yielded

	// These decide whether it is kept (R51).
	contested   bool // a member has sent Queued, Inquire or Validate
	saidHolding bool // a member was told that it holds
	reused      bool // it was kept, and a caller came
	keptUntil   Instant
}

// ask is what passed between this node and one member about one request.
type ask struct {
	sent        Instant // last Request
	sentInc     Incarnation
	sentSession uint64
	said        callerInfo // the label that the member was told last
	early       bool       // that Request came in the member's quarantine, before a restart, or before the lock was held: it is repeated at once
	deferred    bool       // the next Request waits in the backlog of the member (R55)
	backOff     uint8      // how often the time until the next one has doubled (R53)

	number  uint64 // of the grant in hand; zero: none
	inc     Incarnation
	session uint64
	floor   uint64

	yielded    uint64 // highest number yielded to yieldedInc
	yieldedInc Incarnation
	refused    Instant // since when it gives only grants that were yielded; zero: it does not

	queued    bool // Queued, or Inquire, is the member's latest word
	full      bool // the member's queue is full
	owner     string
	ownerTime Timestamp  // the owner's place in the order
	ownerInfo callerInfo // of the owner's caller
	holds     bool
	since     Duration
	at        Instant // when the member said so
	ahead     int

	commit memberCommit
}

func (n *requester) startRequester() {
	n.keepAlive()
	n.timers.set(&n.peerTimer, n.now.Add(n.tm.keepIdle))
}

// peersDue finds members that do not answer, and sends the KeepAlives.
func (n *requester) peersDue() {
	if !n.stopped && n.isReplaced() {
		n.stopReplaced()
	}
	every := n.keepEvery()
	if n.now >= n.keptAlive.Add(every) {
		n.keepAlive()
	}
	next := n.keptAlive.Add(every)
	for i := range n.peers {
		p := &n.peers[i]
		if p.differs && n.now >= p.differedAt.Add(2*n.tm.ttl) {
			n.setDiffers(p, false) // it would have said so again
		}
		if p.awaiting != 0 && !p.failed {
			next = min(next, n.answerDue(p))
		}
		n.updateUp(p)
	}
	n.timers.setEarlier(&n.peerTimer, next)
}

// keepEvery is the time between KeepAlives: shorter while this node holds, or may hold soon.
func (n *requester) keepEvery() Duration {
	switch {
	case n.holding > 0 && n.saidNeed:
		return n.tm.keepMajority
	case n.holding > 0:
		return n.tm.keepHolding
	case slices.ContainsFunc(n.requests, (*request).busy): // R53
		return n.tm.keepBusy
	}
	return n.tm.keepIdle
}

func (n *requester) keepAlive() {
	n.keptAlive = n.now
	if n.closed || n.stopped { // R15: it would open a new session
		return
	}
	n.saidNeed = n.needsMajority()
	for i := range n.peers {
		n.keepAliveTo(&n.peers[i], n.saidNeed)
	}
}

// keepAliveSoon has KeepAlives sent before this step ends.
func (n *requester) keepAliveSoon() {
	n.keptAlive = n.now.Add(-n.tm.keepIdle)
	n.timers.setEarlier(&n.peerTimer, n.now)
}

// probed takes the answer to a probe: both ways to the member are open again (R22).
func (n *requester) probed(p *peer) {
	if n.mute(p) && !n.closed && !n.stopped {
		p.heard, p.awaiting, p.failed = n.now, 0, false
		n.updateUp(p)
		n.keepAliveTo(p, n.saidNeed)
	}
}

// expire ends the leases whose deadline has passed (R20). It comes before all else that is
// due in a step: a KeepAlive to this node's own member would renew grants that are over.
func (n *requester) expire() {
	n.firstLoss = forever
	var lost []*request
	for _, r := range n.requests {
		if r.state != requestHolding {
			continue
		}
		until := r.promised
		if until <= n.now {
			until = n.held(r).until
		}
		if until <= n.now && !n.mutants.Has(mutant.LossForgiven) {
			lost = append(lost, r)
		} else {
			n.firstLoss = min(n.firstLoss, until)
		}
	}
	for _, r := range lost {
		n.lose(r)
	}
}

// mark has a request looked at before this step ends, once, however often it is marked.
func (n *requester) mark(r *request) {
	if !r.marked {
		r.marked = true
		n.marked = append(n.marked, r)
	}
}

// nextMarked unmarks a request and returns it, nil when none is marked.
func (n *requester) nextMarked() *request {
	for len(n.marked) > 0 {
		last := len(n.marked) - 1
		r := n.marked[last]
		n.marked = n.marked[:last]
		if r.marked { // else it has ended since
			r.marked = false
			return r
		}
	}
	return nil
}

// withdraw has a request taken back before this step ends, and made anew once enough members are up.
func (n *requester) withdraw(r *request) {
	n.setState(r, requestWithdrawn)
	n.mark(r)
}

// newRequest starts to ask for the lock of l, with a new timestamp.
func (n *requester) newRequest(l *local) {
	var r *request
	if k := len(n.free); k > 0 {
		r, n.free = n.free[k-1], n.free[:k-1]
	} else {
		r = &request{asks: make([]ask, len(n.peers))}
	}
	clear(r.asks)
	n.counter++
	*r = request{asks: r.asks, local: l, tree: n.tree(&n.lists[0], l.name), time: n.stamp(), id: RequestID{n.inc, n.counter}, index: len(n.requests)}
	l.req = r
	n.observe(Event{Type: EventRequested, Lock: l.name, ID: r.id})
	n.requests = append(n.requests, r)
	n.timers.setEarlier(&n.peerTimer, n.keptAlive.Add(n.tm.keepBusy))
	n.mark(r)
}

// endRequest ends the request for good: Release to all that were ever asked,
// those substituted away too. It is not repeated; Validate or the end of the
// session mends a lost one. For the callers that are left it asks anew.
func (n *requester) endRequest(r *request) {
	l := r.local
	n.releaseAll(r)
	n.timers.stop(r)
	r.marked, r.postponed = false, false
	n.endNeed(r)
	n.setState(r, requestWithdrawn)
	last := len(n.requests) - 1
	n.requests[r.index] = n.requests[last]
	n.requests[r.index].index = r.index
	n.requests[last] = nil
	n.requests = n.requests[:last]
	l.req, r.local = nil, nil
	if len(n.free) < maxFree {
		n.free = append(n.free, r)
	}
	if len(l.queue) > 0 {
		n.newRequest(l)
	} else {
		delete(n.locals, l.name)
	}
}

// maxFree bounds the requests that are put aside for use again.
const maxFree = 1024

func (n *requester) releaseAll(r *request) {
	for i := range r.asked.All() {
		if n.mutants.Has(mutant.NoReleaseOfReplaced) && !r.want.Has(i) {
			continue
		}
		n.toMember(&n.peers[i], Message{Type: MsgRelease, Lock: r.local.name, ID: r.id})
	}
	r.asked = quorum.Set{}
}

// hold makes the request a holder and the first caller its lease.
func (n *requester) hold(r *request, limits holdLimits) {
	if limits.votes < n.now.Add(n.tm.margin) { // R24: it needs more grants soon, and as a holder it stands first
		for i := range r.asks {
			r.asks[i].early = true
		}
	}
	n.setState(r, requestHolding)
	r.heldSince = n.now
	n.timers.setEarlier(&n.peerTimer, n.keptAlive.Add(n.keepEvery()))
	n.handOver(r.local)
	n.fail(r.local, tries) // R26; later ones fail as they come
}

// byCost returns all members, those with the shortest round trip first. The
// result is valid until the next call.
func (n *requester) byCost() []int {
	for i := range n.bestFirst {
		n.bestFirst[i] = i
	}
	slices.SortStableFunc(n.bestFirst, func(a, b int) int { return cmp.Compare(n.peers[a].roundTrip, n.peers[b].roundTrip) })
	return n.bestFirst
}

// handOvers is how many local hand-overs are made at most once others wait
// (R25).
const handOvers = 8

// CallOptions are what a caller asks for besides the lock.
type CallOptions struct {
	Label     string // for people, shown to those who wait
	PID       int    // of the caller, for people
	Try       bool   // fail when the lock cannot be had at once
	LongHold  bool   // ask all members once the lock is held, to keep it through failures
	Watch     bool   // emit EventWaiting whenever what is known changes
	Resumable bool   // the caller outlives this process: Suspend passes the call on to the next one
}

func (n *requester) startCall(call CallID, lock string, opt CallOptions) {
	switch {
	case n.closed || n.stopped:
		n.emit(Event{Type: EventFailed, Call: call, Lock: lock, Failure: FailClosed})
		return
	case len(n.calls) >= n.cfg.Limits.Calls: // R32
		n.fired(32)
		n.emit(Event{Type: EventFailed, Call: call, Lock: lock, Failure: FailOverloaded})
		return
	}
	l := n.locals[lock]
	if l == nil {
		l = &local{name: lock}
		n.locals[lock] = l
	}
	c := &caller{id: call, info: callerInfo{opt.Label, max(0, opt.PID)}, try: opt.Try, longHold: opt.LongHold, watch: opt.Watch, livesOn: opt.Resumable, came: n.now, local: l}
	n.calls[call] = c
	l.queue = append(l.queue, c)
	switch {
	case opt.Try && l.lease != nil: // R26
		n.fail(l, tries)
	case l.req == nil:
		n.newRequest(l)
	case opt.Try, opt.Watch, l.req.state == requestKept:
		n.mark(l.req)
	}
}

func (n *requester) cancel(call CallID) bool {
	c := n.calls[call]
	if c == nil || c.local.lease == c && !c.pending {
		return false
	}
	l := c.local
	failure, has := n.failure(l.req), l.lease == c
	if has {
		l.lease, l.queue = nil, slices.Insert(l.queue, 0, c)
	}
	n.fail(l, func(o *caller) FailureReason {
		if o == c {
			return failure
		}
		return ""
	})
	if has {
		n.passOn(l)
	} else {
		n.mark(l.req)
	}
	return true
}

func (n *requester) unlock(call CallID) bool {
	c := n.lease(call)
	if c == nil {
		return false
	}
	c.local.lease = nil
	delete(n.calls, call)
	if r := c.local.req; !c.longHold && n.mayKeep(r) {
		n.keep(r)
	} else {
		n.passOn(c.local)
	}
	return true
}

// passOn gives a lock that nobody here has any more to the next local caller, or to whoever
// waits elsewhere (R25).
func (n *requester) passOn(l *local) {
	r := l.req
	mayHandOver := r.others == 0 || r.handed < handOvers && n.now < r.others.Add(n.tm.handOver) || n.mutants.Has(mutant.HandoffForever)
	switch {
	case len(l.queue) == 0:
	case mayHandOver:
		r.handed++
		n.handOver(l)
		return
	default:
		n.fired(25)
	}
	n.breakUnlock(r)
	n.endRequest(r)
}

// lease returns the caller whose lease it is, or nil when it holds nothing.
func (n *requester) lease(call CallID) *caller {
	if c := n.calls[call]; c != nil && c.local.lease == c && !c.pending {
		return c
	}
	return nil
}

// shutdown releases everything. When a lease is pinned, or unclaimed (R49), it releases the others only and says
// nothing more: the members hold on to that one until the session ends (R10).
func (n *requester) shutdown() {
	keeps := n.leaveGrants(func(c *caller) bool {
		return c.pinned > n.now || c.unclaimed() && !n.mutants.Has(mutant.UnclaimedReleased)
	})
	n.endAll(FailClosed, LossClosed)
	for i := range n.peers {
		if i != n.self && !keeps {
			n.toMember(&n.peers[i], Message{Type: MsgGoodbye})
		}
	}
	n.stopped = keeps // an answer to Validate would end it
}

// leaveGrants keeps members from being sent a Release for some leases: they hold on to those
// until the session ends (R10). It reports whether there are any.
func (n *requester) leaveGrants(which func(*caller) bool) bool {
	left := false
	for _, r := range n.requests {
		if c := r.local.lease; c != nil && which(c) {
			r.asked, left = quorum.Set{}, true
		}
	}
	return left
}

// endAll ends every call of this node.
func (n *requester) endAll(failure FailureReason, loss LossReason) {
	for len(n.requests) > 0 {
		l := n.requests[0].local
		if l.lease != nil {
			n.endLease(l, loss, "")
		}
		n.fail(l, func(*caller) FailureReason { return failure })
		n.endRequest(l.req)
	}
}

// fail ends the calls that wait for the lock and for which why has a failure, not zero. A lease
// is left alone.
func (n *requester) fail(l *local, why func(*caller) FailureReason) {
	l.queue = slices.DeleteFunc(l.queue, func(c *caller) bool {
		failure := why(c)
		if failure == "" {
			return false
		}
		n.emit(Event{Type: EventFailed, Call: c.id, Lock: l.name, ID: l.req.id, Failure: failure, Wait: n.facts(l)})
		delete(n.calls, c.id)
		return true
	})
}

// tries is why calls that try end once a caller of this node has the lock (R26).
func tries(c *caller) FailureReason {
	if c.try {
		return FailBusy
	}
	return ""
}

// failCallers fails those whose time to try is over, or all when a member's queue
// is full.
func (n *requester) failCallers(r *request) {
	full, held := false, false
	for i := range r.want.All() {
		a := &r.asks[i]
		full = full || a.full
		held = held || a.queued && a.holds && n.granted(r, i) <= n.now
	}
	behind := false // another caller of this node
	n.fail(r.local, func(c *caller) FailureReason {
		if c.try {
			n.noteHeld(c, held)
		}
		switch {
		case full:
			n.fired(32)
			return FailOverloaded
		case c.try && c.tryUntil != 0 && n.now >= c.triesUntil():
			n.fired(26)
			if failure := n.failure(r); failure != FailNoQuorum || !behind && !r.queued() {
				return failure
			}
			return FailBusy
		}
		behind = true
		return ""
	})
}

// noteHeld gives a try its grace: the holder may have unlocked before the call began (R26).
func (n *requester) noteHeld(c *caller, held bool) {
	switch {
	case !held:
		c.busyAt = 0
	case n.mutants.Has(mutant.NoGrace):
		c.busyAt = n.now
	case c.busyAt == 0:
		c.busyAt = n.now.Add(n.tm.grace)
	}
}

// failure says why a request has not got its lock yet: too few members, or
// somebody before it.
func (n *requester) failure(r *request) FailureReason {
	if c := r.local.lease; c != nil && !c.pending {
		return FailBusy
	}
	if r.state == requestWaiting && r.below == 0 && r.queued() {
		return FailBusy
	}
	return FailNoQuorum
}

// queued reports whether some member has put the request behind another.
func (r *request) queued() bool {
	return slices.ContainsFunc(r.asks, func(a ask) bool { return a.queued })
}

// facts collects what is known of a lock that this node does not have.
func (n *requester) facts(l *local) WaitInfo {
	var f WaitInfo
	for i := range n.peers {
		p := &n.peers[i]
		switch {
		case p.client: // it has left
		case p.starting && !p.failed && !n.mute(p):
			f.Starting = append(f.Starting, p.name)
		case n.isUp(p):
		default:
			f.Unreachable = append(f.Unreachable, p.name)
		}
		if p.differs {
			f.Mismatched = append(f.Mismatched, p.name)
		}
	}
	if l.lease != nil {
		f.Owner, f.OwnerHolds, f.Since, f.Queued = n.cfg.Name, true, n.now.Sub(l.lease.since), true
		f.Label, f.PID = l.lease.info.label, l.lease.info.pid
		return f
	}
	var first Timestamp // of the owner
	for i := range l.req.asks {
		a := &l.req.asks[i]
		if !a.queued {
			continue
		}
		// Members may have granted several nodes: the one that holds has the lock, else the
		// earliest request gets it.
		if !f.Queued || a.holds && !f.OwnerHolds || a.holds == f.OwnerHolds && a.ownerTime < first {
			first = a.ownerTime
			f.Owner, f.OwnerHolds, f.Since = a.owner, a.holds, a.since+n.now.Sub(a.at)
			f.Label, f.PID = a.ownerInfo.label, a.ownerInfo.pid
		}
		f.Queued = true
		f.Ahead = max(f.Ahead, a.ahead)
	}
	return f
}

// tellWaiting tells the callers that asked for it what changed.
func (n *requester) tellWaiting(r *request) {
	watched := slices.ContainsFunc(r.local.queue, func(c *caller) bool { return c.watch })
	if !watched {
		return
	}
	f := n.facts(r.local)
	for _, c := range r.local.queue {
		if c.watch && !c.absent && !sameFacts(c.toldFacts, f) {
			c.toldFacts = f
			n.emit(Event{Type: EventWaiting, Call: c.id, Lock: r.local.name, ID: r.id, Wait: f})
		}
	}
}

func sameFacts(a, b WaitInfo) bool {
	return a.Queued == b.Queued && a.Owner == b.Owner && a.OwnerHolds == b.OwnerHolds && a.Label == b.Label && a.PID == b.PID && a.Ahead == b.Ahead &&
		slices.Equal(a.Unreachable, b.Unreachable) && slices.Equal(a.Starting, b.Starting) && slices.Equal(a.Mismatched, b.Mismatched)
}

// work decides what becomes of a request, and when to look again.
func (n *requester) work(r *request) {
	switch r.state {
	case requestHolding:
		n.workHolding(r)
	case requestKept:
		n.workKept(r)
	case requestWaiting, requestWithdrawn:
		n.workWaiting(r)
	}
}

// workWaiting decides whom to ask, and whether the lock is held or hopeless.
func (n *requester) workWaiting(r *request) {
	up := n.upSet()
	n.updateBelow(r, up)
	n.failCallers(r)
	if len(r.local.queue) == 0 { // nobody wants it any more
		n.endRequest(r)
		return
	}
	n.updateNeed(r, up)
	if r.state == requestWaiting {
		if free := up.Minus(r.dead); !n.suffices(r, free) { // R21
			n.choose(r, free)
		}
		n.askMissing(r)
		if limits := n.deadline(r); limits.until > n.now { // R19, R34
			if limits.tree > n.now {
				n.fired(19)
			} else {
				n.fired(34)
			}
			n.hold(r, limits)
			return
		}
	}
	n.tellWaiting(r)
	n.schedule(r)
}

// updateBelow withdraws a request that sees fewer than a majority up for T/2, so
// that a half-connected node with a low timestamp does not block the others, and
// makes it again when enough are up (R23).
func (n *requester) updateBelow(r *request, up quorum.Set) {
	enough := n.enough(r, up)
	switch {
	case !enough && n.differing():
		n.fail(r.local, func(*caller) FailureReason { return FailMismatch }) // R29
	case enough, n.mutants.Has(mutant.NoWithdrawal):
		r.below = 0
	case r.below == 0:
		r.below = n.now
	case r.state == requestWaiting && n.now >= r.below.Add(n.tm.withdraw):
		n.fired(23)
		n.setState(r, requestWithdrawn)
	}
	if r.state != requestWithdrawn {
		return
	}
	if !r.want.Union(r.asked).Empty() {
		n.releaseAll(r)
		r.want = quorum.Set{}
		if !enough {
			n.observe(Event{Type: EventWithdrawn, Lock: r.local.name, ID: r.id})
		}
	}
	if enough {
		n.askAgain(r)
	}
}

// askAgain makes a withdrawn request anew: its old id is over for ever, its place in the
// order is kept (R23).
func (n *requester) askAgain(r *request) {
	former := r.id
	n.counter++
	n.setState(r, requestWaiting)
	r.id = RequestID{n.inc, n.counter}
	clear(r.asks)
	clear(r.yields)
	r.below, r.want, r.dead, r.passed = 0, quorum.Set{}, quorum.Set{}, 0
	n.observe(Event{Type: EventRequested, Lock: r.local.name, ID: r.id, Previous: former})
}

// treeOf returns the layout of a list for the request's lock.
func (n *frame) treeOf(r *request, l *list) *quorum.Tree {
	if r.tree.Size() != len(l.names) { // nothing else of a list matters
		r.tree = n.tree(l, r.local.name)
	}
	return r.tree
}

// enough reports whether these members suffice for the request's lock.
func (n *frame) enough(r *request, up quorum.Set) bool {
	return n.underSome(up, func(l *list, up quorum.Set) bool { return n.enoughOf(n.treeOf(r, l), up) })
}

// enoughOf reports whether these members of a tree suffice: a majority, or with TreeOnly a quorum.
func (n *frame) enoughOf(tree *quorum.Tree, up quorum.Set) bool {
	if n.cfg.TreeOnly {
		return tree.Contains(up)
	}
	return up.Len() >= quorum.Majority(tree.Size())
}

func (n *frame) differing() bool {
	for i := range n.peers {
		if n.peers[i].differs {
			return true
		}
	}
	return false
}

// suffices reports whether it is enough to ask those that are asked: all up, a quorum,
// and a majority together with those that vote for the tree.
func (n *requester) suffices(r *request, up quorum.Set) bool {
	return !n.changing() && r.want.Minus(up).Empty() && n.treeOf(r, &n.lists[0]).Contains(r.want) && n.votesSuffice(r.want)
}

// votesSuffice reports whether the members of s and those whose vote for the tree counts now are a
// majority, or need not be.
func (n *frame) votesSuffice(s quorum.Set) bool {
	missing := quorum.Majority(len(n.peers)) - s.Len()
	for i := 0; i < len(n.peers) && missing > 0; i++ {
		if !s.Has(i) && n.peers[i].tree.until(anyLists) > n.now {
			missing--
		}
	}
	return n.cfg.TreeOnly || missing <= 0
}

// choose selects whom to ask: a path, and as many others, the nearest first, as votes for the
// tree are missing. Grants in hand are kept.
func (n *requester) choose(r *request, up quorum.Set) {
	r.want = n.path(n.treeOf(r, &n.lists[0]), up, n.values)
	if n.votesSuffice(r.want) {
		return
	}
	for _, i := range n.byCost() {
		if up.Has(i) && n.peers[i].tree.until(anyLists) <= n.now && !n.votesSuffice(r.want) {
			r.want = r.want.With(i)
		}
	}
}

// granted returns until when the grant of member i counts (R17); zero when there
// is none.
func (n *requester) granted(r *request, i int) Instant { return n.grantedUnder(r, i, anyLists) }

// grantedUnder is granted by answers that named no list outside s (R38).
func (n *requester) grantedUnder(r *request, i int, s listSet) Instant {
	a := &r.asks[i]
	if a.number == 0 {
		return 0
	}
	if n.breakCounts(a, &n.peers[i]) {
		return n.peers[i].fresh.until(s)
	}
	until := n.peers[i].countsUntil(a.inc, a.session, s)
	if until <= n.now {
		n.fired(17)
	}
	return until
}

// askMissing repeats the Request to every wanted member whose grant is lacking,
// Queued or not, and at once to one whose session or incarnation changed, or whose quarantine is over (R16).
func (n *requester) askMissing(r *request) {
	try := r.firstTry()
	for i := range r.want.All() {
		p, a := &n.peers[i], &r.asks[i]
		if n.granted(r, i) > n.now || n.mute(p) { // R22: it is asked at once when it is heard again
			continue
		}
		if a.sentInc.IsZero() {
			a.sentInc = p.inc
		}
		if a.sentSession == 0 && a.sentInc == p.inc {
			a.sentSession = p.session
		}
		due := n.now >= n.repeatAt(r, i, try) || a.early && !p.notReady
		if r.asked.Has(i) && a.sentInc == p.inc && a.sentSession == p.session && !due {
			continue
		}
		if r.state == requestHolding && !n.enterWindow(r, p) {
			continue
		}
		if r.asked.Has(i) && (a.sentInc != p.inc || a.sentSession != p.session) {
			n.fired(16)
		}
		n.backOff(a)
		r.asked, r.saidHolding = r.asked.With(i), r.saidHolding || r.state == requestHolding
		a.sent, a.sentInc, a.sentSession, a.said, a.early = n.now, p.inc, p.session, r.callerInfo(), false
		n.breakRepeat(a, mutant.OneRequest)
		n.toMember(p, Message{
			Type: MsgRequest, Lock: r.local.name, ID: r.id, RequestTime: r.time,
			Holding: r.state == requestHolding, Label: a.said.label, PID: a.said.pid, Since: r.heldFor(n.now),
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

// tellHolder tells the members that have granted the lock which caller of this node holds it,
// when that is not the one that they were told: it has passed on here.
func (n *requester) tellHolder(r *request) {
	info := r.callerInfo()
	for i := range r.asks {
		if a := &r.asks[i]; a.number != 0 && a.said != info {
			a.said, r.saidHolding = info, true
			n.toMember(&n.peers[i], Message{
				Type: MsgValidateReply, Lock: r.local.name, ID: r.id, RequestTime: r.time, Number: a.number,
				State: StateHolding, Label: info.label, PID: info.pid, Since: r.heldFor(n.now),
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
func (n *requester) workHolding(r *request) {
	limit := n.held(r)
	until := limit.until
	// With the fault LossForgiven the lease lives on past its deadline, for as long as it was told.
	if until <= n.now && n.mutants.Has(mutant.LossForgiven) && r.promised.Add(n.tm.repeat) > n.now {
		n.timers.set(r, r.promised.Add(n.tm.repeat))
		return
	}
	if until <= n.now { // R20
		n.lose(r)
		return
	}
	n.firstLoss = min(n.firstLoss, until)
	up := n.upSet()
	n.tellHolder(r)
	n.tellAcquired(r, until, up)
	n.tellWaiting(r)
	all := quorum.All(len(n.peers))
	r.byMajority = r.byMajority || limit.tree <= n.now
	n.updateNeed(r, up)
	late := !n.cfg.TreeOnly && limit.votes < n.now.Add(n.tm.margin)
	switch {
	case r.want == all:
	case r.need, r.local.lease.longHold, late, n.changing(), n.bracedAt != 0, n.now >= r.heldSince.Add(n.tm.spread):
		r.want = all // R24
		n.fired(24)
	case !r.want.Minus(up).Empty():
		n.choose(r, up) // R24
		n.fired(24)
	}
	n.askMissing(r)
	n.workCommit(r)
	n.scheduleHolder(r, until, limit.votes)
}

func (n *requester) scheduleHolder(r *request, until, votes Instant) {
	next := n.nextAsk(r, until)
	if r.need {
		next = min(next, n.now.Add(n.tm.holderRepeat))
	}
	if r.local.commit.active {
		next = min(next, n.now.Add(n.tm.holderRepeat))
	}
	if r.want != quorum.All(len(n.peers)) {
		next = min(next, r.heldSince.Add(n.tm.spread))
		if !n.cfg.TreeOnly {
			next = min(next, max(n.now+1, votes.Add(-n.tm.margin)))
		}
	}
	n.timers.set(r, next)
}

// nextAsk returns when the first Request must be repeated, however many answers of
// other members come until then, or next when that is earlier.
func (n *requester) nextAsk(r *request, next Instant) Instant {
	try := r.firstTry()
	for i := range r.want.All() {
		if n.granted(r, i) <= n.now && !n.mute(&n.peers[i]) && !r.asks[i].deferred {
			next = min(next, n.repeatAt(r, i, try))
		}
	}
	return next
}

func (n *requester) schedule(r *request) {
	next := n.nextAsk(r, n.now.Add(n.tm.repeat))
	if r.below != 0 && r.state == requestWaiting {
		next = min(next, r.below.Add(n.tm.withdraw))
	}
	for _, c := range r.local.queue {
		if !c.try {
			continue
		}
		if c.tryUntil == 0 { // R26
			c.tryUntil = n.now.Add(2*n.farthest(r.want) + n.tm.answer)
		}
		next = min(next, c.triesUntil())
	}
	n.timers.set(r, max(next, n.now+1))
}

// handleAnswer handles what a member answers to a request, or asks about it.
func (n *requester) handleAnswer(p *peer, m *Message) {
	n.advanceWindow(p, m)
	switch m.Type {
	case MsgGrant:
		n.handleGrant(p, m)
	case MsgQueued:
		n.handleQueued(p, m)
	case MsgInquire:
		n.handleInquire(p, m)
	case MsgValidate:
		n.handleValidate(p, m)
	case MsgCommitted:
		n.handleCommitted(p, m)
	case MsgNotReady:
		n.handleNotReady(p, m)
	case MsgKeepAliveAck:
		n.handleKeepAliveAck(p, m)
	case MsgRequest, MsgYield, MsgRelease, MsgValidateReply, MsgKeepAlive, MsgCommit, MsgReadHighWater, MsgHighWater, MsgGoodbye,
		MsgInspect, MsgInspection, MsgForce, MsgForced, MsgRelay, MsgRelayed, maxMessageType:
	}
}

// current returns the request that the message is about, if it is still made.
func (n *requester) current(m *Message) *request {
	l := n.locals[m.Lock]
	if l == nil || l.req.state == requestWithdrawn || m.ID != l.req.id {
		return nil
	}
	return l.req
}

// currentOrRelease is current; what a member says of a request that is no longer
// made is answered with its Release, which may have been lost.
func (n *requester) currentOrRelease(p *peer, m *Message) *request {
	r := n.current(m)
	if r == nil {
		n.toMember(p, Message{Type: MsgRelease, Lock: m.Lock, ID: m.ID})
	}
	return r
}

func (n *requester) handleGrant(p *peer, m *Message) {
	r := n.currentOrRelease(p, m)
	if r == nil {
		return
	}
	a := &r.asks[p.id]
	if n.yieldedAgain(p, r, m) || a.inc == m.FromIncarnation && m.Number < a.number {
		return
	}
	if a.queued && r.passed == 0 && r.state == requestWaiting {
		r.passed = n.now
	}
	a.number, a.inc, a.session, a.floor = m.Number, m.FromIncarnation, m.Session, m.HighWater
	a.queued, a.full, a.refused = false, false, 0
	r.dead = r.dead.Without(p.id)
	n.mark(r)
}

// yieldedAgain repeats a Yield when the member names a number that was yielded
// already: the Yield may have been lost, and a grant that was given up must never
// count again (R18). When none comes that counts for T/2, what was yielded was a wrong
// number, and the request is made anew.
func (n *requester) yieldedAgain(p *peer, r *request, m *Message) bool {
	a := &r.asks[p.id]
	if a.yieldedInc != m.FromIncarnation || m.Number > a.yielded {
		return false
	}
	if n.mutants.Has(mutant.YieldNotRepeated) {
		return true
	}
	n.yield(p, m, a.yielded)
	switch {
	case a.refused == 0:
		a.refused = n.now
	case r.state == requestWaiting && n.now >= a.refused.Add(n.tm.lapse):
		n.withdraw(r)
	}
	return true
}

func (n *requester) yield(p *peer, m *Message, number uint64) {
	n.toMember(p, Message{Type: MsgYield, ToIncarnation: m.FromIncarnation, Lock: m.Lock, ID: m.ID, Number: number})
}

// standsBehind notes who is before the request, as Queued or Inquire says.
func (a *ask) standsBehind(owner string, m *Message, now Instant) {
	a.queued, a.full, a.owner, a.ownerTime, a.holds = true, false, owner, m.RequestTime, m.OwnerHolds
	a.ownerInfo, a.since, a.at, a.ahead, a.refused = m.callerInfo(), m.Since, now, max(1, int(m.Ahead)), 0
}

func (n *requester) handleQueued(p *peer, m *Message) {
	r := n.currentOrRelease(p, m)
	if r == nil || !n.contest(r) {
		return
	}
	a := &r.asks[p.id]
	if a.farBack() { // it may not be any more
		n.timers.setEarlier(&n.peerTimer, n.now)
	}
	a.standsBehind(m.Owner, m, n.now)
	r.dead = r.dead.Without(p.id)
	if m.OwnerDisconnected && !n.mutants.Has(mutant.NoDetour) {
		r.dead = r.dead.With(p.id)
	}
	n.breakRepeat(a, mutant.QueuedIsFinal)
	if r.state == requestWaiting {
		n.mark(r)
	}
}

// yieldsTo reports whether the request can yield to that incarnation of the member. It keeps the
// number that it yielded to one. With that of a second one it would forget the first, and a late
// copy of its Grant would count again: the request is made anew instead (R18).
func (a *ask) yieldsTo(inc Incarnation) bool { return a.yieldedInc.IsZero() || a.yieldedInc == inc }

// handleInquire gives a grant back while the lock is not held (R18): the lowest
// timestamp always gets through, so there is neither deadlock nor starvation.
func (n *requester) handleInquire(p *peer, m *Message) {
	r := n.currentOrRelease(p, m)
	switch {
	case r == nil, !n.contest(r):
	case r.state == requestHolding:
		r.othersWait(n.now)
	case !r.asks[p.id].yieldsTo(m.FromIncarnation):
		n.withdraw(r)
	default:
		a := &r.asks[p.id]
		a.yieldedInc = m.FromIncarnation
		if !n.breakYield(a, m) {
			a.yielded = max(a.yielded, m.Number)
			if a.inc == m.FromIncarnation && a.number <= m.Number {
				a.number = 0
			}
		}
		n.fired(18)
		r.passed = 0
		if a.number == 0 {
			a.standsBehind(m.Contender, m, n.now)
		}
		n.yield(p, m, m.Number)
		n.mark(r)
	}
}

func (n *requester) handleValidate(p *peer, m *Message) {
	r := n.current(m)
	reply := Message{Type: MsgValidateReply, Lock: m.Lock, ID: m.ID, Number: m.Number, State: StateEnded}
	if r != nil {
		if !n.contest(r) || n.yieldedAgain(p, r, m) {
			return
		}
		reply.State, reply.RequestTime = StateWaiting, r.time
		if r.state == requestHolding {
			info := r.callerInfo()
			reply.State, reply.Label, reply.PID, reply.Since = StateHolding, info.label, info.pid, r.heldFor(n.now)
			r.othersWait(n.now)
		} else if a := &r.asks[p.id]; a.queued { // R53: it has the grant, so that was lost
			a.backOff = 0
			n.mark(r)
		}
	} else if n.mutants.Has(mutant.RenewAfterUnlock) {
		reply.State = StateHolding
	}
	n.toMember(p, reply)
}

func (n *requester) handleKeepAliveAck(p *peer, m *Message) {
	p.noAnswerAt, p.said, p.saysReplaced = m.UnreachableAt, m.Sent, m.Rival.Compare(n.inc) > 0
	if n.now < m.Echo.Add(n.tm.lapse) { // else it may have been said long ago
		p.wall = int64(m.Wall) - int64(n.now)
		n.agree()
	}
	if p.noFloors && m.HighWaterKnown {
		p.noFloors, n.review = false, true
	}
	if p.saysReplaced {
		n.timers.setEarlier(&n.peerTimer, n.now)
	}
}

// isReplaced reports whether a later process runs under this node's name (R30). The word of
// one member is enough only where there is no other that could say so.
func (n *requester) isReplaced() bool {
	say, could := 0, len(n.peers)
	if n.self >= 0 {
		could--
	}
	for i := range n.peers {
		if n.peers[i].saysReplaced {
			say++
		}
	}
	return say > 0 && say >= min(2, could) && !n.mutants.Has(mutant.NotReplaced)
}

// stopReplaced ends what this node holds, and has it say nothing more.
func (n *requester) stopReplaced() {
	n.fired(30)
	n.stopped = true
	// Its callers have not stopped yet: they have until the deadline.
	n.leaveGrants(func(*caller) bool { return true })
	n.endAll(FailClosed, LossReplaced)
	n.emit(Event{Type: EventReplaced})
}

// handleNotReady notes that a queue is full, or that a Request came too early; answered has noted the rest.
func (n *requester) handleNotReady(p *peer, m *Message) {
	switch r := n.current(m); {
	case r == nil:
	case m.Reason == ReasonQuarantined:
		r.asks[p.id].early = true
	case r.state == requestWaiting && m.Reason == ReasonQueueFull:
		r.asks[p.id].full = true
		n.mark(r)
	}
}

// othersWait starts the bound on local hand-overs (R25).
func (r *request) othersWait(now Instant) {
	if r.others == 0 {
		r.others, r.handed = now, 0
	}
}

// holdLimits are until when a request satisfies the rules of holding if nothing more is
// heard. A time that is not after now means that the rule is not satisfied.
type holdLimits struct {
	tree  Instant // rule T (R19)
	until Instant // the deadline: rule T or rule M (R34), whichever lasts longer; both run from now on
	votes Instant // of rule T, the majority that grants or votes for the tree
}

// held returns the limits of a request that holds its lock. The deadline never moves back (R54).
//
// A late message can make the requester discard the answers from which it computed an earlier
// deadline. That deadline is still safe, because members keep their grants until then even if
// they never hear from this node again.
//
// The deadline of an unclaimed lease does not move forward either, because its caller may be
// dead (R49).
func (n *requester) held(r *request) holdLimits {
	limits := n.deadline(r)
	switch {
	case r.local.lease.unclaimed() && !n.mutants.Has(mutant.UnclaimedRenewed):
		n.fired(49)
	case limits.until >= r.promised, n.mutants.Has(mutant.DeadlineRetracted):
		r.promised = limits.until
	default:
		n.fired(54)
	}
	limits.until = r.promised
	return limits
}

// sessionEnded is called when a member reports that it has ended this node's session. If grants of
// that session still count, a clock has violated the drift bound, for example because this virtual
// machine was paused. Another node may hold those locks already, so their deadlines are recomputed
// (R54).
func (n *requester) sessionEnded(p *peer) {
	if p.fresh.until(anyLists) <= n.now {
		return
	}
	for _, r := range n.requests {
		if c := r.local.lease; c != nil && c.unclaimed() {
			continue // Its caller cannot be notified, so releasing the other grants would only do harm.
		}
		if a := &r.asks[p.id]; a.number != 0 && a.inc == p.inc && a.session == p.session {
			r.promised = 0
			n.mark(r)
		}
	}
}

// deadline returns until when the grants that count suffice under every list of a set, for the set
// that lasts longest (R38).
func (n *requester) deadline(r *request) holdLimits {
	if !n.changing() {
		r.by = n.lists[0].bit
		return n.deadlineUnder(r, &n.lists[0], r.by)
	}
	n.fired(38)
	sets := make([]listSet, 0, MaxLists)
	if by := r.by & n.known(); by != 0 && !n.mutants.Has(mutant.AllListsOnly) { // no member may name just these any more
		sets = append(sets, by)
	}
	var best holdLimits
	for _, s := range n.candidates(sets) {
		least := holdLimits{forever, forever, forever}
		if n.underEach(s, func(l *list) bool {
			limits := n.deadlineUnder(r, l, s)
			least = holdLimits{min(least.tree, limits.tree), min(least.until, limits.until), min(least.votes, limits.votes)}
			return least.until > best.until
		}) {
			best, r.by = least, s
		}
	}
	return best
}

// deadlineUnder returns until when rule T or M is satisfied under one list (R19, R34), by answers that
// named no list outside s.
func (n *requester) deadlineUnder(r *request, l *list, s listSet) holdLimits {
	ofGrants, ofVotes := n.breakLists(s)
	grants, votes, count := n.values[:len(l.peers)], n.votes[:len(l.peers)], 0
	for rank, i := range l.peers {
		if grants[rank] = 0; r.asks[i].number != 0 {
			grants[rank], count = int64(n.grantedUnder(r, i, ofGrants)), count+1
		}
	}
	tree := Instant(n.treeOf(r, l).Bottleneck(grants))
	if n.mutants.Has(mutant.MajorityOfGrants) {
		tree = max(tree, Instant(kthLargest(slices.Clone(grants), l.majority())))
	}
	switch {
	case n.cfg.TreeOnly, tree <= n.now && count < l.majority(): // votes change nothing
		return holdLimits{tree: tree, until: tree, votes: tree}
	case n.mutants.Has(mutant.NoVotes):
		return holdLimits{tree: tree, until: max(tree, Instant(kthLargest(grants, l.majority()))), votes: tree}
	}
	for rank, i := range l.peers {
		p := &n.peers[i]
		votes[rank] = max(grants[rank], int64(p.tree.until(ofVotes)))
		grants[rank] = min(grants[rank], int64(p.majority.until(ofVotes)))
	}
	forTree := Instant(kthLargest(votes, l.majority()))
	tree = min(tree, forTree)
	return holdLimits{tree: tree, until: max(tree, Instant(kthLargest(grants, l.majority()))), votes: forTree}
}

// updateNeed notes whether the request asks for votes for the majority (R33): while
// no quorum of the tree is up; after that, until it holds under T by what members
// that are up still give, or when it does not hold, for 2T.
func (n *requester) updateNeed(r *request, up quorum.Set) {
	switch {
	case n.cfg.TreeOnly:
	case !n.underSome(up, func(l *list, up quorum.Set) bool { return n.treeOf(r, l).Contains(up) }):
		r.lacked, n.lacked = n.now, n.now
		n.need(r)
	case !r.need:
	case r.state == requestHolding:
		if n.holdsByTree(r, up) {
			r.byMajority = false
			n.endNeed(r)
		}
	case n.now >= r.lacked.Add(n.tm.need):
		n.endNeed(r)
	}
}

// holdsByTree reports whether the request holds under T by grants of members that
// are up, and by the votes that they still give; one that has held under M only, by
// grants alone.
func (n *requester) holdsByTree(r *request, up quorum.Set) bool {
	grants := n.counted(r, n.now).Intersect(up)
	all := grants
	for i := range up.All() {
		if p := &n.peers[i]; !r.byMajority && p.vote == VoteTree && p.tree.until(anyLists) > n.now {
			all = all.With(i)
		}
	}
	return n.underSome(all, func(l *list, all quorum.Set) bool {
		return n.treeOf(r, l).Contains(all.Intersect(l.ranks(grants))) && all.Len() >= l.majority()
	})
}

func (n *requester) endNeed(r *request) {
	if r.need {
		r.need = false
		n.needing--
	}
}

// need has members told at once when this node begins to need votes for the majority:
// before a Request, whose answer would bind them to the other vote for longer (R14).
func (n *requester) need(r *request) {
	if r.need {
		return
	}
	r.need = true
	n.needing++
	n.fired(33)
	if !n.saidNeed {
		n.keepAlive()
	}
	n.timers.setEarlier(&n.peerTimer, n.keptAlive.Add(n.keepEvery()))
}

// needsMajority is what KeepAlives say.
func (n *requester) needsMajority() bool {
	return n.needing > 0 || n.holding == 0 && n.lacked != 0 && n.now < n.lacked.Add(n.tm.need)
}

// handOver gives the held lock to the next local caller.
func (n *requester) handOver(l *local) {
	c := l.queue[0]
	l.queue[0] = nil
	l.queue = l.queue[1:]
	l.lease, c.since, c.pending = c, n.now, true
	l.commit = commit{}
	n.mark(l.req)
}

// tellAcquired tells the caller that it has the lock, once the deadline is so far away that
// all members can answer before it: votes that end sooner may be renewed too late. One that
// holds long is told when it is T/2 away, which takes the grants of a majority: with votes
// alone its command would have to be ended whenever a KeepAlive is late. Both wait for T/8 at most.
func (n *requester) tellAcquired(r *request, until Instant, up quorum.Set) {
	c := r.local.lease
	if !c.pending || c.absent {
		return
	}
	least := n.patience(n.farthest(up))
	if c.longHold {
		least = n.tm.settled
	}
	if until < n.now.Add(least) && n.now < c.since.Add(n.tm.tellBy) {
		return
	}
	c.pending = false
	n.stats.Acquired++
	e := Event{Type: EventAcquired, Call: c.id, Lock: r.local.name, ID: r.id, Deadline: until, Grants: n.counted(r, n.now).Len()}
	if r.passed != 0 {
		e.HandedOff, e.HandoffTime = true, n.now.Sub(r.passed)
		r.passed = 0
	}
	n.emit(e)
}

// counted returns the members whose grants count at now; none for a withdrawn request.
func (n *requester) counted(r *request, now Instant) quorum.Set {
	var granting quorum.Set
	for i := range r.asks {
		if r.state != requestWithdrawn && n.granted(r, i) > now {
			granting = granting.With(i)
		}
	}
	return granting
}

// lose ends a lease whose deadline has passed. The lock is lost for good: no later answer
// brings it back (R20). The caller gets EventLost, members a Release; one that misses it frees
// the lock when the session ends. For others who wait here the lock is asked for anew.
func (n *requester) lose(r *request) {
	n.fired(20)
	l, loss := r.local, LossExpired
	if !n.stood && !n.enough(r, n.upSet()) { // of one that stood still, nobody has been asked
		loss = LossPartitioned
	}
	n.endLease(l, loss, "")
	n.endRequest(r)
}

// endLease ends the lease. A caller that has not been told of it goes back to the head of the
// queue. Who forced the loss is named by who, which is otherwise empty.
func (n *requester) endLease(l *local, loss LossReason, who string) {
	c := l.lease
	l.lease = nil
	if c.pending {
		l.queue = slices.Insert(l.queue, 0, c)
		return
	}
	n.stats.Lost++
	n.emit(Event{Type: EventLost, Call: c.id, Lock: l.name, ID: l.req.id, Loss: loss, ForcedBy: who})
	delete(n.calls, c.id)
}

// MaxToken is the highest fencing token; a message with a higher one is invalid.
const MaxToken uint64 = 1 << 62

// commit is the fencing token of one lease (R27).
type commit struct {
	active bool // asked for, not yet fixed
	done   bool
	token  uint64
}

// memberCommit is what one member said of the token that is being fixed.
type memberCommit struct {
	sent      Instant
	sentToken uint64
	took      uint64 // the token that it took
	inc       Incarnation
	session   uint64
	unable    Instant // when it said that it cannot take any token now
}

func (n *requester) wantToken(call CallID) {
	c := n.lease(call)
	if c == nil {
		return
	}
	l := c.local
	switch {
	case l.commit.done:
		n.emit(Event{Type: EventToken, Call: call, Lock: l.name, Token: l.commit.token})
	case !l.commit.active:
		floor := l.req.proposed
		for i := range l.req.asks {
			if a := &l.req.asks[i]; a.number != 0 {
				floor = max(floor, a.floor)
			}
		}
		n.propose(l.req, floor)
		n.mark(l.req)
	}
}

// propose proposes a token above floor. A token belongs to one lease: the next
// lease under the same request proposes a higher one, and answers for an older
// token do not count. Above MaxToken, where only a liar gets, there is none: members
// would drop it, and a token must never start anew from the bottom. The lock goes on.
func (n *requester) propose(r *request, floor uint64) {
	floor = max(r.proposed, floor)
	if floor >= MaxToken {
		r.local.commit = commit{}
		n.emit(Event{Type: EventDropped, Peer: n.cfg.Name, Text: "Commit for lock \"" + r.local.name +
			"\": a member has taken the highest token there is"})
		return
	}
	r.proposed = floor + 1
	r.local.commit = commit{active: true, token: r.proposed}
}

// workCommit sends the Commit to a majority of members, granting or not, and
// ends when a majority took the token and all these answers are still fresh.
func (n *requester) workCommit(r *request) {
	c := &r.local.commit
	if !c.active {
		return
	}
	if n.isFixed(r) {
		c.active, c.done = false, true
		n.fired(27)
		n.emit(Event{Type: EventToken, Call: r.local.lease.id, Lock: r.local.name, Token: c.token})
		return
	}
	chosen := 0
	for _, granting := range [2]bool{true, false} {
		for _, i := range n.byCost() {
			if (n.changing() || chosen < n.lists[0].majority()) && (n.granted(r, i) > n.now) == granting && n.canCommit(r, i) {
				chosen++
				n.sendCommit(r, i)
			}
		}
	}
}

func (n *requester) canCommit(r *request, i int) bool {
	p, c := &n.peers[i], &r.asks[i].commit
	return n.isUp(p) && !p.inc.IsZero() && (c.unable == 0 || !p.noFloors || n.now >= c.unable.Add(n.tm.repeat))
}

// sendCommit sends the Commit unless the member took it, or was sent it recently.
func (n *requester) sendCommit(r *request, i int) {
	p, c, token := &n.peers[i], &r.asks[i].commit, r.local.commit.token
	if n.tookToken(r, i, anyLists) || c.sentToken == token && n.now < c.sent.Add(n.tm.holderRepeat) {
		return
	}
	c.sent, c.sentToken, c.unable = n.now, token, 0
	n.toMember(p, Message{Type: MsgCommit, Lock: r.local.name, ID: r.id, Token: token})
}

func (n *requester) tookToken(r *request, i int, s listSet) bool {
	c := &r.asks[i].commit
	return c.took == r.local.commit.token && n.peers[i].countsUntil(c.inc, c.session, s) > n.now
}

// isFixed reports whether a majority of each list of some set took the token, by answers that are
// fresh and named no other list (R27, R38).
func (n *requester) isFixed(r *request) bool {
	return slices.ContainsFunc(n.candidates(make([]listSet, 0, MaxLists)), func(s listSet) bool {
		var took quorum.Set
		for i := range r.asks {
			if n.tookToken(r, i, s) {
				took = took.With(i)
			}
		}
		return n.breakCommit(r, took) || n.underEach(s, func(l *list) bool { return took.Intersect(l.members).Len() >= l.majority() })
	})
}

func (n *requester) handleCommitted(p *peer, m *Message) {
	r := n.current(m)
	if r == nil || r.state != requestHolding || !r.local.commit.active || m.Token != r.local.commit.token {
		return
	}
	c := &r.asks[p.id].commit
	switch {
	case m.Accepted:
		c.took, c.inc, c.session = m.Token, m.FromIncarnation, m.Session
	case m.HighWater >= m.Token:
		n.propose(r, m.HighWater)
	default:
		c.unable, c.sentToken, p.noFloors = n.now, 0, true // it does not know its floors yet
	}
	n.mark(r)
}
