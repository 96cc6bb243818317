package node

import (
	"math/bits"
	"slices"
)

// Checkpoint is what a node needs to go on in another process as if it had only stood still (R46).
// restart.go has the rules; this file has the format.
//
// A driver stores it as JSON, and other versions read it. So the name of a field, and its meaning,
// never change, and a new field must be one that a reader can do without.
type Checkpoint struct {
	Name        string
	Fingerprint uint64
	Standalone  bool
	Members     []string // its own list
	Incarnation Incarnation
	Stopped     Instant
	Clock       Timestamp
	Agreed      int64
	Counter     uint64

	Lists    []savedList
	Peers    []savedPeer
	Member   savedMember
	Requests []savedRequest
}

// The fields below are those of the same name in list, peer, member, session, entry, request, ask and caller.

type savedList struct {
	Names []string
	Bit   listSet
	Named Instant
	Old   bool
}

type savedPeer struct {
	Name, Addr             string
	Inc                    Incarnation
	Session                uint64
	Grants, Tree, Majority terms
	Previous               []previousIncarnation
	RoundTrip              Duration
	Wall                   int64
}

type savedMember struct {
	Started, Quarantine, YoungUntil Instant
	SessionNumber, GrantNumber      uint64
	Names, Former                   listSet
	TookUp, RefusesUntil            Instant
	Voted                           Vote
	VotedAt                         Instant
	HighWaterKnown                  bool
	HighWater, HighWaterRound       uint64
	Sessions                        []savedSession // those with a grant
}

type savedSession struct {
	Name                              string
	Inc                               Incarnation
	Number                            uint64
	Sent, LastHeard, OpenedAt, Echoed Instant
	WantsMajority                     bool
	Grants                            []savedGrant
}

type savedGrant struct {
	Lock, Label string
	PID         int `json:",omitzero"`
	ID, Number  uint64
	Time        Timestamp
	Holding     bool
	Since       Instant
}

type savedRequest struct {
	Lock  string
	Time  Timestamp
	Queue []savedCaller
	Lease *savedLease // nil: it waited
}

type savedLease struct {
	ID              uint64
	Caller          savedCaller
	Until           Instant
	By              listSet
	Proposed, Token uint64
	Progress        map[string]savedProgress // by member
}

type savedProgress struct {
	Number, Session, HighWater, Yielded uint64      `json:",omitzero"`
	Inc, YieldedInc                     Incarnation `json:",omitzero"`
}

type savedCaller struct {
	ID                             CallID
	Label                          string
	PID                            int `json:",omitzero"`
	LongHold, Watch                bool
	CalledAt, Since, DetachedUntil Instant
}

// Grants returns how many grants of its member it has.
func (m *Checkpoint) Grants() int {
	count := 0
	for _, s := range m.Member.Sessions {
		count += len(s.Grants)
	}
	return count
}

// Deadlines returns the leases that it has, and until when each of them lasts (R49).
func (m *Checkpoint) Deadlines() map[CallID]Instant {
	deadlines := make(map[CallID]Instant)
	for _, r := range m.Requests {
		if r.Lease != nil {
			deadlines[r.Lease.Caller.ID] = r.Lease.Until
		}
	}
	return deadlines
}

// valid reports whether a node can be built from it.
func (m *Checkpoint) valid() bool {
	var all Lists
	var known listSet
	for _, l := range m.Lists {
		if bits.OnesCount16(uint16(l.Bit&^known)) != 1 || l.Bit&known != 0 {
			return false
		}
		all.Names, known = append(all.Names, l.Names), known|l.Bit
	}
	return all.valid() && all.fit() && known.includes(m.Member.Names) && m.distinct() &&
		(all.has(m.Members) || !slices.Contains(m.Members, m.Name)) &&
		slices.EqualFunc(all.Everybody(), m.Peers, func(name string, p savedPeer) bool { return name == p.Name })
}

// distinct reports whether it has each session, grant, request and call once.
func (m *Checkpoint) distinct() bool {
	type granted string
	seen, count := make(map[any]bool), 0
	add := func(key any) { seen[key], count = true, count+1 }
	for _, s := range m.Member.Sessions {
		add(sessionKey{s.Name, s.Inc})
		for _, g := range s.Grants {
			add(granted(g.Lock))
		}
	}
	for _, r := range m.Requests {
		add(r.Lock)
		for _, c := range r.Queue {
			add(c.ID)
		}
		if r.Lease != nil {
			add(r.Lease.Caller.ID)
		}
	}
	return len(seen) == count
}

func (sh *shared) saveShared() *Checkpoint {
	cp := &Checkpoint{
		Name: sh.cfg.Name, Fingerprint: sh.fingerprint, Standalone: sh.cfg.Standalone, Members: sh.cfg.Members,
		Incarnation: sh.inc, Stopped: sh.now, Clock: sh.clock, Agreed: sh.agreedOffset,
	}
	for _, l := range sh.lists {
		cp.Lists = append(cp.Lists, savedList{l.names, l.bit, l.named, l.old})
	}
	for i := range sh.peers {
		p := &sh.peers[i]
		cp.Peers = append(cp.Peers, savedPeer{
			Name: p.name, Addr: p.addr, Inc: p.inc, Session: p.session, Grants: p.grants, Tree: p.treeVote, Majority: p.majorityVote,
			Previous: p.previous, RoundTrip: p.roundTrip, Wall: p.wallOffset,
		})
	}
	return cp
}

func (n *Node) loadShared(cp *Checkpoint) {
	n.clock, n.agreedOffset = cp.Clock, cp.Agreed
	for _, saved := range cp.Lists {
		l := newList(saved.Names, saved.Bit, saved.Named)
		l.old = saved.Old
		n.lists = append(n.lists, l)
	}
	n.renumber()
	for i := range cp.Peers {
		p, s := &n.peers[i], &cp.Peers[i]
		p.addr, p.inc, p.session, p.lastMessage, p.roundTrip, p.wallOffset = s.Addr, s.Inc, s.Session, cp.Stopped, s.RoundTrip, s.Wall
		p.grants, p.treeVote, p.majorityVote, p.previous = s.Grants, s.Tree, s.Majority, s.Previous
	}
	if slices.Contains(cp.Members, cp.Name) {
		n.own = n.find(cp.Members).bit
	}
	n.name(n.own | cp.Member.Names)
	n.tellLists()
}

// saveMember leaves out what a member may forget at any time: queues, sessions without a grant, ended ids,
// and floors one by one.
func (mb *member) saveMember() savedMember {
	m := savedMember{
		Started: mb.started, Quarantine: mb.quarantine.at, YoungUntil: mb.youngUntil, SessionNumber: mb.sessionNumber, GrantNumber: mb.grantNumber,
		Names: mb.names, Former: mb.former, TookUp: mb.tookUp, RefusesUntil: mb.refusesUntil, Voted: mb.voted, VotedAt: mb.votedAt,
		HighWaterKnown: mb.highWater.known, HighWater: mb.highWater.highest, HighWaterRound: mb.highWater.round,
	}
	for _, name := range sortedKeys(mb.byName) {
		for _, s := range mb.byName[name] {
			var grants []savedGrant
			for _, l := range mb.grantedTo(s) {
				q := l.grant
				grants = append(grants, savedGrant{Lock: l.name, Label: q.info.label, PID: q.info.pid, ID: q.id, Number: l.number, Time: q.time, Holding: q.holding, Since: l.since})
			}
			if grants != nil {
				m.Sessions = append(m.Sessions, savedSession{
					Name: name, Inc: s.key.inc, Number: s.number, Sent: s.sent, LastHeard: s.lastHeard, OpenedAt: s.openedAt, Echoed: s.echoed,
					WantsMajority: s.wantsMajority, Grants: grants,
				})
			}
		}
	}
	return m
}

func (mb *member) loadMember(m *savedMember, stopped Instant) {
	mb.started, mb.quarantine.at, mb.youngUntil, mb.sessionNumber, mb.grantNumber = m.Started, m.Quarantine, m.YoungUntil, m.SessionNumber, m.GrantNumber
	mb.former, mb.tookUp, mb.refusesUntil, mb.voted, mb.votedAt = m.Former&mb.names, m.TookUp, m.RefusesUntil, m.Voted, m.VotedAt
	mb.highWater.known, mb.highWater.round = m.HighWaterKnown, m.HighWaterRound
	mb.highWater.raise(m.HighWater)
	if mb.quarantined = m.Quarantine > stopped; mb.quarantined {
		mb.timers.set(&mb.quarantine, m.Quarantine)
	} else if mb.isMember() {
		mb.timers.set(&mb.highWater, mb.now)
	}
	for _, saved := range m.Sessions {
		s := mb.openSession(sessionKey{saved.Name, saved.Inc}, saved.Number, saved.LastHeard)
		s.sent, s.sentAt, s.openedAt, s.echoed, s.resumed = saved.Sent, saved.LastHeard, saved.OpenedAt, saved.Echoed, true
		mb.setVoteRequest(s, saved.WantsMajority)
		for _, g := range saved.Grants {
			q := &queuedRequest{session: s, id: g.ID, time: g.Time, holding: g.Holding, info: callerInfo{g.Label, g.PID}, queuedAt: g.Since}
			s.requests[g.Lock] = q
			mb.locks[g.Lock] = &lockState{name: g.Lock, grant: q, grantState: grantState{number: g.Number, since: g.Since}}
		}
	}
}

func (rq *requester) saveLease(r *request) *savedLease {
	h := &savedLease{
		ID: r.id.Counter, Caller: r.local.lease.save(), Until: rq.validity.leaseDeadlines(r).until, Proposed: r.proposed, Progress: make(map[string]savedProgress),
	}
	h.By = r.by // which held has set
	if r.local.commit.done {
		h.Token = r.local.commit.token
	}
	save := func(name string, pr progress) {
		h.Progress[name] = savedProgress{Number: pr.number, Session: pr.session, HighWater: pr.highWater, Yielded: pr.yielded, Inc: pr.inc, YieldedInc: pr.yieldedInc}
	}
	for _, name := range sortedKeys(r.yields) {
		save(name, r.yields[name])
	}
	for i := range r.progress {
		save(rq.peers[i].name, r.progress[i])
	}
	return h
}

// loadRequest restores a request. One that was waiting gets a new id, and keeps its timestamp (R50).
func (rq *requester) loadRequest(saved *savedRequest) {
	l := &localLock{name: saved.Lock}
	rq.locals[l.name] = l
	for _, c := range saved.Queue {
		l.queue = append(l.queue, rq.callers.loadCaller(c, l))
	}
	rq.newRequest(l)
	r, h := l.req, saved.Lease
	r.time = saved.Time
	if h == nil {
		rq.countRule(50)
		return
	}
	l.lease, l.commit = rq.callers.loadCaller(h.Caller, l), tokenCommit{done: h.Token != 0, token: h.Token}
	r.id.Counter, r.promised, r.by, r.proposed, r.announced = h.ID, h.Until, h.By, h.Proposed, true
	rq.setState(r, requestHolding)
	r.yields = make(map[string]progress)
	for _, name := range sortedKeys(h.Progress) {
		s := h.Progress[name]
		pr := progress{number: s.Number, session: s.Session, highWater: s.HighWater, yielded: s.Yielded, inc: s.Inc, yieldedInc: s.YieldedInc, resend: true}
		if p := rq.peer(name); p != nil {
			r.progress[p.id], r.contacted = pr, r.contacted.With(p.id)
		} else {
			r.yields[name] = pr
		}
	}
	r.targets = r.contacted
}

func (c *caller) save() savedCaller {
	return savedCaller{ID: c.id, Label: c.info.label, PID: c.info.pid, LongHold: c.longHold, Watch: c.watch, CalledAt: c.calledAt, Since: c.since, DetachedUntil: c.detachedUntil}
}

func (ct *callTable) loadCaller(s savedCaller, l *localLock) *caller {
	ct.byID[s.ID] = &caller{
		id: s.ID, info: callerInfo{s.Label, s.PID}, longHold: s.LongHold, watch: s.Watch, calledAt: s.CalledAt, since: s.Since, detachedUntil: s.DetachedUntil,
		resumable: true, awaitingClaim: true, local: l,
	}
	return ct.byID[s.ID]
}
