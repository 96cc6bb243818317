package node

import (
	"cmp"
	"slices"

	"github.com/treequorum/dmutex/node/internal/mutant"
	"github.com/treequorum/dmutex/quorum"
)

// member is the part of a Node that grants. A client has one that refuses.
type member struct {
	*frame

	sessions map[sessionKey]*session
	named    map[string][]*session // the same by node name, in the order in which they began
	clients  int                   // sessions of nodes that are no members
	locks    map[string]*lockState
	queued   int // requests in the queues of all locks

	sessionNumber uint64 // highest given
	grantNumber   uint64 // highest given
	quarantined   bool
	quarantine    quarantineTimer
	started       Instant

	former       listSet // those of the lists that it names which were its own, or their heirs (R42)
	namedAt      Instant // when it began to name what it does
	tookUp       Instant // when it last took one up (R41)
	refusesUntil Instant // because it cannot take one up (R39)

	voted   Vote // latest vote given
	votedAt Instant
	wishes  int // sessions that ask for majority mode

	floors floors

	asking    asking // of all nodes together (R36)
	strangers asking // of those that have no session
}

type quarantineTimer struct{ timer }

// quarantineFor has the quarantine and the youth last so long from the start, at least: the former process
// may have answered under a longer T (R45). So may that of a client, which others take to have left (R40).
func (n *member) quarantineFor(d Duration) {
	until := n.started.Add(d)
	if until <= max(n.now, n.quarantine.at) {
		return
	}
	if d > n.tm.quarantine {
		if n.mutants.Has(mutant.OwnTTLOnly) {
			return
		}
		n.fired(45)
	}
	if n.youngUntil = max(n.youngUntil, until); n.isMember() {
		n.quarantined = true
		n.timers.set(&n.quarantine, until)
	}
}

// heardQuarantine takes the T(1+d) of a node that is refused. A member that grants already stops for it only if
// no record has told it the T of its former process (R45).
func (n *member) heardQuarantine(d Duration) {
	if !n.cfg.Standalone && (n.quarantined || n.cfg.PersistentState.Quarantine == 0) {
		n.quarantineFor(d)
	}
}

func (n *member) endQuarantine() {
	n.quarantined = false
	n.observe(Event{Type: EventQuarantineOver})
	if !n.mutants.Has(mutant.HighWaterInQuarantine) {
		n.startFloors()
	}
}

// sessionKey names a requester: another incarnation of a node is a different one (R12).
type sessionKey struct {
	name string
	inc  Incarnation
}

// session is what a member knows of one requester while it hears of it (R10).
type session struct {
	timer
	key     sessionKey
	number  uint64
	sent    Instant // latest send time received, on the requester's clock
	sentAt  Instant // when, on this clock
	heard   Instant // when it last said anything
	began   Instant // on this clock
	proved  Instant // on this clock: its requester has heard what this member said then
	gone    bool    // its connection has ended since: the process may be dead
	young   bool    // its node was then
	skipped bool    // a lock was left without a grant because this requester was suspected (R2)
	goodbye bool    // over; what still comes is ignored (R15)
	resumed bool    // it is from the Memory, and has sent no KeepAlive since: a Release may have been missed
	client  bool    // its node was on no list when it began
	wish    bool    // asks for majority mode
	entries map[string]*entry
	ended   [2]map[string]uint64 // latest ended id by lock; the second is the older half (R3)
	endedAt Instant              // when the halves were last turned
	asking  asking
}

// entry is a request at a member, granted or queued.
type entry struct {
	session *session
	id      uint64
	time    Timestamp
	holding bool
	info    callerInfo
	came    Instant // when it was first queued
	ahead   int     // what Queued said last
}

// before orders requests (R2): those of holders that repair their quorum first,
// then by timestamp; equal ones by a hash, for by name the same nodes would always go first.
func (e *entry) before(f *entry) bool {
	if e.holding != f.holding {
		return e.holding
	}
	return cmp.Or(
		cmp.Compare(e.time, f.time), cmp.Compare(e.lot(), f.lot()),
		cmp.Compare(e.session.key.name, f.session.key.name), e.session.key.inc.Compare(f.session.key.inc),
	) < 0
}

// lot is a hash of the request's id (the last steps of splitmix64), equal at all members.
func (e *entry) lot() uint64 {
	z := e.session.key.inc.Random + e.id*0x9e3779b97f4a7c15
	z = (z ^ z>>30) * 0xbf58476d1ce4e5b9
	z = (z ^ z>>27) * 0x94d049bb133111eb
	return z ^ z>>31
}

// before reports whether e stands before f in the queue of a lock.
func (n *member) before(e, f *entry) bool {
	if n.mutants.Has(mutant.LatestFirst) && e.holding == f.holding {
		return f.before(e)
	}
	return e.before(f)
}

func (e *entry) requestID() RequestID { return RequestID{e.session.key.inc, e.id} }

func (n *member) startMember() {
	n.floors.raise(n.wallFloor())
	n.started = n.now
	if n.cfg.Standalone || n.isMember() && n.mutants.Has(mutant.HighWaterInQuarantine) {
		n.startFloors()
	}
	if !n.cfg.Standalone {
		n.quarantineFor(n.tm.quarantine) // R13
	}
	n.quarantineFor(n.cfg.PersistentState.Quarantine)
}

// renewSession returns the session of a message's sender, nil when the message is refused or dropped.
func (n *member) renewSession(m *Message) *session {
	switch {
	case !n.grantsTo(m.From):
		n.refuse(m, ReasonNotMember)
		return nil
	case n.now < n.refusesUntil: // R39
		n.refuse(m, ReasonLists)
		return nil
	case !m.Type.opens() && !n.addressed(m) && !n.mutants.Has(mutant.StaleIncarnation): // R11
		n.fired(11)
		return nil
	}
	s := n.session(m)
	if s == nil {
		n.refuse(m, ReasonTooManySessions)
		return nil
	}
	if s.goodbye { // R15
		n.fired(15)
		return nil
	}
	s.heard, s.gone, s.young = n.now, false, m.Young
	if m.Sent >= s.sent || n.now >= s.sentAt.Add(n.tm.lapse) { // a wrong time must not stay for ever
		s.sent, s.sentAt = m.Sent, n.now
	}
	return s
}

// serve handles a message from a requester.
func (n *member) serve(m *Message) {
	s := n.renewSession(m)
	if s == nil {
		return
	}
	switch m.Type {
	case MsgKeepAlive:
		n.handleKeepAlive(s, m)
	case MsgRequest:
		n.handleRequest(s, m)
	case MsgYield:
		n.handleYield(s, m)
	case MsgRelease:
		n.handleRelease(s, m)
	case MsgValidateReply:
		n.handleValidateReply(s, m)
	case MsgCommit:
		n.handleCommit(s, m)
	case MsgReadHighWater:
		n.reply(s, Message{Type: MsgHighWater, Round: m.Round, HighWaterKnown: n.floors.known, HighWater: n.floors.highest})
	case MsgGoodbye:
		n.endSession(s, EndShutdown)
		s.goodbye = true
		n.timers.set(s, n.now.Add(n.tm.lapse))
	case MsgGrant, MsgQueued, MsgInquire, MsgValidate, MsgKeepAliveAck, MsgCommitted, MsgHighWater, MsgNotReady,
		MsgInspect, MsgInspection, MsgForce, MsgForced, MsgRelay, MsgRelayed, maxMessageType:
	}
	if s.skipped { // R2: the requester is no longer suspected.
		s.skipped = false
		for _, lock := range sortedKeys(s.entries) {
			n.grantHead(n.locks[lock])
		}
	}
}

// addressed reports whether a message is for this incarnation (R11). A sender that
// has heard nothing of this node may still withdraw what it asked for: ids and
// incarnations of senders are never used again, numbers and tokens start anew.
func (n *member) addressed(m *Message) bool {
	if m.ToIncarnation.IsZero() {
		return m.Type == MsgRelease || m.Type == MsgGoodbye
	}
	return m.ToIncarnation == n.inc
}

// reply sends an answer to the requester of a session, with what all answers
// carry.
func (n *member) reply(s *session, m Message) {
	m.To, m.ToIncarnation = s.key.name, s.key.inc
	m.Session, m.Echo, m.Vote = s.number, s.sent, n.vote()
	m.Quarantined = n.quarantined && !n.breakQuarantined()
	n.send(&m)
}

// session finds the session of a message's sender, or opens one with a new
// number (R10). Those of its node that are over make room for it, and when there are too many
// also those without a grant: if such a process runs, it asks again. It returns nil when there is
// no room all the same.
func (n *member) session(m *Message) *session {
	key := sessionKey{m.From, m.FromIncarnation}
	if s := n.sessions[key]; s != nil {
		return s
	}
	full := len(n.named[key.name]) >= maxIncarnations
	for _, s := range slices.Clone(n.named[key.name]) {
		if full && n.grantedTo(s) == nil {
			n.endSession(s, EndSuperseded)
			s.goodbye = true
		}
		if s.goodbye {
			n.timers.stop(s)
			n.forgetSession(s)
		}
	}
	if !n.roomFor(key.name) { // R32
		n.fired(32)
		return nil
	}
	n.sessionNumber++
	return n.openSession(key, n.sessionNumber, n.now)
}

func (n *member) openSession(key sessionKey, number uint64, heard Instant) *session {
	s := &session{
		key: key, number: number, heard: heard, began: heard, entries: make(map[string]*entry),
		client: n.peer(key.name) == nil,
	}
	n.sessions[key] = s
	n.named[key.name] = append(n.named[key.name], s)
	if s.client {
		n.clients++
	}
	n.timers.set(s, heard.Add(n.tm.session))
	return s
}

// isFormer reports whether the session may be of a process that is over, whose messages come
// late: a higher one of its name is known, and it has not heard what this member said since
// the session began (R12).
func (n *member) isFormer(s *session) bool {
	higher := func(o *session) bool { return o.key.inc.Compare(s.key.inc) > 0 }
	if s.proved >= s.began || !slices.ContainsFunc(n.named[s.key.name], higher) {
		return false
	}
	n.fired(12)
	return true
}

// other returns the highest incarnation that runs beside this one under its name (R30): it
// has heard what this member said after it knew this one. The past of a node has not:
//
//	x runs as 9, its clock an hour ahead, and is rebooted with the right one: it is 5 now.
//	Late messages of 9 may still come; none answers what was said since 5 was heard.
func (n *member) other(s *session) Incarnation {
	var highest Incarnation
	for _, o := range n.named[s.key.name] {
		lives := o.proved > s.began || n.mutants.Has(mutant.PredecessorIsRival)
		if o != s && !o.goodbye && lives && o.key.inc.Compare(highest) > 0 {
			highest = o.key.inc
		}
	}
	return highest
}

// grantedTo returns the locks whose grant a session has, by name.
func (n *member) grantedTo(s *session) []*lockState {
	var locks []*lockState
	for _, lock := range sortedKeys(s.entries) {
		if l := n.locks[lock]; l.grant == s.entries[lock] {
			locks = append(locks, l)
		}
	}
	return locks
}

// maxIncarnations bounds the sessions of one node name: so many of its processes may die with a
// grant within T(1+d).
const maxIncarnations = 32

// roomFor reports whether one more session of that node fits (R32). Clients cannot
// crowd out members: those have their own places.
func (n *member) roomFor(name string) bool {
	if len(n.named[name]) >= maxIncarnations {
		return false
	}
	return n.peer(name) != nil || n.clients < n.cfg.Limits.Clients
}

// checkSession ends the session when its requester was not heard for T(1+d) (R10).
func (n *member) checkSession(s *session) {
	if !s.goodbye {
		if until := s.heard.Add(n.tm.session); until > n.now {
			s.turnEnded(n)
			n.timers.set(s, until)
			return
		}
		n.fired(10)
		n.endSession(s, EndExpired)
	}
	n.forgetSession(s)
}

func (n *member) forgetSession(s *session) {
	delete(n.sessions, s.key)
	if s.client {
		n.clients--
	}
	same := n.named[s.key.name]
	if len(same) == 1 {
		delete(n.named, s.key.name)
		return
	}
	i := slices.Index(same, s)
	n.named[s.key.name] = slices.Delete(same, i, i+1)
}

// endSession drops all that the session stands for.
func (n *member) endSession(s *session, end EndReason) {
	for _, lock := range sortedKeys(s.entries) {
		n.endEntry(n.locks[lock], s.entries[lock], end)
	}
	s.ended = [2]map[string]uint64{}
	n.setWish(s, false)
}

func (n *member) handleKeepAlive(s *session, m *Message) {
	if m.Sent == s.sent {
		n.setWish(s, m.NeedMajority)
	}
	if m.ToIncarnation == n.inc {
		s.proved = m.Echo
	}
	n.reply(s, Message{
		Type: MsgKeepAliveAck, Rival: n.other(s), UnreachableAt: n.askedInVain(m.From), Sent: n.now, Wall: n.wallTime(),
		HighWaterKnown: n.floors.known, HighWater: n.floors.highest, Lists: n.spelledFor(m.List),
	})
	if s.resumed { // R47
		s.resumed = false
		for _, l := range n.grantedTo(s) {
			n.validate(l)
		}
	}
}

// askedInVain returns where this node asks the sender of a KeepAlive, when it has had no answer
// for long while KeepAlives came: the sender cannot know that. Empty: it answers.
func (n *member) askedInVain(from string) string {
	p := n.peer(from)
	if p == nil || p.id == n.self {
		return ""
	}
	since := n.now.Sub(p.asked)
	switch {
	case p.heard > p.asked, p.heard == p.asked && (p.said != 0 || p.client): // without delays an answer comes in the same instant
		p.inVain = 0
	case since <= 2*n.tm.keepIdle: // else it was cut off
		p.inVain += min(since, n.tm.keepIdle) // more is a KeepAlive that was lost, as those of this node may have been
	}
	p.asked = n.now
	if p.inVain < n.tm.inVain {
		return ""
	}
	return cmp.Or(p.addr, from)
}

func (n *member) setWish(s *session, wish bool) {
	if wish == s.wish {
		return
	}
	s.wish = wish
	if wish {
		n.wishes++
	} else {
		n.wishes--
	}
}

// vote returns the vote for an answer that is sent now (R14). The other vote is
// given only when the last one has run out at everybody; until then none, or the
// old one again when the wish is taken back.
func (n *member) vote() Vote {
	if n.quarantined && !n.mutants.Has(mutant.QuarantineVotes) { // R13
		return VoteNone
	}
	wish := VoteTree
	if n.wishes > 0 {
		wish = VoteMajority
	}
	if n.voted != VoteNone && n.voted != wish && n.now < n.votedAt.Add(n.tm.voteSilence) && !n.mutants.Has(mutant.NoVoteSilence) {
		n.fired(14)
		return VoteNone
	}
	n.voted, n.votedAt = wish, n.now
	return wish
}

// lockState is what a member knows of one lock.
type lockState struct {
	timer
	name  string
	grant *entry // the request that this member has granted (R1), or nil; End, in event.go, lists how a grant ends
	granted
	queue []*entry
}

// granted is what belongs to one grant, and begins anew with the next.
type granted struct {
	number    uint64
	since     Instant // of the hold, as far as its owner told it, or of the grant
	holds     bool    // the owner said that it holds
	validated Instant // last Validate; zero: none
	inquired  Instant // last Inquire; zero: none
}

func (n *member) handleRequest(s *session, m *Message) {
	switch {
	case n.closed:
		n.notReady(s, m, ReasonShuttingDown)
		return
	case n.quarantined && !(m.Holding && n.mutants.Has(mutant.QuarantineHolding)): // R13
		n.fired(13)
		n.notReady(s, m, ReasonQuarantined)
		return
	}
	e := s.entries[m.Lock]
	if n.isFormer(s) || m.ID.Incarnation != s.key.inc || s.over(m.Lock, m.ID.Counter) { // R3
		n.fired(3)
		return
	}
	if e == nil && !m.Holding && len(s.entries) >= n.cfg.Limits.Calls { // R32: one node cannot use up the locks of all
		n.fired(32)
		n.notReady(s, m, ReasonQueueFull)
		return
	}
	l := n.lockState(m.Lock)
	if e != nil && m.ID.Counter <= e.id {
		n.repeated(l, e, m)
		return
	}
	if e != nil { // R5
		n.fired(5)
		n.tellEnded(l, e, EndSuperseded)
		n.takeOut(l, e)
	}
	if l == nil || l.grant != nil && len(l.queue) >= n.cfg.Limits.Queue && !m.Holding { // R32: a holder must get in
		n.fired(32)
		n.notReady(s, m, ReasonQueueFull)
		return
	}
	n.admit(l, s, m)
}

// admit puts a new request into the queue, and grants it when nobody has the grant.
func (n *member) admit(l *lockState, s *session, m *Message) {
	e := &entry{session: s, id: m.ID.Counter, time: m.RequestTime, holding: m.Holding, info: m.callerInfo(), came: n.now}
	s.entries[m.Lock] = e
	n.insert(l, e)
	if l.queue[len(l.queue)-1] != e { // R2
		n.fired(2)
	}
	n.breakGrant(l)
	if l.grant == nil {
		n.grantHead(l)
	} else {
		n.validateSoon(l)
	}
	switch {
	case l.grant != e:
		n.observe(Event{
			Type: EventQueued, Peer: s.key.name, Lock: l.name, ID: e.requestID(),
			OwnerID: l.grant.requestID(), Owner: l.grant.session.key.name,
		})
		n.sendQueued(l, e)
		n.inquire(l, e)
	case m.Holding:
		n.noteHolder(l, m)
	}
}

// repeated answers a Request that is known, or older than the known one (R3). The answer names
// the known one, so a node that no longer has it sends a Release.
func (n *member) repeated(l *lockState, e *entry, m *Message) {
	if m.ID.Counter < e.id {
		n.fired(3)
	} else { // R4
		n.fired(4)
		n.place(l, e, m.RequestTime, m.Holding || e.holding && e.time == m.RequestTime)
	}
	if l.grant == nil {
		return // The requester was suspected, and serve grants the lock next.
	}
	if l.grant != e {
		n.sendQueued(l, e)
		n.inquire(l, e)
		return
	}
	if m.Holding && m.ID.Counter == e.id {
		n.noteHolder(l, m)
	}
	n.sendGrant(l)
}

func (n *member) notReady(s *session, m *Message, reason NotReadyReason) {
	n.reply(s, Message{Type: MsgNotReady, Lock: m.Lock, ID: m.ID, Reason: reason})
}

// lockState returns the state of a lock, made if there is none; nil when there
// are too many.
func (n *member) lockState(name string) *lockState {
	l := n.locks[name]
	if l == nil {
		if len(n.locks) >= n.cfg.Limits.Locks { // R32
			return nil
		}
		l = &lockState{name: name}
		n.locks[name] = l
	}
	return l
}

// noteHolder takes down what the owner of the grant says of its hold: the lock may have passed
// from one caller to the next within its node.
func (n *member) noteHolder(l *lockState, m *Message) {
	l.holds, l.grant.info, l.since = true, m.callerInfo(), max(0, n.now.Add(-m.Since))
}

func (n *member) insert(l *lockState, e *entry) {
	i, _ := slices.BinarySearchFunc(l.queue, e, func(a, b *entry) int {
		if n.before(a, b) {
			return -1
		}
		return 1
	})
	l.queue = slices.Insert(l.queue, i, e)
	n.queued++
}

// dequeue removes the request at index i from the queue of a lock, and returns it.
func (n *member) dequeue(l *lockState, i int) *entry {
	e := l.queue[i]
	l.queue = slices.Delete(l.queue, i, i+1)
	n.queued--
	return e
}

// place puts a request where its node says that it stands: it has become a holder's, or what
// the member had heard was wrong, and two members would wait for each other's first (R2).
func (n *member) place(l *lockState, e *entry, time Timestamp, holding bool) {
	if e.time == time && e.holding == holding {
		return
	}
	i := slices.Index(l.queue, e)
	if i >= 0 {
		n.dequeue(l, i)
	}
	e.time, e.holding = time, holding
	if i >= 0 {
		n.insert(l, e)
	}
}

// next returns who is served next: the first in the queue that seems to live, for a grant to one
// that has died would block the lock until its session ends (R2). Who waits near the front says so each T/8. It
// returns -1 when there is none.
func (n *member) next(l *lockState) int {
	if n.mutants.Has(mutant.DeadServed) {
		return 0
	}
	for i, e := range l.queue {
		if !e.session.gone && n.now < e.session.heard.Add(n.tm.repeat+n.tm.answer) {
			return i
		}
	}
	return -1
}

// hintGone takes the word that the connections of a node have ended. Who is next behind it learns
// that at once, and asks other members (R21); the rest when they ask again.
func (n *member) hintGone(name string) {
	for _, s := range n.named[name] {
		s.gone = true
		for _, l := range n.grantedTo(s) {
			if len(l.queue) > 0 {
				n.sendQueued(l, l.queue[max(0, n.next(l))])
			}
		}
	}
}

// grantHead grants the lock to the next request in the queue, under a new number (R1). If all
// waiting nodes are suspected, the lock stays without a grant until one of them is heard or
// another request arrives (R2).
func (n *member) grantHead(l *lockState) {
	if l.grant != nil {
		return
	}
	if len(l.queue) == 0 {
		n.timers.stop(l)
		delete(n.locks, l.name)
		return
	}
	next := n.next(l)
	if n.mutants.Has(mutant.SuspectGranted) {
		next = max(0, next)
	}
	if next < 0 {
		n.timers.stop(l)
		l.granted = granted{}
		for _, e := range l.queue {
			e.session.skipped = true
		}
		return
	}
	l.grant = n.dequeue(l, next)
	n.grantNumber++
	n.fired(1)
	l.granted = granted{number: n.grantNumber, since: n.now, holds: l.grant.holding}
	n.sendGrant(l)
	n.observe(Event{Type: EventGranted, Peer: l.grant.session.key.name, Lock: l.name, ID: l.grant.requestID()})
	if len(l.queue) > 0 {
		n.timers.set(l, n.now.Add(n.tm.repeat))
	} else {
		n.timers.stop(l)
	}
}

func (n *member) sendGrant(l *lockState) {
	n.reply(l.grant.session, Message{
		Type: MsgGrant, Lock: l.name, ID: l.grant.requestID(), Number: l.number, HighWater: n.floors.of(l.name),
	})
}

func (n *member) sendQueued(l *lockState, e *entry) {
	e.ahead = slices.Index(l.queue, e) + 1
	n.reply(e.session, Message{
		Type: MsgQueued, Lock: l.name, ID: e.requestID(), Ahead: uint32(e.ahead),
		Owner: l.grant.session.key.name, RequestTime: l.grant.time, OwnerHolds: l.holds,
		Label: l.grant.info.label, PID: l.grant.info.pid, Since: n.now.Sub(l.since),
		OwnerDisconnected: l.grant.session.gone,
	})
}

// inquire asks for the grant back when e stands before it (R6).
func (n *member) inquire(l *lockState, e *entry) {
	if n.mutants.Has(mutant.NoInquire) || !n.before(e, l.grant) || l.inquired != 0 && n.now < l.inquired.Add(n.tm.repeat) {
		return
	}
	l.inquired = n.now
	n.fired(6)
	n.reply(l.grant.session, Message{
		Type: MsgInquire, Lock: l.name, ID: l.grant.requestID(), Number: l.number,
		Contender: e.session.key.name, RequestTime: e.time,
		Label: e.info.label, PID: e.info.pid, Since: n.now.Sub(e.came),
	})
}

// validateSoon asks the owner of a grant whether it still wants it when somebody
// comes to wait behind it, and each T/4 while somebody does (R9). So a grant whose
// Release was lost is found by the first who waits, and the owner learns that
// others wait.
func (n *member) validateSoon(l *lockState) {
	if l.validated == 0 || n.now >= l.validated.Add(n.tm.repeat) {
		n.validate(l)
	}
	if l.pos == 0 {
		n.timers.set(l, n.now.Add(n.tm.repeat))
	}
}

func (n *member) validate(l *lockState) {
	l.validated = n.now
	n.fired(9)
	n.reply(l.grant.session, Message{Type: MsgValidate, Lock: l.name, ID: l.grant.requestID(), Number: l.number})
}

// askOwner repeats Validate and Inquire while somebody waits.
func (n *member) askOwner(l *lockState) {
	if n.breakSilence(l) {
		return
	}
	n.validate(l)
	if next := n.next(l); next >= 0 {
		n.inquire(l, l.queue[next])
	}
	n.timers.set(l, n.now.Add(n.tm.repeat))
}

// handleYield takes a grant back and queues its request again. Only the number
// of the current grant counts: a late Yield is harmless (R7).
func (n *member) handleYield(s *session, m *Message) {
	l := n.locks[m.Lock]
	if l == nil || l.grant == nil || l.grant.session != s || l.grant.requestID() != m.ID ||
		l.number != m.Number && !n.mutants.Has(mutant.NoYieldNumbers) {
		return
	}
	n.fired(7)
	e := l.grant
	n.tellEnded(l, e, EndYielded)
	n.insert(l, e)
	l.grant = nil
	if n.grantHead(l); l.grant != e { // the one that the Inquire named may not be the first any more
		n.sendQueued(l, e)
	}
}

// handleRelease ends the id for ever, whatever its grant's number (R8). A Request
// that comes after its own Release must find it ended.
func (n *member) handleRelease(s *session, m *Message) {
	if m.ID.Incarnation != s.key.inc {
		return
	}
	n.fired(8)
	s.end(n, m.Lock, m.ID.Counter)
	if e := s.entries[m.Lock]; e != nil && (e.id == m.ID.Counter || n.mutants.Has(mutant.ReleaseEndsAny)) {
		n.endEntry(n.locks[m.Lock], e, EndReleased)
	}
}

// handleValidateReply: "no longer interested" ends the id. Silence does not; only
// the end of the session does (R9).
func (n *member) handleValidateReply(s *session, m *Message) {
	l, e := n.locks[m.Lock], s.entries[m.Lock]
	if e == nil || e.requestID() != m.ID {
		return
	}
	switch m.State {
	case StateEnded:
		s.end(n, m.Lock, e.id)
		n.endEntry(l, e, EndStale)
	case StateHolding:
		if l.grant == e && l.number == m.Number {
			n.noteHolder(l, m)
		}
	case StateWaiting:
		n.place(l, e, m.RequestTime, false)
	}
}

// endEntry takes a request out; when it was granted, the next one is.
func (n *member) endEntry(l *lockState, e *entry, end EndReason) {
	n.tellEnded(l, e, end)
	n.takeOut(l, e)
	n.grantHead(l)
	n.callForward(l)
	if len(l.queue) == 0 {
		n.timers.stop(l)
	}
}

// tellEnded reports a request, or a grant, that is about to end.
func (n *member) tellEnded(l *lockState, e *entry, end EndReason) {
	n.observe(Event{Type: EventEnded, Peer: e.session.key.name, Lock: l.name, ID: e.requestID(), End: end, WasGranted: l.grant == e})
}

// takeOut removes a request, granted or queued, and grants nothing yet.
func (n *member) takeOut(l *lockState, e *entry) {
	delete(e.session.entries, l.name)
	if l.grant == e {
		l.grant = nil
		return
	}
	n.dequeue(l, slices.Index(l.queue, e))
}

// over reports whether that id of this session's requester is over.
func (s *session) over(lock string, id uint64) bool {
	return id != 0 && (s.ended[0][lock] == id || s.ended[1][lock] == id)
}

// end remembers an ended id (R3), for at least T/4 or until many others have
// ended. It would be safe to forget it at once: a Request that comes later than
// its Release is granted and then given back by its sender.
func (s *session) end(n *member, lock string, id uint64) {
	s.turnEnded(n)
	if s.ended[0] == nil {
		s.ended[0] = make(map[string]uint64)
	}
	s.ended[0][lock] = id
}

// turnEnded forgets the older half of the ended ids once the younger one is old, or full.
func (s *session) turnEnded(n *member) {
	if len(s.ended[0]) >= maxEnded || n.now >= s.endedAt.Add(n.tm.forget) {
		s.ended[0], s.ended[1], s.endedAt = nil, s.ended[0], n.now
	}
}

// maxEnded bounds the ended ids that a session remembers, in each half.
const maxEnded = 512

// firstKeys returns the first keys after another one, at most so many, in order.
func firstKeys[V any](m map[string]V, after string, most int) []string {
	var keys []string
	for k := range m {
		if k <= after || len(keys) == most && k >= keys[most-1] {
			continue
		}
		if len(keys) == most {
			keys = keys[:most-1]
		}
		i, _ := slices.BinarySearch(keys, k)
		keys = slices.Insert(keys, i, k)
	}
	return keys
}

func sortedKeys[V any](m map[string]V) []string {
	keys := make([]string, 0, len(m))
	for k := range m {
		keys = append(keys, k)
	}
	slices.Sort(keys)
	return keys
}

// floors are the fencing tokens that a member has taken (R27), by lock.
// One base floor, at or above every one that was dropped, counts for all locks
// that are not listed.
type floors struct {
	timer
	known   bool // false until read from the others after a start (R28)
	base    uint64
	highest uint64
	byLock  map[string]floor
	order   []string // listed locks, oldest first

	round   uint64 // of the current attempt to read
	answers quorum.Set
	knowing quorum.Set
}

type floor struct {
	token uint64
	from  string
	id    RequestID
}

// of returns the floor of a lock.
func (f *floors) of(lock string) uint64 { return max(f.base, f.byLock[lock].token) }

// raise takes the highest floor of another member.
func (f *floors) raise(floor uint64) { f.base, f.highest = max(f.base, floor), max(f.highest, floor) }

// wallFloor is the wall clock in microseconds: with it alone tokens rise even when all members have
// lost their memory, as long as clocks are right.
func (n *member) wallFloor() uint64 { return uint64(n.wallTime() / 1000) }

// startFloors begins to read the floors, after the quarantine and not before:
// until then a token may still be fixed that counts on the former incarnation.
func (n *member) startFloors() {
	n.floors.raise(n.wallFloor()) // again: the wall clock that placed the last token may have been a little ahead
	n.floors.round++
	n.floors.answers, n.floors.knowing = quorum.Set{}, quorum.Set{}
	n.floors.known = n.mutants.Has(mutant.HighWaterNotRead)
	n.readFloors()
}

// readFloors asks all other members, each T/4, until enough have answered. One
// that does not know its own floors may know them later, and is asked again.
func (n *member) readFloors() {
	if n.checkFloors(); n.floors.known {
		return
	}
	for i := range n.peers {
		if i != n.self && !n.floors.knowing.Has(i) {
			n.toMember(&n.peers[i], Message{Type: MsgReadHighWater, Round: n.floors.round})
		}
	}
	n.timers.set(&n.floors, n.now.Add(n.tm.repeat))
}

// handleFloors takes a floor read (R28).
func (n *member) handleFloors(p *peer, m *Message) {
	if f := &n.floors; !f.known && m.Round == f.round && f.round != 0 {
		f.raise(m.HighWater)
		n.floorsHeard(p, m.HighWaterKnown)
	}
}

// floorsHeard notes that a peer has told its floors, or that it knows none.
func (n *member) floorsHeard(p *peer, knows bool) {
	f := &n.floors
	f.answers = f.answers.With(p.id)
	if knows {
		f.knowing = f.knowing.With(p.id)
	}
	n.checkFloors()
}

// checkFloors ends the reading once it is done under each list that this member names (R28, R41).
func (n *member) checkFloors() {
	if f := &n.floors; !f.known && f.round != 0 && (n.underEach(n.names, n.floorsRead) || n.names != n.own && n.floorsReadInChange()) {
		f.known = true
		n.fired(28)
		n.timers.stop(f)
	}
}

// floorsReadInChange lets new members join beside dead ones (R41). Those that know their floors suffice if they
// could fix a token themselves. After a long time any majority of the own list does, and the wall clocks.
func (n *member) floorsReadInChange() bool {
	f, own := &n.floors, n.mainList()
	if n.now >= n.youngUntil.Add(n.tm.ownFloors) && f.answers.With(n.self).Intersect(own.members).Len() >= own.majority() {
		return true
	}
	knowing := f.knowing
	for i := range knowing.All() {
		if n.peers[i].names == 0 {
			knowing = knowing.Without(i)
		}
	}
	return n.underSome(knowing, func(l *list, knowing quorum.Set) bool { return n.names.has(l) && knowing.Len() >= l.majority() })
}

// floorsRead reports whether all other members of a list were heard, or so many that know their
// floors that they meet every majority that fixed a token (R28).
func (n *member) floorsRead(l *list) bool {
	enough := l.blocking()
	if n.changing() && !n.mutants.Has(mutant.FloorsOfHalf) { // R41: it may have been fixed under a list with one name fewer
		enough = l.majority()
	}
	if n.mutants.Has(mutant.HighWaterOfOneFewer) {
		enough--
	}
	return n.floors.knowing.Intersect(l.members).Len() >= enough || l.members.Without(n.self).Minus(n.floors.answers).Empty()
}

// handleCommit takes a token above the floor, or the same one again from the same
// id (R27).
func (n *member) handleCommit(s *session, m *Message) {
	if n.quarantined {
		n.notReady(s, m, ReasonQuarantined)
		return
	}
	answer := Message{Type: MsgCommitted, Lock: m.Lock, ID: m.ID, Token: m.Token}
	if n.floors.known {
		base := n.floors.base
		answer.Accepted = n.floors.take(m.Lock, floor{m.Token, m.From, m.ID}, n.cfg.Limits.HighWaterMarks)
		answer.HighWater = n.floors.of(m.Lock)
		if n.floors.base > base { // R32: one had to be dropped
			n.fired(32)
		}
	}
	n.reply(s, answer)
}

// take raises the floor of a lock. It reports whether the token was taken.
func (f *floors) take(lock string, want floor, limit int) bool {
	if want.token <= f.of(lock) {
		return f.byLock[lock] == want
	}
	if _, listed := f.byLock[lock]; !listed {
		if len(f.byLock) >= limit {
			f.dropOldest()
		}
		f.order = append(f.order, lock)
	}
	f.byLock[lock] = want
	f.highest = max(f.highest, want.token)
	return true
}

// dropOldest forgets the lock that was listed first; the base floor covers it.
func (f *floors) dropOldest() {
	lock := f.order[0]
	f.order = f.order[1:]
	f.base = max(f.base, f.byLock[lock].token)
	delete(f.byLock, lock)
}
