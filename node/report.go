package node

import (
	"cmp"
	"slices"
	"strings"

	"github.com/treequorum/dmutex/quorum"
)

// Stats counts what a node did since its start.
type Stats struct {
	Sent     [maxMessageType]uint64 // by MessageType; messages to itself are not counted
	Acquired uint64                 // leases, local hand-overs among them
	Lost     uint64
	Rules    [LastRule + 1]uint64 // how often each rule of doc.go decided something, by its number
}

// LastRule is the number of the last rule of doc.go.
const LastRule = 56

// countRule counts that a rule decided something: a simulator shows with it what its
// runs have covered.
func (sh *shared) countRule(rule uint8) { sh.stats.Rules[rule]++ }

// Stats returns the counters.
func (n *Node) Stats() Stats { return n.stats }

// PeerStatus is a member as this node sees it.
type PeerStatus struct {
	Name          string
	Self          bool
	Up            bool
	Starting      bool   // it answers, but is quarantined
	Mismatch      bool   // runs with other settings
	Client        bool   // it says that it is no longer a member
	UnreachableAt string // it answers, but gets no answer from this node at this address
	Incarnation   Incarnation
	Session       uint64
	RoundTrip     Duration // zero: not measured yet
	Vote          Vote     // latest
}

// ListStatus is a list of members as this node sees it. Members that do not answer are left out.
type ListStatus struct {
	Members []string // sorted; not to be written
	Own     bool     // that of this node's configuration
	Old     bool     // it was in force when this member got its own one
	NamedBy []string // members whose answers count only for a requester that satisfies it (R38)
	OwnOf   []string // those of them whose own list it is
}

// Status is what a node knows of itself and its peers.
type Status struct {
	Incarnation Incarnation
	Quarantined bool
	// QuarantineLeft is how much of the quarantine is still to come.
	QuarantineLeft  Duration
	HighWaterKnown  bool
	HighWaterDue    Duration // after the quarantine: within so long the answers to its first ReadFloors may still come
	Stopped         bool
	Majority        int          // of its own list
	Lists           []ListStatus // all that it knows
	Refusing        bool         // it hears of a list that it cannot name (R39)
	HasQuorum       bool         // the members that are up suffice for locks
	AwaitingContact []string     // just after a clean restart: members that it needs, and is not in touch with yet
	Peers           []PeerStatus // the members of all lists, by name
	Locks           int          // with state at this member
	Sessions        int          // at this member
	Requests        int          // of this node
	Queued          int          // requests that wait at this member for its grant
}

// Status returns a copy of what the node knows now.
func (n *Node) Status(now Instant) Status {
	n.settle(now)
	s := Status{
		Incarnation: n.inc, Quarantined: n.quarantined, HighWaterKnown: n.highWater.known, Stopped: n.stopped,
		Majority: n.mainList().majority(), Refusing: n.isMember() && n.now < n.refusesUntil,
		Locks: len(n.locks), Sessions: len(n.sessions), Requests: len(n.requests),
	}
	if s.Quarantined {
		s.QuarantineLeft = n.quarantine.at.Sub(n.now)
	}
	if n.isMember() && !s.Quarantined && !s.HighWaterKnown {
		s.HighWaterDue = max(0, n.quarantine.at.Add(n.timing.holderRetry).Sub(n.now))
	}
	s.Queued = n.queued
	s.HasQuorum, s.AwaitingContact = n.hasQuorumForAll(n.upSet()), n.awaitingContact()
	for i := range n.lists {
		s.Lists = append(s.Lists, n.listStatus(&n.lists[i]))
	}
	for i := range n.peers {
		p := &n.peers[i]
		status := PeerStatus{
			Name: p.name, Self: i == n.self, Up: n.isUp(p), Starting: p.starting,
			Mismatch: p.mismatch, Client: p.client && !n.suspected(p),
			Incarnation: p.inc, Session: p.session, Vote: p.vote,
		}
		if !n.suspected(p) {
			status.UnreachableAt = p.unreachableAt
		}
		if p.measured {
			status.RoundTrip = p.roundTrip
		}
		s.Peers = append(s.Peers, status)
	}
	return s
}

// hasQuorumForAll reports whether these members suffice for every lock.
func (sh *shared) hasQuorumForAll(up quorum.Set) bool {
	return sh.underSome(up, func(l *list, up quorum.Set) bool {
		return !sh.cfg.anyTree(l, func(tree *quorum.Tree) bool { return !sh.cfg.isQuorum(tree, up) })
	})
}

func (sh *shared) listStatus(l *list) ListStatus {
	s := ListStatus{Members: l.names, Own: slices.Equal(l.names, sh.cfg.Members), Old: l.old}
	for i := range sh.peers {
		if p := &sh.peers[i]; p.names.has(l) && !sh.suspected(p) {
			s.NamedBy = append(s.NamedBy, p.name)
			if p.own.has(l) {
				s.OwnOf = append(s.OwnOf, p.name)
			}
		}
	}
	return s
}

// mainList returns the list that people are shown: the own one, or for a client that has forgotten
// it the one that it learned last.
func (sh *shared) mainList() *list {
	return cmp.Or(sh.find(sh.cfg.Members), &sh.lists[len(sh.lists)-1])
}

// UnreachableFrom returns which members get no answer from this one, which has theirs, and where they
// ask; none unless they are two at least, and more than half of those that answer: what
// one member cannot reach may be that member's own trouble.
func (n *Node) UnreachableFrom(now Instant) (by []string, at string) {
	n.settle(now)
	var answering int
	var addrs []string
	for i := range n.peers {
		p := &n.peers[i]
		if i == n.self || n.suspected(p) {
			continue
		}
		answering++
		if p.unreachableAt != "" {
			by, addrs = append(by, p.name), append(addrs, p.unreachableAt)
		}
	}
	if len(by) < 2 || 2*len(by) <= answering {
		return nil, ""
	}
	slices.Sort(addrs)
	return by, strings.Join(slices.Compact(addrs), ", ")
}

// Tree returns the layout of a lock and the members' names by number.
func (n *Node) Tree(lock string) (*quorum.Tree, []string) {
	l := n.mainList()
	return n.cfg.tree(l, lock), l.names
}

// Limits of a Report, so that it fits one frame whatever the texts in it are.
const (
	MaxReportLocks   = 256 // locks in one Report; Inspect goes on after the last of them
	MaxReportQueue   = 16  // waiting requests that are listed of one lock
	MaxReportCallers = 8   // callers of one node that are listed of one lock
	maxReportBytes   = 48 << 10
)

// Report is what one node says of itself and of locks, as a member that grants and as a
// requester. It is never written once it was sent, so it may be shared. Times are ages
// and spans on the clock of the node that says them.
type Report struct {
	Node        string
	Incarnation Incarnation
	Version     string // of its program
	StartMode   string // how its process started
	Member      bool   // false for a client, which has no part in what others hold
	Changing    bool   // it knows several lists, so that only it can read Granting

	Quarantined    bool
	QuarantineLeft Duration
	HighWaterKnown bool
	Vote           Vote // latest given
	Sessions       uint32
	Locks          uint32 // with state at this member
	Requests       uint32 // of this node, that wait or hold

	List []LockReport // by name, at most MaxReportLocks
	More bool         // there are others after the last one
}

// LockReport is what one node says of one lock.
type LockReport struct {
	Name string

	// As member.
	Granted            WaitReport // has this member's consent; no Node: nobody has
	GrantedHolds       bool       // Validate, or its own Request, said that it holds
	HighWater          uint64     // highest token taken; zero: none was listed by itself
	HighWaterFromGrant bool       // it was taken from the granted request
	Queue              []WaitReport
	Queued             uint32 // how many wait, those that are not listed counted

	// As requester.
	State       RequestState // zero: this node makes no request
	ID          RequestID
	Lease       CallID // that holds; zero: none
	Rule        Vote   // by which it holds
	Remaining   Duration
	Detached    Duration  // for so long the node itself will hold it; zero: as long as its caller wants
	Token       uint64    // zero: none is fixed
	Granting    [2]uint64 // members whose grants count: bit i%64 of word i/64 is the i-th by name
	Callers     []CallerReport
	CallerCount uint32 // how many wait or hold at this node, those that are not listed counted
}

// WaitReport is a request at a member.
type WaitReport struct {
	Node  string
	ID    RequestID
	Label string
	PID   int
	Time  Timestamp // its place in the order
	Since Duration  // for how long it has been granted, or queued
}

// CallerReport is a caller in the process of the node that reports.
type CallerReport struct {
	Label string
	PID   int
	Since Duration // for how long it has held, or waited
}

// Report returns what this node says of one lock, or with no name of all locks after
// another one, by name, as many as fit.
func (n *Node) Report(now Instant, lock, after string) *Report {
	n.settle(now)
	return n.report(lock, after)
}

func (n *Node) report(lock, after string) *Report {
	r := &Report{
		Node: n.cfg.Name, Incarnation: n.inc, Version: n.cfg.Version, Member: n.isMember(), Changing: n.changing(), Quarantined: n.quarantined,
		HighWaterKnown: n.highWater.known, Vote: n.voted, Sessions: uint32(len(n.sessions)), Locks: uint32(len(n.locks)),
		Requests: uint32(len(n.requests)), StartMode: n.cfg.StartMode,
	}
	if n.quarantined {
		r.Vote = VoteNone
		r.QuarantineLeft = n.quarantine.at.Sub(n.now)
	}
	names := []string{lock}
	if lock == "" {
		names = firstKeys(n.locks, after, MaxReportLocks+1)
		names = append(names, firstKeys(n.locals, after, MaxReportLocks+1)...)
		slices.Sort(names)
		names = slices.Compact(names)
	}
	size := 0
	for _, name := range names {
		l, used := n.lockReport(name)
		size += used
		if len(r.List) == MaxReportLocks || len(r.List) > 0 && size > maxReportBytes {
			r.More = true
			break
		}
		if l.Granted.Node != "" || l.Queued > 0 || l.State != 0 {
			r.List = append(r.List, l)
		}
	}
	return r
}

// The most that values take on the wire, apart from the bytes of their texts.
const (
	lockBytes = 210
	waitBytes = 73
)

// lockReport says what is known of one lock, and how many bytes that takes at most.
func (n *Node) lockReport(name string) (LockReport, int) {
	r := LockReport{Name: name}
	size := lockBytes + len(name)
	if l := n.locks[name]; l != nil {
		if l.grant != nil {
			r.Granted, r.GrantedHolds = n.waitReport(l.grant, l.since), l.holds
		}
		size += len(r.Granted.Node) + len(r.Granted.Label)
		for _, q := range l.queue[:min(len(l.queue), MaxReportQueue)] {
			r.Queue = append(r.Queue, n.waitReport(q, q.queuedAt))
			size += waitBytes + len(q.session.key.name) + len(q.info.label)
		}
		r.Queued = uint32(len(l.queue))
		if f, ok := n.highWater.byLock[name]; ok {
			r.HighWater, r.HighWaterFromGrant = f.token, l.grant != nil && f.id == l.grant.requestID()
		}
	}
	if l := n.locals[name]; l != nil && l.req.state != requestCached { // to people a kept lock is free
		n.reportLocal(&r, l)
		for _, c := range r.Callers {
			size += waitBytes + len(c.Label)
		}
	}
	return r, size
}

func (mb *member) waitReport(q *queuedRequest, since Instant) WaitReport {
	return WaitReport{
		Node: q.session.key.name, ID: q.requestID(), Label: q.info.label, PID: q.info.pid, Time: q.time, Since: mb.now.Sub(since),
	}
}

// reportLocal says what this node's own callers do with a lock.
func (rq *requester) reportLocal(r *LockReport, l *localLock) {
	r.State, r.ID, r.CallerCount = StateWaiting, l.req.id, uint32(len(l.queue))
	for i := range rq.validity.validGrants(l.req, rq.now).All() {
		r.Granting[i/64] |= 1 << uint(i%64)
	}
	if c := l.lease; c != nil {
		d := rq.validity.leaseDeadlines(l.req)
		r.State, r.Lease, r.Rule = StateHolding, c.id, VoteTree
		if d.tree <= rq.now {
			r.Rule = VoteMajority
		}
		r.Remaining = max(0, d.until.Sub(rq.now))
		r.Detached = max(0, c.detachedUntil.Sub(rq.now))
		if l.commit.done {
			r.Token = l.commit.token
		}
		r.CallerCount++
		r.Callers = append(r.Callers, CallerReport{Label: c.info.label, PID: c.info.pid, Since: rq.now.Sub(c.since)})
	}
	for _, c := range l.queue[:min(len(l.queue), MaxReportCallers-len(r.Callers))] {
		r.Callers = append(r.Callers, CallerReport{Label: c.info.label, PID: c.info.pid, Since: rq.now.Sub(c.calledAt)})
	}
}

// Availability is what a set of members would do for a lock.
type Availability struct {
	Quorum    []string // whom this node would ask: a quorum of those that are there, or all members
	Available bool     // those that are there suffice
	Needed    []string // if not: one smallest set of others that would make them suffice
}

// Availability says what becomes of a lock when just these members answer.
func (n *Node) Availability(lock string, reachable []string) Availability {
	up := n.numbersOf(reachable)
	suffice := func(up quorum.Set) bool {
		return n.underSome(up, func(l *list, up quorum.Set) bool { return n.cfg.isQuorum(n.cfg.tree(l, lock), up) })
	}
	tree := n.cfg.tree(n.mainList(), lock)
	o := Availability{Quorum: n.namesOf(n.selectQuorum(tree, up, n.values)), Available: suffice(up)}
	switch {
	case o.Available:
	case n.cfg.TreeOnly && !n.changing():
		o.Needed = n.namesOf(tree.Missing(up))
	default:
		more := quorum.All(len(n.peers)).Minus(up)
		for i := range slices.Backward(n.peers) {
			if suffice(up.Union(more.Without(i))) {
				more = more.Without(i)
			}
		}
		o.Needed = n.namesOf(more)
	}
	return o
}

func (pt *peerTable) numbersOf(names []string) quorum.Set {
	var s quorum.Set
	for _, name := range names {
		if p := pt.peer(name); p != nil {
			s = s.With(p.id)
		}
	}
	return s
}

func (pt *peerTable) namesOf(s quorum.Set) []string {
	var names []string
	for i := range s.All() {
		names = append(names, pt.peers[i].name)
	}
	return names
}

// Inspect, Force and what they bring stand outside the protocol: they read, or end a hold
// at its holder, and nothing about safety depends on them. They open and renew no session,
// count as no sign of life (R36). An Inspect of no round is a probe: it may be sent to members that
// must hear of no session, and only the answer to it is a sign of life (R22).

// isAdmin reports whether messages of this type stand aside.
func (t MessageType) isAdmin() bool { return t >= MsgInspect && t < maxMessageType }

// What may be asked of a member: so much a second, and a second's worth at once (R36).
const (
	inspectsPerSecond = 32   // inspections by one node
	forcesPerSecond   = 16   // by one node: its repeats of a few at once
	totalRateFactor   = 8    // so many times as much of all nodes together
	locksPerInspect   = 4096 // a page of a list looks at all locks: it counts once more for each so many
	adminBurst        = Second
	maxForced         = 8 // holds that were ended recently, and are known when they are named again
)

// adminLimits is a limit on asks: when what was asked for so far has been worked off. A Force has
// its own: lists of many locks, or a page that asks for them each second, must not keep an
// operator from ending a hold.
type adminLimits struct{ inspect, force bucket }

// bucket is when what it was paid for has been worked off. It is a struct so that explore
// sees an Instant in it, which it compares with now.
type bucket struct{ emptyAt Instant }

func (b *bucket) full(now Instant) bool { return b.emptyAt > now.Add(adminBurst) }

func (b *bucket) add(now Instant, cost Duration) { b.emptyAt = max(b.emptyAt, now).Add(cost) }

// Inspect asks a member what it knows of one lock, or with no name of all locks after
// another one. The answer is EventInspection with that round; for a named lock that a
// client has, the client's own follows. Any of them may get lost.
func (n *Node) Inspect(now Instant, member string, round uint64, lock, after string) {
	n.settle(now)
	defer n.settle(now)
	if p := n.peer(member); p != nil && !n.stopped {
		n.send(&Message{Type: MsgInspect, To: member, ToIncarnation: p.inc, Round: round, Lock: lock, After: after})
	}
}

// Force asks that the hold of that node by that request ends, and when lease is not zero only
// if it is still this one. Its node answers also for a hold that is over. The answer is
// EventForced with that round. It may get lost; asking again does no harm.
func (n *Node) Force(now Instant, round uint64, lock, holder string, id RequestID, lease CallID, forcedBy string) {
	n.settle(now)
	defer n.settle(now)
	if n.admin.defersForce(lock, id) {
		return
	}
	if id.Incarnation == n.inc {
		ended := n.admin.endForced(lock, id, lease, forcedBy)
		n.emit(Event{Type: EventForced, Peer: n.cfg.Name, Lock: lock, Round: round, Ended: ended})
		return
	}
	if n.stopped {
		return
	}
	for i := range n.peers {
		n.send(&Message{
			Type: MsgForce, To: n.peers[i].name, ToIncarnation: n.peers[i].inc, Round: round,
			Lock: lock, Holder: holder, ID: id, Lease: lease, ForcedBy: forcedBy,
		})
	}
}

// Replaced reports whether a later process of the named node is known than that one, so
// that nobody is left who could end its holds.
func (n *Node) Replaced(name string, inc Incarnation) bool {
	if p := n.peer(name); p != nil && p.inc.Compare(inc) > 0 {
		return true
	}
	return name == n.cfg.Name && n.inc.Compare(inc) > 0 ||
		slices.ContainsFunc(n.byName[name], func(s *session) bool { return s.key.inc.Compare(inc) > 0 })
}

// handle handles a message that stands aside (R36): what is asked of this node as a
// member, and what members answer or pass on.
func (ad *admin) handle(m *Message) {
	if force := m.Type == MsgForce || m.Type == MsgRelay && m.Force; !ad.accepts(m) || force && ad.defersForce(m.Lock, m.ID) {
		return
	}
	switch m.Type {
	case MsgInspect:
		if m.Round == 0 { // a probe (R22)
			ad.send(&Message{Type: MsgInspection, To: m.From, ToIncarnation: m.FromIncarnation})
			return
		}
		ad.send(&Message{
			Type: MsgInspection, To: m.From, ToIncarnation: m.FromIncarnation, Round: m.Round, Report: ad.node.report(m.Lock, m.After),
		})
		if s := ad.grantedClient(m.Lock); s != nil {
			ad.relay(m, s, ad.node.locks[m.Lock].grant.requestID(), false)
		}
	case MsgForce:
		ad.handleForce(m)
	case MsgRelayed:
		ad.handleRelayed(m)
	case MsgRelay:
		ad.handleRelay(m)
	case MsgForced:
		ad.emit(Event{Type: EventForced, Peer: m.Responder, Lock: m.Lock, Round: m.Round, Ended: m.Ended})
	case MsgInspection:
		if m.Round == 0 {
			ad.node.heartbeat.handleProbeReply(ad.peer(m.From))
		} else if m.Report != nil {
			ad.emit(Event{Type: EventInspection, Peer: m.From, Round: m.Round, Report: m.Report})
		}
	default: // aside lists no others
	}
}

// accepts reports whether the message is for this node, and within the limits (R36).
func (ad *admin) accepts(m *Message) bool {
	if m.Type.FromMember() {
		return ad.peer(m.From) != nil && m.ToIncarnation == ad.inc
	}
	if !ad.grantsTo(m.From) {
		ad.refuse(m, ReasonNotMember) // R44
		return false
	}
	if probe := m.Type == MsgInspect && m.Round == 0; !probe && ad.overLimit(m) {
		ad.countRule(36)
		return false
	}
	return true
}

// overLimit counts an ask, and reports whether the limit of its sender, or that of all, was
// reached before (R36). Those that have no session share one limit.
func (ad *admin) overLimit(m *Message) bool {
	one := &ad.sessionlessLimits
	if s := ad.node.sessions[sessionKey{m.From, m.FromIncarnation}]; s != nil {
		one = &s.limits
	}
	mine, all, cost := &one.inspect, &ad.totalLimits.inspect, Second/inspectsPerSecond
	switch {
	case m.Type == MsgForce, m.Type == MsgRelayed && m.Report == nil:
		mine, all, cost = &one.force, &ad.totalLimits.force, Second/forcesPerSecond
	case m.Type == MsgInspect && m.Lock == "":
		cost *= 1 + Duration((len(ad.node.locks)+len(ad.node.locals))/locksPerInspect)
	}
	if mine.full(ad.now) || all.full(ad.now) {
		return true
	}
	mine.add(ad.now, cost)
	all.add(ad.now, cost/totalRateFactor)
	return false
}

// grantedClient returns the session of the client that this member has granted the lock,
// nil when nobody or a member has it: members are asked themselves.
func (ad *admin) grantedClient(lock string) *session {
	l := ad.node.locks[lock]
	if l == nil || l.grant == nil || ad.peer(l.grant.session.key.name) != nil {
		return nil
	}
	return l.grant.session
}

// relay passes an ask on to a requester that has a session here: a client can be reached
// only on the connection that it dialed, and one member may not reach another. It carries
// who asked, so that this member has nothing to remember, and is not passed on.
func (ad *admin) relay(m *Message, s *session, id RequestID, force bool) {
	ad.send(&Message{
		Type: MsgRelay, To: s.key.name, ToIncarnation: s.key.inc, Round: m.Round, Lock: m.Lock, ID: id,
		Lease: m.Lease, ForcedBy: m.ForcedBy, Force: force, Origin: m.From, OriginIncarnation: m.FromIncarnation,
	})
}

// handleForce ends the hold if it is this node's, or passes the wish on to the node whose
// hold is named, as long as it has a session here. The grant itself stays (R35).
func (ad *admin) handleForce(m *Message) {
	if m.ID.Incarnation == ad.inc {
		ad.send(&Message{
			Type: MsgForced, To: m.From, ToIncarnation: m.FromIncarnation, Round: m.Round, Lock: m.Lock, ID: m.ID,
			Ended: ad.endForced(m.Lock, m.ID, m.Lease, m.ForcedBy), Responder: ad.cfg.Name,
		})
		return
	}
	s := ad.node.sessions[sessionKey{m.Holder, m.ID.Incarnation}]
	if s == nil || s.goodbye {
		return
	}
	ad.relay(m, s, m.ID, true)
	ad.node.mutateForce(m)
}

// handleRelayed passes an answer back to who asked.
func (ad *admin) handleRelayed(m *Message) {
	reply := Message{
		Type: MsgForced, To: m.Origin, ToIncarnation: m.OriginIncarnation, Round: m.Round, Lock: m.Lock, ID: m.ID,
		Ended: m.Ended, Responder: m.From,
	}
	if m.Report != nil {
		if m.Report.Member || m.Report.Node != m.From { // a client speaks for itself
			return
		}
		reply = Message{Type: MsgInspection, To: m.Origin, ToIncarnation: m.OriginIncarnation, Round: m.Round, Report: m.Report}
	}
	ad.send(&reply)
}

// handleRelay answers, through the member that passed it on, an ask that cannot reach this
// node itself.
func (ad *admin) handleRelay(m *Message) {
	reply := Message{
		Type: MsgRelayed, To: m.From, ToIncarnation: m.FromIncarnation, Round: m.Round, Lock: m.Lock, ID: m.ID,
		Origin: m.Origin, OriginIncarnation: m.OriginIncarnation,
	}
	if m.Force {
		reply.Ended = ad.endForced(m.Lock, m.ID, m.Lease, m.ForcedBy)
	} else {
		reply.Report = ad.node.report(m.Lock, "")
	}
	ad.send(&reply)
}

// forcedLease is a hold that was ended by force.
type forcedLease struct {
	id    RequestID
	lease CallID
}

// endForced ends the named hold of this node as lost, at once, as its loss would (R35). It
// reports whether that hold was ended by force, now or recently: the answer may have been
// lost. A request, or a lease, that is not the named one is left alone.
func (ad *admin) endForced(lock string, id RequestID, lease CallID, forcedBy string) bool {
	for _, f := range ad.forced {
		if f.id == id && !id.IsZero() && (lease == 0 || f.lease == lease) {
			return true
		}
	}
	l := ad.node.locals[lock]
	if l == nil || l.lease == nil || id != l.req.id || lease != 0 && l.lease.id != lease {
		return false
	}
	ad.countRule(35)
	ad.forced[ad.forcedNext%maxForced] = forcedLease{l.req.id, l.lease.id}
	ad.forcedNext++
	ad.node.callers.endLease(l, LossForced, forcedBy)
	ad.node.endRequest(l.req)
	return true
}

// admin
type admin struct {
	*shared
	node *Node

	totalLimits       adminLimits // The rate limits for all senders together.
	sessionlessLimits adminLimits // The rate limits shared by the senders that have no session.

	forced     [maxForced]forcedLease // A ring buffer of the leases most recently ended by force.
	forcedNext int                    // The number of leases ever written to the ring buffer.
}
