package node

import (
	"cmp"
	"slices"

	"github.com/treequorum/dmutex/node/internal/mutant"
	"github.com/treequorum/dmutex/quorum"
)

// member is the part of a Node that grants. A client has one that refuses.
type member struct {
	*shared
	sessionTable

	locks       map[string]*lockState // The locks that have a grant or a queue, by name.
	queued      int                   // The total length of all queues.
	grantNumber uint64                // The latest grant number, which is shared by all locks.
	highWater   highWater             // The fencing tokens that this member has accepted.

	started     Instant         // When this incarnation started.
	quarantined bool            // The member must not grant or vote yet (R13).
	quarantine  quarantineTimer // Fires when the quarantine ends.

	voted            Vote    // The latest vote that this member cast.
	votedAt          Instant // When this member cast that vote.
	majorityRequests int     // The number of sessions that request majority votes.

	former       listSet // those of the lists that it names which were its own, or their heirs (R42)
	namedAt      Instant // when it began to name what it does
	tookUp       Instant // when it last took one up (R41)
	refusesUntil Instant // because it cannot take one up (R39)
}

// sessionTable indexes the sessions of a member.
type sessionTable struct {
	*shared

	sessions      map[sessionKey]*session
	byName        map[string][]*session // The sessions of each node name, oldest first.
	clients       int                   // The number of sessions that belong to clients.
	sessionNumber uint64                // The latest session number.
}

type quarantineTimer struct{ timer }

// extendQuarantine has the quarantine and the youth last so long from the start, at least: the former process
// may have answered under a longer T (R45). So may that of a client, which others take to have left (R40).
func (mb *member) extendQuarantine(d Duration) {
	until := mb.started.Add(d)
	if until <= max(mb.now, mb.quarantine.at) {
		return
	}
	if d > mb.timing.quarantine {
		if mb.mutants.Has(mutant.OwnTTLOnly) {
			return
		}
		mb.countRule(45)
	}
	if mb.youngUntil = max(mb.youngUntil, until); mb.isMember() {
		mb.quarantined = true
		mb.timers.set(&mb.quarantine, until)
	}
}

// observeQuarantine takes the T(1+d) of a node that is refused. A member that grants already stops for it only if
// no record has told it the T of its former process (R45).
func (mb *member) observeQuarantine(d Duration) {
	if !mb.cfg.Standalone && (mb.quarantined || mb.cfg.PersistentState.Quarantine == 0) {
		mb.extendQuarantine(d)
	}
}

func (mb *member) endQuarantine() {
	mb.quarantined = false
	mb.observe(Event{Type: EventQuarantineOver})
	if mb.mutants.Has(mutant.HighWaterInQuarantine) {
		return
	}
	mb.highWater.startRecovery()
}

// sessionKey names a requester: another incarnation of a node is a different one (R12).
type sessionKey struct {
	name string
	inc  Incarnation
}

// session is what a member knows of one requester while it hears of it (R10).
type session struct {
	timer
	key           sessionKey
	number        uint64
	sent          Instant // latest send time received, on the requester's clock
	sentAt        Instant // when, on this clock
	lastHeard     Instant // when it last said anything
	openedAt      Instant // on this clock
	echoed        Instant // on this clock: its requester has heard what this member said then
	disconnected  bool    // its connection has ended since: the process may be dead
	young         bool    // its node was then
	skipped       bool    // a lock was left without a grant because this requester was suspected (R2)
	goodbye       bool    // over; what still comes is ignored (R15)
	resumed       bool    // it is from the Memory, and has sent no KeepAlive since: a Release may have been missed
	client        bool    // its node was on no list when it began
	wantsMajority bool    // asks for majority mode
	requests      map[string]*queuedRequest
	ended         [2]map[string]uint64 // latest ended id by lock; the second is the older half (R3)
	rotatedAt     Instant              // when the halves were last turned
	limits        adminLimits
}

// queuedRequest is a request at a member, granted or queued.
type queuedRequest struct {
	session  *session
	id       uint64
	time     Timestamp
	holding  bool
	info     callerInfo
	queuedAt Instant // when it was first queued
	ahead    int     // what Queued said last
}

// before orders requests (R2): those of holders that repair their quorum first,
// then by timestamp; equal ones by a hash, for by name the same nodes would always go first.
func (e *queuedRequest) before(other *queuedRequest) bool {
	if e.holding != other.holding {
		return e.holding
	}
	return cmp.Or(
		cmp.Compare(e.time, other.time), cmp.Compare(e.tiebreak(), other.tiebreak()),
		cmp.Compare(e.session.key.name, other.session.key.name), e.session.key.inc.Compare(other.session.key.inc),
	) < 0
}

// tiebreak is a hash of the request's id (the last steps of splitmix64), equal at all members.
func (e *queuedRequest) tiebreak() uint64 {
	z := e.session.key.inc.Random + e.id*0x9e3779b97f4a7c15
	z = (z ^ z>>30) * 0xbf58476d1ce4e5b9
	z = (z ^ z>>27) * 0x94d049bb133111eb
	return z ^ z>>31
}

// before reports whether e stands before f in the queue of a lock.
func (mb *member) before(q, other *queuedRequest) bool {
	if mb.mutants.Has(mutant.LatestFirst) && q.holding == other.holding {
		return other.before(q)
	}
	return q.before(other)
}

func (e *queuedRequest) requestID() RequestID { return RequestID{e.session.key.inc, e.id} }

func (mb *member) startMember() {
	mb.highWater.raise(mb.highWater.wallMark())
	mb.started = mb.now
	recoverNow := mb.cfg.Standalone
	mb.mutants.Override(mutant.HighWaterInQuarantine, &recoverNow, mb.isMember())
	if recoverNow {
		mb.highWater.startRecovery()
	}
	if !mb.cfg.Standalone {
		mb.extendQuarantine(mb.timing.quarantine) // R13
	}
	mb.extendQuarantine(mb.cfg.PersistentState.Quarantine)
}

// renewSession returns the session of a message's sender, nil when the message is refused or dropped.
func (mb *member) renewSession(m *Message) *session {
	stale := !m.Type.opensSession() && !mb.addressed(m)
	mb.mutants.Override(mutant.StaleIncarnation, &stale, false)
	switch {
	case !mb.grantsTo(m.From):
		mb.refuse(m, ReasonNotMember)
		return nil
	case mb.now < mb.refusesUntil: // R39
		mb.refuse(m, ReasonLists)
		return nil
	case stale: // R11
		mb.countRule(11)
		return nil
	}
	s := mb.findOrOpenSession(m)
	if s == nil {
		mb.refuse(m, ReasonTooManySessions)
		return nil
	}
	if s.goodbye { // R15
		mb.countRule(15)
		return nil
	}
	s.lastHeard, s.disconnected, s.young = mb.now, false, m.Young
	if m.Sent >= s.sent || mb.now >= s.sentAt.Add(mb.timing.staleAfter) { // a wrong time must not stay for ever
		s.sent, s.sentAt = m.Sent, mb.now
	}
	return s
}

// serve handles a message from a requester.
func (mb *member) serve(m *Message) {
	s := mb.renewSession(m)
	if s == nil {
		return
	}
	switch m.Type {
	case MsgKeepAlive:
		mb.handleKeepAlive(s, m)
	case MsgRequest:
		mb.handleRequest(s, m)
	case MsgYield:
		mb.handleYield(s, m)
	case MsgRelease:
		mb.handleRelease(s, m)
	case MsgValidateReply:
		mb.handleValidateReply(s, m)
	case MsgCommit:
		mb.handleCommit(s, m)
	case MsgReadHighWater:
		mb.reply(s, Message{Type: MsgHighWater, Round: m.Round, HighWaterKnown: mb.highWater.known, HighWater: mb.highWater.highest})
	case MsgGoodbye:
		mb.endSession(s, EndShutdown)
		s.goodbye = true
		mb.timers.set(s, mb.now.Add(mb.timing.staleAfter))
	case MsgGrant, MsgQueued, MsgInquire, MsgValidate, MsgKeepAliveAck, MsgCommitted, MsgHighWater, MsgNotReady,
		MsgInspect, MsgInspection, MsgForce, MsgForced, MsgRelay, MsgRelayed, maxMessageType:
	}
	if s.skipped { // R2: the requester is no longer suspected.
		s.skipped = false
		for _, lock := range sortedKeys(s.requests) {
			mb.grantNext(mb.locks[lock])
		}
	}
}

// addressed reports whether a message is for this incarnation (R11). A sender that
// has heard nothing of this node may still withdraw what it asked for: ids and
// incarnations of senders are never used again, numbers and tokens start anew.
func (mb *member) addressed(m *Message) bool {
	if m.ToIncarnation.IsZero() {
		return m.Type == MsgRelease || m.Type == MsgGoodbye
	}
	return m.ToIncarnation == mb.inc
}

// reply sends an answer to the requester of a session, with what all answers
// carry.
func (mb *member) reply(s *session, m Message) {
	m.To, m.ToIncarnation = s.key.name, s.key.inc
	m.Session, m.Echo, m.Vote = s.number, s.sent, mb.vote()
	m.Quarantined = mb.quarantined
	mb.mutateReply(&m)
	mb.send(&m)
}

// findOrOpenSession finds the session of a message's sender, or opens one with a new
// number (R10). Those of its node that are over make room for it, and when there are too many
// also those without a grant: if such a process runs, it asks again. It returns nil when there is
// no room all the same.
func (mb *member) findOrOpenSession(m *Message) *session {
	key := sessionKey{m.From, m.FromIncarnation}
	if s := mb.sessions[key]; s != nil {
		return s
	}
	full := len(mb.byName[key.name]) >= maxIncarnations
	for _, s := range slices.Clone(mb.byName[key.name]) {
		if full && mb.grantedTo(s) == nil {
			mb.endSession(s, EndSuperseded)
			s.goodbye = true
		}
		if s.goodbye {
			mb.timers.stop(s)
			mb.forgetSession(s)
		}
	}
	if !mb.roomFor(key.name) { // R32
		mb.countRule(32)
		return nil
	}
	mb.sessionNumber++
	return mb.openSession(key, mb.sessionNumber, mb.now)
}

func (st *sessionTable) openSession(key sessionKey, number uint64, heard Instant) *session {
	s := &session{
		key: key, number: number, lastHeard: heard, openedAt: heard, requests: make(map[string]*queuedRequest),
		client: st.peer(key.name) == nil,
	}
	st.sessions[key] = s
	st.byName[key.name] = append(st.byName[key.name], s)
	if s.client {
		st.clients++
	}
	st.timers.set(s, heard.Add(st.timing.sessionTimeout))
	return s
}

// isSuperseded reports whether the session may be of a process that is over, whose messages come
// late: a higher one of its name is known, and it has not heard what this member said since
// the session began (R12).
func (st *sessionTable) isSuperseded(s *session) bool {
	higher := func(o *session) bool { return o.key.inc.Compare(s.key.inc) > 0 }
	if s.echoed >= s.openedAt || !slices.ContainsFunc(st.byName[s.key.name], higher) {
		return false
	}
	st.countRule(12)
	return true
}

// rival returns the highest incarnation that runs beside this one under its name (R30): it
// has heard what this member said after it knew this one. The past of a node has not:
//
//	x runs as 9, its clock an hour ahead, and is rebooted with the right one: it is 5 now.
//	Late messages of 9 may still come; none answers what was said since 5 was heard.
func (st *sessionTable) rival(s *session) Incarnation {
	var highest Incarnation
	for _, o := range st.byName[s.key.name] {
		lives := o.echoed > s.openedAt
		st.mutants.Override(mutant.PredecessorIsRival, &lives, true)
		if o != s && !o.goodbye && lives && o.key.inc.Compare(highest) > 0 {
			highest = o.key.inc
		}
	}
	return highest
}

// grantedTo returns the locks whose grant a session has, by name.
func (mb *member) grantedTo(s *session) []*lockState {
	var locks []*lockState
	for _, lock := range sortedKeys(s.requests) {
		if l := mb.locks[lock]; l.grant == s.requests[lock] {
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
func (st *sessionTable) roomFor(name string) bool {
	if len(st.byName[name]) >= maxIncarnations {
		return false
	}
	return st.peer(name) != nil || st.clients < st.cfg.Limits.Clients
}

// checkSession ends the session when its requester was not heard for T(1+d) (R10).
func (mb *member) checkSession(s *session) {
	if !s.goodbye {
		if until := s.lastHeard.Add(mb.timing.sessionTimeout); until > mb.now {
			s.rotateEnded(mb)
			mb.timers.set(s, until)
			return
		}
		mb.countRule(10)
		mb.endSession(s, EndExpired)
	}
	mb.forgetSession(s)
}

func (st *sessionTable) forgetSession(s *session) {
	delete(st.sessions, s.key)
	if s.client {
		st.clients--
	}
	same := st.byName[s.key.name]
	if len(same) == 1 {
		delete(st.byName, s.key.name)
		return
	}
	i := slices.Index(same, s)
	st.byName[s.key.name] = slices.Delete(same, i, i+1)
}

// endSession drops all that the session stands for.
func (mb *member) endSession(s *session, end EndReason) {
	for _, lock := range sortedKeys(s.requests) {
		mb.endQueued(mb.locks[lock], s.requests[lock], end)
	}
	s.ended = [2]map[string]uint64{}
	mb.setVoteRequest(s, false)
}

func (mb *member) handleKeepAlive(s *session, m *Message) {
	if m.Sent == s.sent {
		mb.setVoteRequest(s, m.NeedMajority)
	}
	if m.ToIncarnation == mb.inc {
		s.echoed = m.Echo
	}
	mb.reply(s, Message{
		Type: MsgKeepAliveAck, Rival: mb.rival(s), UnreachableAt: mb.unreachableAddr(m.From), Sent: mb.now, Wall: mb.wallTime(mb.now),
		HighWaterKnown: mb.highWater.known, HighWater: mb.highWater.highest, Lists: mb.spelledFor(m.List),
	})
	if s.resumed { // R47
		s.resumed = false
		for _, l := range mb.grantedTo(s) {
			mb.validate(l)
		}
	}
}

// unreachableAddr returns where this node asks the sender of a KeepAlive, when it has had no answer
// for long while KeepAlives came: the sender cannot know that. Empty: it answers.
func (mb *member) unreachableAddr(from string) string {
	p := mb.peer(from)
	if p == nil || p.id == mb.self {
		return ""
	}
	since := mb.now.Sub(p.lastKeepAlive)
	switch {
	case p.lastReply > p.lastKeepAlive, p.lastReply == p.lastKeepAlive && (p.lastAckSent != 0 || p.client): // without delays an answer comes in the same instant
		p.unreachableFor = 0
	case since <= 2*mb.timing.keepAliveIdle: // else it was cut off
		p.unreachableFor += min(since, mb.timing.keepAliveIdle) // more is a KeepAlive that was lost, as those of this node may have been
	}
	p.lastKeepAlive = mb.now
	if p.unreachableFor < mb.timing.unreachable {
		return ""
	}
	return cmp.Or(p.addr, from)
}

func (mb *member) setVoteRequest(s *session, wantsMajority bool) {
	if wantsMajority == s.wantsMajority {
		return
	}
	s.wantsMajority = wantsMajority
	if wantsMajority {
		mb.majorityRequests++
	} else {
		mb.majorityRequests--
	}
}

// vote returns the vote for an answer that is sent now (R14). The other vote is
// given only when the last one has run out at everybody; until then none, or the
// old one again when the wish is taken back.
func (mb *member) vote() Vote {
	quarantined := mb.quarantined
	mb.mutants.Override(mutant.QuarantineVotes, &quarantined, false)
	if quarantined { // R13
		return VoteNone
	}
	wanted := VoteTree
	if mb.majorityRequests > 0 {
		wanted = VoteMajority
	}
	tooSoon := mb.voted != VoteNone && mb.voted != wanted && mb.now < mb.votedAt.Add(mb.timing.voteGap)
	mb.mutants.Override(mutant.NoVoteSilence, &tooSoon, false)
	if tooSoon {
		mb.countRule(14)
		return VoteNone
	}
	mb.voted, mb.votedAt = wanted, mb.now
	return wanted
}

// lockState is what a member knows of one lock.
type lockState struct {
	timer
	name  string
	grant *queuedRequest // the request that this member has granted (R1), or nil; End, in event.go, lists how a grant ends
	grantState
	queue []*queuedRequest
}

// grantState is what belongs to one grant, and begins anew with the next.
type grantState struct {
	number    uint64
	since     Instant // of the hold, as far as its owner told it, or of the grant
	holds     bool    // the owner said that it holds
	validated Instant // last Validate; zero: none
	inquired  Instant // last Inquire; zero: none
}

func (mb *member) handleRequest(s *session, m *Message) {
	quarantined := mb.quarantined
	mb.mutants.Override(mutant.QuarantineHolding, &quarantined, quarantined && !m.Holding)
	switch {
	case mb.closed:
		mb.notReady(s, m, ReasonShuttingDown)
		return
	case quarantined: // R13
		mb.countRule(13)
		mb.notReady(s, m, ReasonQuarantined)
		return
	}
	q := s.requests[m.Lock]
	if mb.isSuperseded(s) || m.ID.Incarnation != s.key.inc || s.hasEnded(m.Lock, m.ID.Counter) { // R3
		mb.countRule(3)
		return
	}
	if q == nil && !m.Holding && len(s.requests) >= mb.cfg.Limits.Calls { // R32: one node cannot use up the locks of all
		mb.countRule(32)
		mb.notReady(s, m, ReasonQueueFull)
		return
	}
	l := mb.lockState(m.Lock)
	if q != nil && m.ID.Counter <= q.id {
		mb.handleRepeatedRequest(l, q, m)
		return
	}
	if q != nil { // R5
		mb.countRule(5)
		mb.observeEnd(l, q, EndSuperseded)
		mb.remove(l, q)
	}
	if l == nil || l.grant != nil && len(l.queue) >= mb.cfg.Limits.Queue && !m.Holding { // R32: a holder must get in
		mb.countRule(32)
		mb.notReady(s, m, ReasonQueueFull)
		return
	}
	mb.admit(l, s, m)
}

// admit puts a new request into the queue, and grants it when nobody has the grant.
func (mb *member) admit(l *lockState, s *session, m *Message) {
	q := &queuedRequest{session: s, id: m.ID.Counter, time: m.RequestTime, holding: m.Holding, info: m.callerInfo(), queuedAt: mb.now}
	s.requests[m.Lock] = q
	mb.insert(l, q)
	if l.queue[len(l.queue)-1] != q { // R2
		mb.countRule(2)
	}
	mb.mutateGrant(l)
	if l.grant == nil {
		mb.grantNext(l)
	} else {
		mb.validateSoon(l)
	}
	switch {
	case l.grant != q:
		mb.observe(Event{
			Type: EventQueued, Peer: s.key.name, Lock: l.name, ID: q.requestID(),
			OwnerID: l.grant.requestID(), Owner: l.grant.session.key.name,
		})
		mb.sendQueued(l, q)
		mb.inquire(l, q)
	case m.Holding:
		mb.noteHolder(l, m)
	}
}

// handleRepeatedRequest answers a Request that is known, or older than the known one (R3). The answer names
// the known one, so a node that no longer has it sends a Release.
func (mb *member) handleRepeatedRequest(l *lockState, q *queuedRequest, m *Message) {
	if m.ID.Counter < q.id {
		mb.countRule(3)
	} else { // R4
		mb.countRule(4)
		mb.reposition(l, q, m.RequestTime, m.Holding || q.holding && q.time == m.RequestTime)
	}
	if l.grant == nil {
		return // The requester was suspected, and serve grants the lock next.
	}
	if l.grant != q {
		mb.sendQueued(l, q)
		mb.inquire(l, q)
		return
	}
	if m.Holding && m.ID.Counter == q.id {
		mb.noteHolder(l, m)
	}
	mb.sendGrant(l)
}

func (mb *member) notReady(s *session, m *Message, reason NotReadyReason) {
	mb.reply(s, Message{Type: MsgNotReady, Lock: m.Lock, ID: m.ID, Reason: reason})
}

// lockState returns the state of a lock, made if there is none; nil when there
// are too many.
func (mb *member) lockState(name string) *lockState {
	l := mb.locks[name]
	if l == nil {
		if len(mb.locks) >= mb.cfg.Limits.Locks { // R32
			return nil
		}
		l = &lockState{name: name}
		mb.locks[name] = l
	}
	return l
}

// noteHolder takes down what the owner of the grant says of its hold: the lock may have passed
// from one caller to the next within its node.
func (mb *member) noteHolder(l *lockState, m *Message) {
	l.holds, l.grant.info, l.since = true, m.callerInfo(), max(0, mb.now.Add(-m.Since))
}

func (mb *member) insert(l *lockState, q *queuedRequest) {
	i, _ := slices.BinarySearchFunc(l.queue, q, func(a, b *queuedRequest) int {
		if mb.before(a, b) {
			return -1
		}
		return 1
	})
	l.queue = slices.Insert(l.queue, i, q)
	mb.queued++
}

// dequeue removes the request at index i from the queue of a lock, and returns it.
func (mb *member) dequeue(l *lockState, i int) *queuedRequest {
	q := l.queue[i]
	l.queue = slices.Delete(l.queue, i, i+1)
	mb.queued--
	return q
}

// reposition puts a request where its node says that it stands: it has become a holder's, or what
// the member had heard was wrong, and two members would wait for each other's first (R2).
func (mb *member) reposition(l *lockState, q *queuedRequest, time Timestamp, holding bool) {
	if q.time == time && q.holding == holding {
		return
	}
	i := slices.Index(l.queue, q)
	if i >= 0 {
		mb.dequeue(l, i)
	}
	q.time, q.holding = time, holding
	if i >= 0 {
		mb.insert(l, q)
	}
}

// nextLive returns who is served next: the first in the queue that seems to live, for a grant to one
// that has died would block the lock until its session ends (R2). Who waits near the front says so each T/8. It
// returns -1 when there is none.
func (mb *member) nextLive(l *lockState) int {
	if mb.mutants.Has(mutant.DeadServed) {
		return 0
	}
	for i, q := range l.queue {
		if !q.session.disconnected && mb.now < q.session.lastHeard.Add(mb.timing.retry+mb.timing.replyTimeout) {
			return i
		}
	}
	return -1
}

// handleDisconnect takes the word that the connections of a node have ended. Who is next behind it learns
// that at once, and asks other members (R21); the rest when they ask again.
func (mb *member) handleDisconnect(name string) {
	for _, s := range mb.byName[name] {
		s.disconnected = true
		for _, l := range mb.grantedTo(s) {
			if len(l.queue) > 0 {
				mb.sendQueued(l, l.queue[max(0, mb.nextLive(l))])
			}
		}
	}
}

// grantNext grants the lock to the next request in the queue, under a new number (R1). If all
// waiting nodes are suspected, the lock stays without a grant until one of them is heard or
// another request arrives (R2).
func (mb *member) grantNext(l *lockState) {
	if l.grant != nil {
		return
	}
	if len(l.queue) == 0 {
		mb.timers.stop(l)
		delete(mb.locks, l.name)
		return
	}
	next := mb.nextLive(l)
	if mb.mutants.Has(mutant.SuspectGranted) {
		next = max(0, next)
	}
	if next < 0 {
		mb.timers.stop(l)
		l.grantState = grantState{}
		for _, q := range l.queue {
			q.session.skipped = true
		}
		return
	}
	l.grant = mb.dequeue(l, next)
	mb.grantNumber++
	mb.countRule(1)
	l.grantState = grantState{number: mb.grantNumber, since: mb.now, holds: l.grant.holding}
	mb.sendGrant(l)
	mb.observe(Event{Type: EventGranted, Peer: l.grant.session.key.name, Lock: l.name, ID: l.grant.requestID()})
	if len(l.queue) > 0 {
		mb.timers.set(l, mb.now.Add(mb.timing.retry))
	} else {
		mb.timers.stop(l)
	}
}

func (mb *member) sendGrant(l *lockState) {
	mb.reply(l.grant.session, Message{
		Type: MsgGrant, Lock: l.name, ID: l.grant.requestID(), Number: l.number, HighWater: mb.highWater.of(l.name),
	})
}

func (mb *member) sendQueued(l *lockState, q *queuedRequest) {
	q.ahead = slices.Index(l.queue, q) + 1
	mb.reply(q.session, Message{
		Type: MsgQueued, Lock: l.name, ID: q.requestID(), Ahead: uint32(q.ahead),
		Owner: l.grant.session.key.name, RequestTime: l.grant.time, OwnerHolds: l.holds,
		Label: l.grant.info.label, PID: l.grant.info.pid, Since: mb.now.Sub(l.since),
		OwnerDisconnected: l.grant.session.disconnected,
	})
}

// inquire asks for the grant back when e stands before it (R6).
func (mb *member) inquire(l *lockState, q *queuedRequest) {
	if mb.mutants.Has(mutant.NoInquire) {
		return
	}
	if !mb.before(q, l.grant) || l.inquired != 0 && mb.now < l.inquired.Add(mb.timing.retry) {
		return
	}
	l.inquired = mb.now
	mb.countRule(6)
	mb.reply(l.grant.session, Message{
		Type: MsgInquire, Lock: l.name, ID: l.grant.requestID(), Number: l.number,
		Contender: q.session.key.name, RequestTime: q.time,
		Label: q.info.label, PID: q.info.pid, Since: mb.now.Sub(q.queuedAt),
	})
}

// validateSoon asks the owner of a grant whether it still wants it when somebody
// comes to wait behind it, and each T/4 while somebody does (R9). So a grant whose
// Release was lost is found by the first who waits, and the owner learns that
// others wait.
func (mb *member) validateSoon(l *lockState) {
	if l.validated == 0 || mb.now >= l.validated.Add(mb.timing.retry) {
		mb.validate(l)
	}
	if l.pos == 0 {
		mb.timers.set(l, mb.now.Add(mb.timing.retry))
	}
}

func (mb *member) validate(l *lockState) {
	l.validated = mb.now
	mb.countRule(9)
	mb.reply(l.grant.session, Message{Type: MsgValidate, Lock: l.name, ID: l.grant.requestID(), Number: l.number})
}

// pollOwner repeats Validate and Inquire while somebody waits.
func (mb *member) pollOwner(l *lockState) {
	if mb.mutateSilence(l) {
		return
	}
	mb.validate(l)
	if next := mb.nextLive(l); next >= 0 {
		mb.inquire(l, l.queue[next])
	}
	mb.timers.set(l, mb.now.Add(mb.timing.retry))
}

// handleYield takes a grant back and queues its request again. Only the number
// of the current grant counts: a late Yield is harmless (R7).
func (mb *member) handleYield(s *session, m *Message) {
	l := mb.locks[m.Lock]
	if l == nil || l.grant == nil || l.grant.session != s || l.grant.requestID() != m.ID {
		return
	}
	current := l.number == m.Number
	mb.mutants.Override(mutant.NoYieldNumbers, &current, true)
	if !current {
		return
	}
	mb.countRule(7)
	q := l.grant
	mb.observeEnd(l, q, EndYielded)
	mb.insert(l, q)
	l.grant = nil
	if mb.grantNext(l); l.grant != q { // the one that the Inquire named may not be the first any more
		mb.sendQueued(l, q)
	}
}

// handleRelease ends the id for ever, whatever its grant's number (R8). A Request
// that comes after its own Release must find it ended.
func (mb *member) handleRelease(s *session, m *Message) {
	if m.ID.Incarnation != s.key.inc {
		return
	}
	mb.countRule(8)
	s.rememberEnded(mb, m.Lock, m.ID.Counter)
	q := s.requests[m.Lock]
	matches := q != nil && q.id == m.ID.Counter
	mb.mutants.Override(mutant.ReleaseEndsAny, &matches, q != nil)
	if matches {
		mb.endQueued(mb.locks[m.Lock], q, EndReleased)
	}
}

// handleValidateReply: "no longer interested" ends the id. Silence does not; only
// the end of the session does (R9).
func (mb *member) handleValidateReply(s *session, m *Message) {
	l, q := mb.locks[m.Lock], s.requests[m.Lock]
	if q == nil || q.requestID() != m.ID {
		return
	}
	switch m.State {
	case StateEnded:
		s.rememberEnded(mb, m.Lock, q.id)
		mb.endQueued(l, q, EndStale)
	case StateHolding:
		if l.grant == q && l.number == m.Number {
			mb.noteHolder(l, m)
		}
	case StateWaiting:
		mb.reposition(l, q, m.RequestTime, false)
	}
}

// endQueued takes a request out; when it was granted, the next one is.
func (mb *member) endQueued(l *lockState, q *queuedRequest, end EndReason) {
	mb.observeEnd(l, q, end)
	mb.remove(l, q)
	mb.grantNext(l)
	mb.notifyFront(l)
	if len(l.queue) == 0 {
		mb.timers.stop(l)
	}
}

// observeEnd reports a request, or a grant, that is about to end.
func (mb *member) observeEnd(l *lockState, q *queuedRequest, end EndReason) {
	mb.observe(Event{Type: EventEnded, Peer: q.session.key.name, Lock: l.name, ID: q.requestID(), End: end, WasGranted: l.grant == q})
}

// remove removes a request, granted or queued, and grants nothing yet.
func (mb *member) remove(l *lockState, q *queuedRequest) {
	delete(q.session.requests, l.name)
	if l.grant == q {
		l.grant = nil
		return
	}
	mb.dequeue(l, slices.Index(l.queue, q))
}

// hasEnded reports whether that id of this session's requester is over.
func (s *session) hasEnded(lock string, id uint64) bool {
	return id != 0 && (s.ended[0][lock] == id || s.ended[1][lock] == id)
}

// rememberEnded remembers an ended id (R3), for at least T/4 or until many others have
// ended. It would be safe to forget it at once: a Request that comes later than
// its Release is granted and then given back by its sender.
func (s *session) rememberEnded(n *member, lock string, id uint64) {
	s.rotateEnded(n)
	if s.ended[0] == nil {
		s.ended[0] = make(map[string]uint64)
	}
	s.ended[0][lock] = id
}

// rotateEnded forgets the older half of the ended ids once the younger one is old, or full.
func (s *session) rotateEnded(n *member) {
	if len(s.ended[0]) >= maxEnded || n.now >= s.rotatedAt.Add(n.timing.rememberEnded) {
		s.ended[0], s.ended[1], s.rotatedAt = nil, s.ended[0], n.now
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

// highWater are the fencing tokens that a member has taken (R27), by lock.
// One base floor, at or above every one that was dropped, counts for all locks
// that are not listed.
type highWater struct {
	*shared
	timer
	known   bool // false until read from the others after a start (R28)
	base    uint64
	highest uint64
	byLock  map[string]acceptedToken
	order   []string // listed locks, oldest first

	round     uint64 // of the current attempt to read
	replied   quorum.Set
	recovered quorum.Set
}

type acceptedToken struct {
	token uint64
	from  string
	id    RequestID
}

// of returns the floor of a lock.
func (hw *highWater) of(lock string) uint64 { return max(hw.base, hw.byLock[lock].token) }

// raise takes the highest floor of another member.
func (hw *highWater) raise(mark uint64) {
	hw.base, hw.highest = max(hw.base, mark), max(hw.highest, mark)
}

// wallMark is the wall clock in microseconds: with it alone tokens rise even when all members have
// lost their memory, as long as clocks are right.
func (hw *highWater) wallMark() uint64 { return uint64(hw.wallTime(hw.now) / 1000) }

// startRecovery begins to read the floors, after the quarantine and not before:
// until then a token may still be fixed that counts on the former incarnation.
func (hw *highWater) startRecovery() {
	hw.raise(hw.wallMark()) // again: the wall clock that placed the last token may have been a little ahead
	hw.round++
	hw.replied, hw.recovered = quorum.Set{}, quorum.Set{}
	hw.known = false
	hw.mutants.Override(mutant.HighWaterNotRead, &hw.known, true)
	hw.queryMembers()
}

// queryMembers asks all other members, each T/4, until enough have answered. One
// that does not know its own floors may know them later, and is asked again.
func (hw *highWater) queryMembers() {
	if hw.checkRecovered(); hw.known {
		return
	}
	for i := range hw.peers {
		if i != hw.self && !hw.recovered.Has(i) {
			hw.sendToMember(&hw.peers[i], Message{Type: MsgReadHighWater, Round: hw.round})
		}
	}
	hw.timers.set(hw, hw.now.Add(hw.timing.retry))
}

// handleHighWater takes a floor read (R28).
func (hw *highWater) handleHighWater(p *peer, m *Message) {
	if !hw.known && m.Round == hw.round && hw.round != 0 {
		hw.raise(m.HighWater)
		hw.noteReply(p, m.HighWaterKnown)
	}
}

// noteReply notes that a peer has told its floors, or that it knows none.
func (hw *highWater) noteReply(p *peer, knows bool) {
	hw.replied = hw.replied.With(p.id)
	if knows {
		hw.recovered = hw.recovered.With(p.id)
	}
	hw.checkRecovered()
}

// checkRecovered ends the reading once it is done under each list that this member names (R28, R41).
func (hw *highWater) checkRecovered() {
	if !hw.known && hw.round != 0 && (hw.underEach(hw.names, hw.recoveredUnder) || hw.names != hw.own && hw.recoveredInChange()) {
		hw.known = true
		hw.countRule(28)
		hw.timers.stop(hw)
	}
}

// recoveredInChange lets new members join beside dead ones (R41). Those that know their floors suffice if they
// could fix a token themselves. After a long time any majority of the own list does, and the wall clocks.
func (hw *highWater) recoveredInChange() bool {
	own := hw.mainList()
	if hw.now >= hw.youngUntil.Add(hw.timing.ownHighWater) && hw.replied.With(hw.self).Intersect(own.members).Len() >= own.majority() {
		return true
	}
	knowing := hw.recovered
	for i := range knowing.All() {
		if hw.peers[i].names == 0 {
			knowing = knowing.Without(i)
		}
	}
	return hw.underSome(knowing, func(l *list, knowing quorum.Set) bool { return hw.names.has(l) && knowing.Len() >= l.majority() })
}

// recoveredUnder reports whether all other members of a list were heard, or so many that know their
// floors that they meet every majority that fixed a token (R28).
func (hw *highWater) recoveredUnder(l *list) bool {
	enough := l.blocking()
	changing := hw.changing()
	hw.mutants.Override(mutant.FloorsOfHalf, &changing, false)
	if changing { // R41: it may have been fixed under a list with one name fewer
		enough = l.majority()
	}
	if hw.mutants.Has(mutant.HighWaterOfOneFewer) {
		enough--
	}
	return hw.recovered.Intersect(l.members).Len() >= enough || l.members.Without(hw.self).Minus(hw.replied).Empty()
}

// handleCommit takes a token above the floor, or the same one again from the same
// id (R27).
func (mb *member) handleCommit(s *session, m *Message) {
	if mb.quarantined {
		mb.notReady(s, m, ReasonQuarantined)
		return
	}
	reply := Message{Type: MsgCommitted, Lock: m.Lock, ID: m.ID, Token: m.Token}
	if mb.highWater.known {
		base := mb.highWater.base
		reply.Accepted = mb.highWater.accept(m.Lock, acceptedToken{m.Token, m.From, m.ID}, mb.cfg.Limits.HighWaterMarks)
		reply.HighWater = mb.highWater.of(m.Lock)
		if mb.highWater.base > base { // R32: one had to be dropped
			mb.countRule(32)
		}
	}
	mb.reply(s, reply)
}

// accept raises the floor of a lock. It reports whether the token was taken.
func (hw *highWater) accept(lock string, want acceptedToken, limit int) bool {
	if want.token <= hw.of(lock) {
		return hw.byLock[lock] == want
	}
	if _, listed := hw.byLock[lock]; !listed {
		if len(hw.byLock) >= limit {
			hw.dropOldest()
		}
		hw.order = append(hw.order, lock)
	}
	hw.byLock[lock] = want
	hw.highest = max(hw.highest, want.token)
	return true
}

// dropOldest forgets the lock that was listed first; the base floor covers it.
func (hw *highWater) dropOldest() {
	lock := hw.order[0]
	hw.order = hw.order[1:]
	hw.base = max(hw.base, hw.byLock[lock].token)
	delete(hw.byLock, lock)
}
