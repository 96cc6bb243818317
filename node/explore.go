package node

import (
	"math"
	"slices"

	"github.com/treequorum/dmutex/node/internal/mutant"
	"github.com/treequorum/dmutex/quorum"
)

// Clone returns a deep copy, for a search that follows several futures of one node.
// What the last calls left to send must have been taken. Only packages below node can
// make a Key.
func (n *Node) Clone(mutant.Key) *Node {
	c := new(Node)
	*c = *n
	c.link()
	c.out, c.inbox, c.free, c.marked = Output{}, nil, nil, nil
	c.lists = slices.Clone(n.lists)
	c.nearest, c.values = slices.Clone(n.nearest), slices.Clone(n.values)
	c.validity.resize(len(n.peers))
	c.peers = slices.Clone(n.peers)
	for i := range c.peers {
		p := &c.peers[i]
		p.previous, p.grants, p.treeVote, p.majorityVote = slices.Clone(p.previous), slices.Clone(p.grants), slices.Clone(p.treeVote), slices.Clone(p.majorityVote)
		p.window.backlog = slices.Clone(p.window.backlog)
		for j := range p.previous {
			p.previous[j].Grants = slices.Clone(p.previous[j].Grants)
		}
	}
	c.timers.heap = make([]*timer, len(n.timers.heap))
	c.relinkTimer(&c.peerTimer)
	c.relinkTimer(&c.quarantine)
	c.relinkTimer(&c.highWater)
	c.highWater.byLock, c.highWater.order = cloneMap(n.highWater.byLock, identity), slices.Clone(n.highWater.order)
	c.cloneMember(n)
	c.cloneRequester(n)
	return c
}

// relinkTimer sets a timer of the copy into the place in the heap that it has in the original.
func (n *Node) relinkTimer(owner timerOwner) {
	t := owner.slot()
	if t.owner != nil { // was set at some time
		t.owner = owner
	}
	if t.pos > 0 {
		n.timers.heap[t.pos-1] = t
	}
}

func (n *Node) cloneMember(from *Node) {
	n.sessions = make(map[sessionKey]*session, len(from.sessions))
	for _, t := range from.timers.heap { // every session has a timer
		if s, ok := t.owner.(*session); ok {
			d := new(session)
			*d = *s
			d.requests = cloneMap(s.requests, func(q *queuedRequest) *queuedRequest { f := *q; f.session = d; return &f })
			d.ended = [2]map[string]uint64{cloneMap(s.ended[0], identity), cloneMap(s.ended[1], identity)}
			n.relinkTimer(d)
			n.sessions[d.key] = d
		}
	}
	n.byName = cloneMap(from.byName, func(same []*session) []*session {
		d := make([]*session, len(same))
		for i, s := range same {
			d[i] = n.sessions[s.key]
		}
		return d
	})
	n.locks = cloneMap(from.locks, func(l *lockState) *lockState {
		d := new(lockState)
		*d = *l
		entry := func(q *queuedRequest) *queuedRequest { return n.sessions[q.session.key].requests[l.name] }
		if d.grant != nil {
			d.grant = entry(l.grant)
		}
		d.queue = slices.Clone(l.queue)
		for i, q := range l.queue {
			d.queue[i] = entry(q)
		}
		n.relinkTimer(d)
		return d
	})
}

func (n *Node) cloneRequester(from *Node) {
	n.callers.byID = make(map[CallID]*caller, len(from.callers.byID))
	n.requests, n.cache.streaks = slices.Clone(from.requests), cloneMap(from.cache.streaks, identity)
	n.locals = cloneMap(from.locals, func(l *localLock) *localLock {
		d := new(localLock)
		*d = *l
		call := func(c *caller) *caller { e := *c; e.local = d; n.callers.byID[e.id] = &e; return &e }
		d.queue = slices.Clone(l.queue)
		for i, c := range l.queue {
			d.queue[i] = call(c)
		}
		if l.lease != nil {
			d.lease = call(l.lease)
		}
		r := new(request)
		*r = *l.req
		r.local, r.progress, r.yields = d, slices.Clone(l.req.progress), cloneMap(l.req.yields, identity)
		n.relinkTimer(r)
		d.req, n.requests[r.index] = r, r
		return d
	})
}

// cloneMap copies a map; nil stays nil.
func cloneMap[V any](m map[string]V, twin func(V) V) map[string]V {
	if m == nil {
		return nil
	}
	c := make(map[string]V, len(m))
	for _, k := range sortedKeys(m) {
		c[k] = twin(m[k])
	}
	return c
}

func identity[V any](v V) V { return v }

// ValidGrants returns the members whose grants for the lock this node would count at now,
// and the timestamp of its request. It is zero when the node has no request.
func (n *Node) ValidGrants(_ mutant.Key, now Instant, lock string) (quorum.Set, Timestamp) {
	l := n.locals[lock]
	if l == nil || l.req == nil {
		return quorum.Set{}, 0
	}
	return n.validity.validGrants(l.req, now), l.req.time
}

// HasRequest reports whether this member has a request of that node and timestamp for the
// lock, granted or queued.
func (n *Node) HasRequest(_ mutant.Key, lock, name string, time Timestamp) bool {
	l := n.locks[lock]
	if l == nil {
		return false
	}
	is := func(q *queuedRequest) bool { return q.time == time && q.session.key.name == name }
	return l.grant != nil && is(l.grant) || slices.ContainsFunc(l.queue, is)
}

// NextExpiry returns when this member will next end a session, or its quarantine, if it hears
// nothing more.
func (n *Node) NextExpiry(mutant.Key) Instant {
	end := Instant(math.MaxInt64)
	if n.quarantined {
		end = n.quarantine.at
	}
	for _, t := range n.timers.heap {
		if s, ok := t.owner.(*session); ok && !s.goodbye {
			end = min(end, s.lastHeard.Add(n.timing.sessionTimeout))
		}
	}
	return end
}

// Named returns the lists that this member names (R37).
func (n *Node) Named(mutant.Key) *Lists { return n.spelled }
