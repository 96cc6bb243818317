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
	Name, Addr            string
	Inc                   Incarnation
	Session               uint64
	Fresh, Tree, Majority terms
	Former                []formerPeer
	RoundTrip             Duration
	Wall                  int64
}

type savedMember struct {
	Started, Quarantine, YoungUntil Instant
	SessionNumber, GrantNumber      uint64
	Names, Former                   listSet
	TookUp, RefusesUntil            Instant
	Voted                           Vote
	VotedAt                         Instant
	FloorsKnown                     bool
	Floor, FloorsRound              uint64
	Sessions                        []savedSession // those with a grant
}

type savedSession struct {
	Name                       string
	Inc                        Incarnation
	Number                     uint64
	Sent, Heard, Began, Proved Instant
	Wish                       bool
	Grants                     []savedGrant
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
	Hold  *savedHold // nil: it waited
}

type savedHold struct {
	ID              uint64
	Lease           savedCaller
	Until           Instant
	By              listSet
	Proposed, Token uint64
	Asks            map[string]savedAsk // by member
}

type savedAsk struct {
	Number, Session, Floor, Yielded uint64      `json:",omitzero"`
	Inc, YieldedInc                 Incarnation `json:",omitzero"`
}

type savedCaller struct {
	ID                CallID
	Label             string
	PID               int `json:",omitzero"`
	LongHold, Watch   bool
	Came, Since, Kept Instant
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
		if r.Hold != nil {
			deadlines[r.Hold.Lease.ID] = r.Hold.Until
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
		if r.Hold != nil {
			add(r.Hold.Lease.ID)
		}
	}
	return len(seen) == count
}

func (n *frame) saveFrame() *Checkpoint {
	m := &Checkpoint{
		Name: n.cfg.Name, Fingerprint: n.fingerprint, Standalone: n.cfg.Standalone, Members: n.cfg.Members,
		Incarnation: n.inc, Stopped: n.now, Clock: n.clock, Agreed: n.agreed,
	}
	for _, l := range n.lists {
		m.Lists = append(m.Lists, savedList{l.names, l.bit, l.named, l.old})
	}
	for i := range n.peers {
		p := &n.peers[i]
		m.Peers = append(m.Peers, savedPeer{
			Name: p.name, Addr: p.addr, Inc: p.inc, Session: p.session, Fresh: p.fresh, Tree: p.tree, Majority: p.majority,
			Former: p.former, RoundTrip: p.roundTrip, Wall: p.wall,
		})
	}
	return m
}

func (n *Node) loadFrame(m *Checkpoint) {
	n.clock, n.agreed = m.Clock, m.Agreed
	for _, saved := range m.Lists {
		l := newList(saved.Names, saved.Bit, saved.Named)
		l.old = saved.Old
		n.lists = append(n.lists, l)
	}
	n.renumber()
	for i := range m.Peers {
		p, s := &n.peers[i], &m.Peers[i]
		p.addr, p.inc, p.session, p.spoke, p.roundTrip, p.wall = s.Addr, s.Inc, s.Session, m.Stopped, s.RoundTrip, s.Wall
		p.fresh, p.tree, p.majority, p.former = s.Fresh, s.Tree, s.Majority, s.Former
	}
	if slices.Contains(m.Members, m.Name) {
		n.own = n.find(m.Members).bit
	}
	n.name(n.own | m.Member.Names)
	n.tellLists()
}

// saveMember leaves out what a member may forget at any time: queues, sessions without a grant, ended ids,
// and floors one by one.
func (n *member) saveMember() savedMember {
	m := savedMember{
		Started: n.started, Quarantine: n.quarantine.at, YoungUntil: n.youngUntil, SessionNumber: n.sessionNumber, GrantNumber: n.grantNumber,
		Names: n.names, Former: n.former, TookUp: n.tookUp, RefusesUntil: n.refusesUntil, Voted: n.voted, VotedAt: n.votedAt,
		FloorsKnown: n.floors.known, Floor: n.floors.highest, FloorsRound: n.floors.round,
	}
	for _, name := range sortedKeys(n.named) {
		for _, s := range n.named[name] {
			var grants []savedGrant
			for _, l := range n.grantedTo(s) {
				e := l.grant
				grants = append(grants, savedGrant{Lock: l.name, Label: e.info.label, PID: e.info.pid, ID: e.id, Number: l.number, Time: e.time, Holding: e.holding, Since: l.since})
			}
			if grants != nil {
				m.Sessions = append(m.Sessions, savedSession{
					Name: name, Inc: s.key.inc, Number: s.number, Sent: s.sent, Heard: s.heard, Began: s.began, Proved: s.proved,
					Wish: s.wish, Grants: grants,
				})
			}
		}
	}
	return m
}

func (n *member) loadMember(m *savedMember, stopped Instant) {
	n.started, n.quarantine.at, n.youngUntil, n.sessionNumber, n.grantNumber = m.Started, m.Quarantine, m.YoungUntil, m.SessionNumber, m.GrantNumber
	n.former, n.tookUp, n.refusesUntil, n.voted, n.votedAt = m.Former&n.names, m.TookUp, m.RefusesUntil, m.Voted, m.VotedAt
	n.floors.known, n.floors.round = m.FloorsKnown, m.FloorsRound
	n.floors.raise(m.Floor)
	if n.quarantined = m.Quarantine > stopped; n.quarantined {
		n.timers.set(&n.quarantine, m.Quarantine)
	} else if n.isMember() {
		n.timers.set(&n.floors, n.now)
	}
	for _, saved := range m.Sessions {
		s := n.openSession(sessionKey{saved.Name, saved.Inc}, saved.Number, saved.Heard)
		s.sent, s.sentAt, s.began, s.proved, s.resumed = saved.Sent, saved.Heard, saved.Began, saved.Proved, true
		n.setWish(s, saved.Wish)
		for _, g := range saved.Grants {
			e := &entry{session: s, id: g.ID, time: g.Time, holding: g.Holding, info: callerInfo{g.Label, g.PID}, came: g.Since}
			s.entries[g.Lock] = e
			n.locks[g.Lock] = &lockState{name: g.Lock, grant: e, granted: granted{number: g.Number, since: g.Since}}
		}
	}
}

func (n *requester) saveHold(r *request) *savedHold {
	h := &savedHold{
		ID: r.id.Counter, Lease: r.local.lease.save(), Until: n.held(r).until, Proposed: r.proposed, Asks: make(map[string]savedAsk),
	}
	h.By = r.by // which held has set
	if r.local.commit.done {
		h.Token = r.local.commit.token
	}
	save := func(name string, a ask) {
		h.Asks[name] = savedAsk{Number: a.number, Session: a.session, Floor: a.floor, Yielded: a.yielded, Inc: a.inc, YieldedInc: a.yieldedInc}
	}
	for _, name := range sortedKeys(r.yields) {
		save(name, r.yields[name])
	}
	for i := range r.asks {
		save(n.peers[i].name, r.asks[i])
	}
	return h
}

// loadRequest restores a request. One that was waiting gets a new id, and keeps its timestamp (R50).
func (n *requester) loadRequest(saved *savedRequest) {
	l := &local{name: saved.Lock}
	n.locals[l.name] = l
	for _, c := range saved.Queue {
		l.queue = append(l.queue, n.loadCaller(c, l))
	}
	n.newRequest(l)
	r, h := l.req, saved.Hold
	r.time = saved.Time
	if h == nil {
		n.fired(50)
		return
	}
	l.lease, l.commit = n.loadCaller(h.Lease, l), commit{done: h.Token != 0, token: h.Token}
	r.id.Counter, r.promised, r.by, r.proposed, r.saidHolding = h.ID, h.Until, h.By, h.Proposed, true
	n.setState(r, requestHolding)
	r.yields = make(map[string]ask)
	for _, name := range sortedKeys(h.Asks) {
		s := h.Asks[name]
		a := ask{number: s.Number, session: s.Session, floor: s.Floor, yielded: s.Yielded, inc: s.Inc, yieldedInc: s.YieldedInc, early: true}
		if p := n.peer(name); p != nil {
			r.asks[p.id], r.asked = a, r.asked.With(p.id)
		} else {
			r.yields[name] = a
		}
	}
	r.want = r.asked
}

func (c *caller) save() savedCaller {
	return savedCaller{ID: c.id, Label: c.info.label, PID: c.info.pid, LongHold: c.longHold, Watch: c.watch, Came: c.came, Since: c.since, Kept: c.pinned}
}

func (n *requester) loadCaller(s savedCaller, l *local) *caller {
	n.calls[s.ID] = &caller{
		id: s.ID, info: callerInfo{s.Label, s.PID}, longHold: s.LongHold, watch: s.Watch, came: s.Came, since: s.Since, pinned: s.Kept,
		livesOn: true, absent: true, local: l,
	}
	return n.calls[s.ID]
}
