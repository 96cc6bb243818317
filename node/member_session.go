package node

import (
	"cmp"
	"slices"
)

// sessionKey identifies a requester. Each incarnation of a node is a separate requester (R12).
type sessionKey struct {
	name string
	inc  Incarnation
}

// session is a member's state for one requester. Any message from the requester renews the session.
// When the session times out, all of its grants and requests end (R10).
type session struct {
	timer
	key sessionKey
	// The session number, which rises with each new session.
	number uint64
	// No grant of the session ends after a shorter silence than this (R10, R72).
	timeout Duration
	// The latest send time received, on the requester's clock.
	sent Instant
	// When the value in sent was received, on the member's clock.
	sentAt    Instant
	lastHeard Instant // When the requester last sent any message.
	openedAt  Instant // When the session began.
	// The send time of this member's latest KeepAliveAck that the requester has confirmed. It
	// proves that the requester was running after that time.
	echoed Instant
	// The connection has ended, so the requester may be dead.
	disconnected bool
	directory    uint64 // The directory ID of the requester, or zero if it has none.
	// A lock was left free because this requester was waiting for it but was silent (R2).
	skipped bool
	// The requester has shut down, and its delayed messages are ignored (R15).
	goodbye bool
	// The checkpoint has omitted the session's grants, so the session must not be renewed (R46).
	omitted       bool
	client        bool                      // The requester was not a voter when the session began.
	wantsMajority bool                      // The requester asks for the majority fallback.
	reclaimedVote bool                      // The requester has reclaimed a vote for the majority (R13).
	requests      map[string]*queuedRequest // The granted or queued requests, by their names.
	watches       map[string]Instant        // When the watch of each watched lock expires (R61).
	unchecked     []string                  // The requests that findEnded has yet to check, oldest first.
	// ended holds the counter of the latest ended request of each lock, so that a delayed Request
	// is ignored (R3). New entries go into ended[0], which periodically replaces ended[1].
	ended     [2]map[string]uint64
	rotatedAt Instant     // When ended[0] last replaced ended[1].
	limits    adminLimits // The rate limits for admin messages (R36).
}

// maxEnded bounds the number of ended request IDs in each of the two maps of session.ended.
const maxEnded = 512

// hasEnded reports whether the session remembers that the given request ID has ended.
func (s *session) hasEnded(n *member, lock string, id uint64) bool {
	s.rotateEnded(n)
	remembered := s.ended[0][lock] == id || s.ended[1][lock] == id
	return id != 0 && remembered
}

// rememberEnded remembers an ended ID for a while, so that a Request that was overtaken by its own
// Release is ignored (R3). This is only an optimization. If such a Request is granted, its sender
// releases it again.
func (s *session) rememberEnded(n *member, lock string, id uint64) {
	s.rotateEnded(n)
	if s.ended[0] == nil {
		s.ended[0] = make(map[string]uint64)
	}
	s.ended[0][lock] = id
}

// rotateEnded drops the older generation of ended IDs when the newer generation is old or full. A
// busy session reuses the memory of the older generation, and an idle session frees it. No ID
// outlasts two periods, so a wrong Release does not block a request for longer than that.
func (s *session) rotateEnded(n *member) {
	switch period := n.env.timing.rememberEnded; {
	case n.env.now >= s.rotatedAt.Add(2*period):
		s.ended[0] = nil
		s.ended[1] = nil
		s.rotatedAt = n.env.now
	case len(s.ended[0]) >= maxEnded:
		clear(s.ended[1])
		s.ended[0], s.ended[1] = s.ended[1], s.ended[0]
		s.rotatedAt = n.env.now
	case n.env.now >= s.rotatedAt.Add(period):
		s.ended[1] = s.ended[0]
		s.ended[0] = nil
		s.rotatedAt = s.rotatedAt.Add(period)
	}
}

// sessionTable indexes the sessions of a member.
type sessionTable struct {
	env *environment

	byKey         map[sessionKey]*session
	byName        map[string][]*session // The sessions of each node name, oldest first.
	clients       int                   // The number of sessions that belong to clients.
	sessionNumber uint64                // The latest session number.

	clientRequests int // The number of requests in the sessions of clients.
}

// maxIncarnations bounds the sessions of one node name. This many of the node's processes can crash
// with a grant within one session timeout before a new one is refused.
const maxIncarnations = 32

// roomFor reports whether there is room for another session of the named node (R32). Members do not
// count against the limit for clients, so clients cannot crowd them out.
func (st *sessionTable) roomFor(name string) bool {
	if len(st.byName[name]) >= maxIncarnations {
		return false
	}
	return st.env.peer(name) != nil || st.hasRoomForClient()
}

func (st *sessionTable) hasRoomForClient() bool { return st.clients < st.env.cfg.Limits.Clients }

// These constants limit the requests of clients at one member, as multiples of Limits.Calls (R32).
const (
	callsPerClient    = 2  // All processes of one name. A restarted client needs room beside its predecessor.
	callsOfAllClients = 10 // All clients together. A shared certificate permits any number of names.
)

// maxRequestsPerLock is the number of requests for one lock at which a member refuses those of
// clients (R32). Only the requests of readers can reach it. The work for one request grows with the
// number of requests for its lock.
const maxRequestsPerLock = 8 * MaxShares

// refusal returns the reason why a session may not have another request, or zero (R32).
//
// A holder may need another grant to keep its lease, so each limit has a reserve of the same size
// for holders. The reserve is bounded for clients, because nothing proves that they hold the lock.
func (mb *member) refusal(s *session, m *Message) NotReadyReason {
	scale := 1
	if m.Holding {
		scale = 2
	}
	calls := scale * mb.env.cfg.Limits.Calls
	switch {
	case m.Holding && !s.client:
	case len(s.requests) >= calls:
		return ReasonTooManyRequests
	case !s.client:
	case mb.sessions.requestsOf(s.key.name) >= callsPerClient*calls:
		return ReasonTooManyRequests
	case mb.sessions.clientRequests >= callsOfAllClients*calls:
		return ReasonQueueFull
	case mb.requestsFor(grantedAs(m.Lock)) >= scale*maxRequestsPerLock:
		return ReasonQueueFull
	}
	return 0
}

// requestsFor returns the number of granted and waiting requests for a lock.
func (mb *member) requestsFor(lock string) int {
	if l := mb.locks[lock]; l != nil {
		return len(l.grants) + len(l.queue)
	}
	return 0
}

// requestsOf returns the number of requests in all sessions of the named node.
func (st *sessionTable) requestsOf(name string) (count int) {
	for _, s := range st.byName[name] {
		count += len(s.requests)
	}
	return count
}

// addRequest adds a request to its session.
func (st *sessionTable) addRequest(q *queuedRequest) {
	q.session.requests[q.name] = q
	if q.session.client {
		st.clientRequests++
	}
}

// removeRequest removes a request from its session.
func (st *sessionTable) removeRequest(q *queuedRequest) {
	delete(q.session.requests, q.name)
	if q.session.client {
		st.clientRequests--
	}
}

// openSession adds a session and starts its timeout.
func (st *sessionTable) openSession(key sessionKey, number uint64, lastHeard Instant) *session {
	s := &session{
		key:       key,
		number:    number,
		timeout:   st.env.timing.sessionTimeout,
		lastHeard: lastHeard,
		openedAt:  lastHeard,
		requests:  make(map[string]*queuedRequest),
		client:    st.env.peer(key.name) == nil,
	}
	st.byKey[key] = s
	st.byName[key.name] = append(st.byName[key.name], s)
	if s.client {
		st.clients++
	}
	st.env.timers.set(s, lastHeard.Add(s.timeout))
	return s
}

// forgetSession removes a session whose requests have already ended.
func (st *sessionTable) forgetSession(s *session) {
	delete(st.byKey, s.key)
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

// isSuperseded reports whether a session may consist only of late messages from a dead process
// (R12). That is the case if a higher incarnation of the node is known, and the requester has not
// confirmed receiving anything that this member sent during the session.
func (st *sessionTable) isSuperseded(s *session) bool {
	higher := func(o *session) bool { return o.directory == s.directory && o.key.inc.Compare(s.key.inc) > 0 }
	return s.echoed < s.openedAt && slices.ContainsFunc(st.byName[s.key.name], higher)
}

// rival returns the highest other incarnation that is provably running with the name and the
// directory of s (R30). The proof is that the other incarnation has confirmed a reply that this
// member sent after s began.
//
// Late messages alone prove nothing. Suppose that a node runs as incarnation 9 with a fast wall
// clock, and restarts as incarnation 5 with a correct one. Messages from 9 may still arrive, but
// none of them can echo what this member sent after it first heard from 5.
func (st *sessionTable) rival(s *session) Incarnation {
	var highest Incarnation
	for _, o := range st.byName[s.key.name] {
		running := o.echoed > s.openedAt
		if o != s && o.directory == s.directory && !o.goodbye && running && o.key.inc.Compare(highest) > 0 {
			highest = o.key.inc
		}
	}
	return highest
}

// runsTwice reports whether two processes under a name have each confirmed a reply that this member
// sent after it first heard from the other one.
func (st *sessionTable) runsTwice(name string) bool {
	same := st.byName[name]
	return slices.ContainsFunc(same, func(a *session) bool {
		return slices.ContainsFunc(same, func(b *session) bool {
			return a != b && a.echoed > b.openedAt && b.echoed > a.openedAt
		})
	})
}

// renewSession renews and returns the session of a message's sender. It returns nil if the message
// is refused or dropped.
func (mb *member) renewSession(m *Message) *session {
	switch {
	case !mb.env.grantsTo(m.From):
		mb.refuse(m, ReasonNotMember)
		return nil
	case !m.Type.opensSession() && !mb.addressed(m): // R11: the message is for a stale incarnation.
		return nil
	}
	s := mb.findOrOpenSession(m)
	if s == nil {
		mb.refuse(m, ReasonTooManySessions)
		return nil
	}
	if s.goodbye || s.omitted { // R15, R46: the session has ended, or has lost its grants.
		return nil
	}
	s.lastHeard = mb.env.now
	s.disconnected = false
	s.directory = m.Directory
	// Remember the requester's highest send time, which replies echo. A lower send time is accepted
	// eventually, so that one wrong value does not persist.
	if m.Sent >= s.sent || mb.env.now >= s.sentAt.Add(mb.env.timing.staleAfter) {
		s.sent = m.Sent
		s.sentAt = mb.env.now
	}
	return s
}

// findOrOpenSession returns the session of a message's sender, and opens one with a new number if
// there is none (R10). It returns nil if there is no room (R32).
//
// To make room, it removes the node's sessions that have said Goodbye. If the node is at its limit,
// it also ends the node's sessions that have no grant. A process that is still running simply
// repeats its requests.
func (mb *member) findOrOpenSession(m *Message) *session {
	key := sessionKey{m.From, m.FromIncarnation}
	if s := mb.sessions.byKey[key]; s != nil {
		return s
	}
	full := len(mb.sessions.byName[key.name]) >= maxIncarnations
	for _, s := range slices.Clone(mb.sessions.byName[key.name]) {
		if full && s.grants() == nil {
			mb.endSession(s, EndSuperseded)
			s.goodbye = true
		}
		if s.goodbye {
			mb.env.timers.stop(s)
			mb.sessions.forgetSession(s)
		}
	}
	if !mb.sessions.roomFor(key.name) { // R32: the number of sessions is limited.
		return nil
	}
	mb.sessions.sessionNumber++
	return mb.sessions.openSession(key, mb.sessions.sessionNumber, mb.env.now)
}

// checkSession ends a session or the grants that have timed out (R10, R72). Messages do not reset
// the session's timer, so the timer is rescheduled here if the requester has been heard since.
func (mb *member) checkSession(s *session) {
	if !s.goodbye {
		if mb.env.now < s.lastHeard.Add(mb.env.timing.sessionTimeout) {
			s.rotateEnded(mb)
			mb.endSilentGrants(s)
			mb.env.timers.set(s, s.lastHeard.Add(s.timeout))
			return
		}
		mb.holderLog.sessionTimedOut(s)
		mb.endSession(s, EndExpired)
	}
	mb.sessions.forgetSession(s)
}

// endSession ends all grants and requests of a session, and stops counting its requester as one
// that needs the majority fallback.
func (mb *member) endSession(s *session, end EndReason) {
	mb.endRequests(s.allRequests(), end)
	s.ended = [2]map[string]uint64{}
	mb.watchTable.endWatches(s)
	s.unchecked = nil
	mb.setVoteRequest(s, false)
}

// endRequests ends requests of one session, which must be sorted by name. Several of them may be
// for one lock. All end before any waiter is granted or notified, so that nothing is sent about
// them.
func (mb *member) endRequests(requests []*queuedRequest, end EndReason) {
	var names []string
	for _, q := range requests {
		names = append(names, q.name)
		mb.emitEnded(q, end)
		mb.remove(q)
	}
	for _, name := range locksOf(names) {
		if l := mb.locks[name]; l != nil {
			mb.grantNext(l)
		}
	}
}

// locksOf replaces the sorted names of requests by those of their locks. It lists a lock only once,
// because work that scans a long queue must not be repeated for each reader.
func locksOf(names []string) []string {
	for i, name := range names {
		names[i] = grantedAs(name)
	}
	return slices.Compact(names)
}

// grants returns the granted requests of a session, sorted by name.
func (s *session) grants() []*queuedRequest { return s.requestsWhere((*queuedRequest).isGranted) }

// allRequests returns the granted and waiting requests of a session, sorted by name.
func (s *session) allRequests() []*queuedRequest {
	return s.requestsWhere(func(*queuedRequest) bool { return true })
}

// requestsWhere returns the selected requests of a session, sorted by name.
func (s *session) requestsWhere(selected func(*queuedRequest) bool) []*queuedRequest {
	var found []*queuedRequest
	for _, name := range keysWhere(s.requests, selected) {
		found = append(found, s.requests[name])
	}
	return found
}

// handleKeepAlive acknowledges a KeepAlive.
func (mb *member) handleKeepAlive(s *session, p *peer, m *Message) {
	latest := m.Sent == s.sent // A KeepAlive that arrives out of order is outdated.
	if latest {
		mb.setVoteRequest(s, m.NeedMajority)
	}
	if m.ToIncarnation == mb.env.inc {
		s.echoed = m.Echo
	}
	if m.Overloaded && p == nil { // A voter reports its own condition.
		mb.env.overload.clientsUntil = mb.env.now.Add(mb.env.timing.keepAliveIdle)
	}
	mb.reply(s, &Message{
		Type:          MsgKeepAliveAck,
		Rival:         mb.sessions.rival(s),
		UnreachableAt: mb.unreachableAddr(p),
		Sent:          mb.env.now,
		Wall:          mb.env.clock.wallTime(mb.env.now),
		AcceptsTokens: mb.highWater.acceptsTokens(),
		HighWater:     mb.highWater.highest,
		Condition:     mb.condition(),
	})
	if latest && !mb.starting {
		mb.findEnded(s, m.Requests)
	}
}

// maxRepeated bounds the replies that one KeepAlive makes a member repeat (R8). They fit into the
// send queue of a connection, so they do not displace the replies that renew leases.
const maxRepeated = 256

// findEnded repeats the replies to some requests of a session, if the session has more requests
// than its requester expects (R8). The requester releases those that have ended. Unlike a Validate,
// a repeated Grant needs no answer from a holder, and does not make its lock contended (R52).
//
// The newest requests come first, because most old ones belong to long leases.
func (mb *member) findEnded(s *session, expected uint32) {
	if uint32(len(s.requests)) <= expected {
		s.unchecked = nil
		return
	}
	if len(s.unchecked) == 0 {
		s.unchecked = sortedKeys(s.requests)
		slices.SortStableFunc(s.unchecked, func(a, b string) int {
			return cmp.Compare(s.requests[a].id, s.requests[b].id)
		})
	}
	rest := max(0, len(s.unchecked)-maxRepeated)
	for _, name := range s.unchecked[rest:] {
		switch q := s.requests[name]; {
		case q == nil:
		case q.isGranted():
			mb.sendGrant(q, 0)
		default:
			mb.sendQueued(q.lock, q)
		}
	}
	s.unchecked = s.unchecked[:rest]
}

// unreachableAddr detects a member whose KeepAlives arrive but which does not reply to this node.
// That member cannot notice the problem itself, so it is sent the address that this node dials. The
// result is empty if the member does reply.
func (mb *member) unreachableAddr(p *peer) string {
	if p == nil || p.id == mb.env.self {
		return ""
	}
	since := mb.env.now.Sub(p.lastKeepAlive)
	hasReplied := p.lastAckSent != 0 || p.client
	switch {
	// On a network without delay, a reply arrives in the same instant as a KeepAlive.
	case p.lastReply > p.lastKeepAlive, p.lastReply == p.lastKeepAlive && hasReplied:
		p.unreachableFor = 0
	// After a longer gap between KeepAlives, both directions were down.
	case since <= 2*mb.env.timing.keepAliveIdle:
		// Do not count the time of a lost KeepAlive, because this node's messages may have been
		// lost too.
		p.unreachableFor += min(since, mb.env.timing.keepAliveIdle)
	}
	p.lastKeepAlive = mb.env.now
	if p.unreachableFor < mb.env.timing.unreachable {
		return ""
	}
	return cmp.Or(p.addr, p.name)
}

// mayBlockOthers reports whether a request has a grant for which another request may be waiting.
func (mb *member) mayBlockOthers(q *queuedRequest) bool {
	hasRelated := q.lock.parsed.Role == RoleSlot || len(mb.lockNames[q.lock.name]) > 0
	mayHaveWaiters := len(q.lock.queue) > 0 || hasRelated
	return q.isGranted() && mayHaveWaiters
}

// handleDisconnect flags the sessions of a node whose connections have ended. Its grants stay,
// because the node may still be running. The next waiter for each of its locks is notified at once,
// so that the waiter can try other members (R21). The remaining waiters find out when they retry,
// or when they are next.
func (mb *member) handleDisconnect(name string) {
	for _, s := range mb.sessions.byName[name] {
		s.disconnected = true
		sameLock := func(a, b *queuedRequest) bool { return a.lock == b.lock }
		for _, q := range slices.CompactFunc(s.requestsWhere(mb.mayBlockOthers), sameLock) {
			if l := q.lock; len(l.queue) > 0 {
				mb.sendQueued(l, l.queue[max(0, mb.nextLive(l))])
			}
			for l := range mb.related(q.lock) {
				if w := mb.conflictingWaiter(l, q); w != nil {
					mb.sendQueued(l, w)
				}
			}
		}
	}
}
