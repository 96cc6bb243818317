package node

import "github.com/treequorum/dmutex/node/internal/mutant"

// Node is the protocol of one node: a requester, and a member unless its name is
// not among the members. It does no I/O, reads no clock and starts nothing: its
// driver calls it with the time, sends what Take returns, and calls Tick when
// Wake says so. A Node is not safe for concurrent use.
//
// Whatever happens is one step, and each step goes the same way:
//
//	settle   takes the time and does what is due by then: first of all it ends what is lost (R20)
//	receive  passes a message on: to the member what asks for something, to the requester what
//	         answers; both note what it says and mark the requests that it concerns
//	settle   looks at each marked request once, and goes on until no message to itself is left
//
// The member grants and cannot see what this node wants; the requester wants and cannot
// see what this node has granted. They talk by messages, like any two nodes. What both
// need stands in the frame. In all three, n is the node.
type Node struct {
	shared
	member
	requester
	admin admin
}

// New returns a node that starts at now; wall is the wall clock in nanoseconds.
// The Config is copied.
func New(cfg Config, now Instant, wall int64) (*Node, error) {
	n, err := newNode(&cfg, now, wall)
	if err != nil {
		return nil, err
	}
	if err := n.startLists(); err != nil {
		return nil, err
	}
	n.startRequester()
	n.startMember()
	n.settle(now)
	return n, nil
}

// newNode returns a node that knows nothing yet, not even a list.
func newNode(cfg *Config, now Instant, wall int64) (*Node, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	n := new(Node)
	n.init(cfg, now, wall)
	n.locals = make(map[string]*localLock)
	n.callers.byID = make(map[CallID]*caller)
	n.cache.streaks = make(map[string]uint8)
	n.sessions = make(map[sessionKey]*session)
	n.byName = make(map[string][]*session)
	n.locks = make(map[string]*lockState)
	n.highWater.byLock = make(map[string]acceptedToken)
	n.link()
	return n, nil
}

// Step handles a message that arrived.
func (n *Node) Step(now Instant, m Message) {
	if n.mutants.Has(mutant.InputBeforeTime) {
		n.now = max(n.now, now)
	} else {
		n.settle(now)
	}
	n.receive(&m)
	n.settle(now)
}

// Tick does what is due.
func (n *Node) Tick(now Instant) { n.settle(now) }

// TakeOutput returns what the calls since the last Take left to send and to tell.
func (n *Node) TakeOutput() Output {
	out := n.out
	// The arrays are used again by the next call, which is why the result is
	// valid only until then.
	n.out = Output{Messages: n.out.Messages[:0], Events: n.out.Events[:0]}
	return out
}

// NextTick returns when Tick must be called next, if nothing else happens.
func (n *Node) NextTick() Instant {
	if at, ok := n.timers.next(); ok {
		return at
	}
	return n.now.Add(n.timing.keepAliveIdle)
}

// SetWallClock tells the wall clock, which places timestamps and the first floor and
// nothing else. Call it now and then.
func (n *Node) SetWallClock(now Instant, wall int64) {
	n.settle(now)
	n.wallOffset = wall - int64(n.now)
}

// Lock asks for a lock under a new call id. It ends with EventAcquired or
// EventFailed.
func (n *Node) Lock(now Instant, call CallID, lock string, opt CallOptions) {
	n.settle(now)
	n.startCall(call, lock, opt)
	n.settle(now)
}

// Cancel ends a call that waits, with EventFailed; another caller of this node
// that waits for the same lock takes its place. It reports false when the call
// does not wait: it holds the lock already, or is over.
func (n *Node) Cancel(now Instant, call CallID) bool {
	n.settle(now)
	defer n.settle(now)
	return n.cancel(call)
}

// Unlock ends the lease of a call. It reports whether the lock was held until now.
func (n *Node) Unlock(now Instant, call CallID) bool {
	n.settle(now)
	defer n.settle(now)
	return n.unlock(call)
}

// RequestToken asks for the fencing token of the call's lease. It ends with
// EventToken, or with the loss of the lease.
func (n *Node) RequestToken(now Instant, call CallID) {
	n.settle(now)
	if c := n.callers.lease(call); c != nil {
		n.tokens.requestToken(c)
	}
	n.settle(now)
}

// Deadline returns until when the call's lease is held if nothing more is heard;
// false when it holds nothing.
func (n *Node) Deadline(now Instant, call CallID) (Instant, bool) {
	n.settle(now)
	c := n.callers.lease(call)
	if c == nil {
		return 0, false
	}
	until := n.validity.leaseDeadlines(c.local.req).until
	return until, until > n.now
}

// Detach notes that the driver will hold a call's lease until then, whatever becomes of its
// caller, and since when it is held, as told to others. The lock outlives Shutdown and Suspend.
func (n *Node) Detach(now Instant, call CallID, since, until Instant) {
	n.settle(now)
	if c := n.callers.lease(call); c != nil {
		c.since, c.detachedUntil, c.resumable = since, until, true
	}
}

// Shutdown releases everything but leases that are held by Keep or unclaimed, says goodbye to all members and
// refuses all that comes later.
func (n *Node) Shutdown(now Instant) {
	n.settle(now)
	if !n.closed && !n.stopped {
		n.shutdown()
	}
	n.closed = true
	n.settle(now)
}

// Observe has the node also tell what becomes of requests, at itself and as member, and
// when its quarantine is over. It changes nothing else; off is the default.
func (n *Node) Observe(on bool) { n.observing = on }

// settle takes the time, then handles the node's messages to itself, does what is due and works
// the requests that are marked. Each may lead to the others.
func (n *Node) settle(now Instant) {
	if now > n.now {
		n.advance(now)
	}
	for {
		for i := 0; i < len(n.inbox); i++ {
			m := n.inbox[i]
			n.receive(&m)
		}
		clear(n.inbox)
		n.inbox = n.inbox[:0]
		if n.reexamine {
			n.reexamine = false
			for _, r := range n.requests {
				n.markPaced(r)
			}
		}
		if t := n.timers.pop(n.now); t != nil {
			t.owner.due(n)
		} else if r := n.nextMarked(); r != nil {
			n.work(r)
		} else {
			return
		}
	}
}

// advance takes the time, and ends what is lost by then before any input is looked at: an
// answer that comes after the deadline does not bring a lock back (R20).
func (n *Node) advance(now Instant) {
	due, ok := n.timers.next()
	n.late = ok && now > due.Add(n.timing.stallGrace/4)
	n.stalled = now > n.now.Add(n.timing.keepAliveWaiting)
	n.now = now
	if n.holding > 0 && n.now >= n.earliestDeadline {
		n.expire()
	}
}

// What is due is done by the role that has set the timer.
func (t *peerTimer) due(n *Node) { n.forgetLists(); n.checkPeers() }

func (t *quarantineTimer) due(n *Node) { n.endQuarantine() }

func (hw *highWater) due(n *Node) { n.highWater.queryMembers() }

func (s *session) due(n *Node) { n.checkSession(s) }

func (l *lockState) due(n *Node) { n.pollOwner(l) }

func (r *request) due(n *Node) { n.markPaced(r) }

func (p *pacer) due(n *Node) { n.markNextBatch() }

// receive checks what all messages have in common and passes them on.
func (n *Node) receive(m *Message) {
	if n.stopped || m.To != n.cfg.Name || m.FromIncarnation.IsZero() {
		return
	}
	if text := rangeError(m); text != "" {
		n.emit(Event{Type: EventDropped, Peer: m.From, Text: text})
		return
	}
	if m.Lists != nil { // also of a node that is refused: somebody may hold by its list
		n.takeUp(m)
	}
	p := n.peer(m.From)
	if m.Fingerprint != n.fingerprint {
		n.observeQuarantine(m.Quarantine)
		n.handleMismatch(p, m)
		return
	}
	if m.From == n.cfg.Name && m.FromIncarnation != n.inc {
		return // another process under this name: members see it, too (R30)
	}
	seen := max(m.Timestamp, m.RequestTime)
	ahead := seen > n.clock
	n.mutants.Override(mutant.OwnTimeOnly, &ahead, false)
	if ahead { // R31
		n.clock = seen
		n.countRule(31)
	}
	if p != nil {
		n.setMismatch(p, false)
		n.observeIncarnation(p, m.FromIncarnation)
	}
	switch {
	case m.Type.isAdmin(): // R36
		n.admin.handle(m)
	case m.Type.FromMember():
		n.dispatchReply(p, m)
	default:
		n.serve(m)
		if m.Type == MsgKeepAlive && p != nil {
			n.handleResumedMember(p, m)
		}
	}
}

// rangeError says what is wrong with the numbers of a message that others must be able to
// go beyond: a timestamp (R31), a token (R27); or with its T or its lists.
func rangeError(m *Message) string {
	switch {
	case m.Timestamp < 0 || m.Timestamp > MaxTimestamp || m.RequestTime < 0 || m.RequestTime > MaxTimestamp:
		return "timestamp out of range"
	case m.Token > MaxToken || m.HighWater > MaxToken:
		return "token out of range"
	case m.Quarantine > maxQuarantine:
		return "lease TTL out of range"
	case m.Lists != nil && !m.Lists.valid():
		return "invalid list of members"
	}
	return ""
}

// dispatchReply passes on what a member answers: of the floors to the member that reads them, all
// else to the requester.
func (n *Node) dispatchReply(p *peer, m *Message) {
	if p == nil {
		return
	}
	toCurrent, fromCurrent := m.ToIncarnation == n.inc, m.FromIncarnation == p.inc
	n.mutants.Override(mutant.StaleIncarnation, &toCurrent, true)
	n.mutants.Override(mutant.StaleIncarnation, &fromCurrent, true)
	if !toCurrent { // R11
		return
	}
	if !fromCurrent { // R11
		n.countRule(11)
		return
	}
	if m.Reason == ReasonFingerprint { // with the same settings: a version that refuses other lists, and does not spell its own
		n.cannotName()
	}
	if !n.namesAgain(p, m) {
		if !n.hearLists(p, m) {
			m.Echo = 0 // R38: it renews nothing
		}
		p = n.peer(m.From)
	}
	if p != nil && m.Session > p.session {
		n.sessionEnded(p)
	}
	if p == nil || !n.acceptReply(p, m) {
		return
	}
	if n.names != n.own {
		n.hearSettled(p, m)
		n.dropLists()
	}
	switch {
	case m.Type == MsgHighWater && m.Echo == 0: // what it names matters (R41); it is asked again
	case m.Type == MsgHighWater:
		n.highWater.handleHighWater(p, m)
	case m.fromClient():
		n.highWater.noteReply(p, false) // R41
	default:
		n.handleReply(p, m)
	}
}

// link
func (n *Node) link() {
	sh, table, validity := &n.shared, &n.requestTable, &n.validity
	n.member.shared, n.sessionTable.shared, n.highWater.shared = sh, sh, sh
	n.requester.shared, table.shared, validity.shared = sh, sh, sh
	n.heartbeat.shared, n.heartbeat.table, n.heartbeat.validity = sh, table, validity
	n.callers.shared, n.callers.table, n.callers.validity = sh, table, validity
	n.tokens.shared, n.tokens.table, n.tokens.validity = sh, table, validity
	n.cache.shared, n.cache.table = sh, table
	n.admin.shared, n.admin.node = sh, n
}
