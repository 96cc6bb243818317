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
	c.member.frame, c.requester.frame = &c.frame, &c.frame
	c.out, c.inbox, c.free, c.marked = Output{}, nil, nil, nil
	c.lists = slices.Clone(n.lists)
	c.bestFirst, c.values, c.votes = slices.Clone(n.bestFirst), slices.Clone(n.values), slices.Clone(n.votes)
	c.peers = slices.Clone(n.peers)
	for i := range c.peers {
		p := &c.peers[i]
		p.former, p.fresh, p.tree, p.majority = slices.Clone(p.former), slices.Clone(p.fresh), slices.Clone(p.tree), slices.Clone(p.majority)
		p.window.backlog = slices.Clone(p.window.backlog)
		for j := range p.former {
			p.former[j].Fresh = slices.Clone(p.former[j].Fresh)
		}
	}
	c.timers.heap = make([]*timer, len(n.timers.heap))
	c.moved(&c.peerTimer)
	c.moved(&c.quarantine)
	c.moved(&c.floors)
	c.floors.byLock, c.floors.order = twins(n.floors.byLock, same), slices.Clone(n.floors.order)
	c.twinMember(n)
	c.twinRequester(n)
	return c
}

// moved sets a timer of the copy into the place in the heap that it has in the original.
func (n *Node) moved(owner timed) {
	t := owner.place()
	if t.owner != nil { // was set at some time
		t.owner = owner
	}
	if t.pos > 0 {
		n.timers.heap[t.pos-1] = t
	}
}

func (n *Node) twinMember(from *Node) {
	n.sessions = make(map[sessionKey]*session, len(from.sessions))
	for _, t := range from.timers.heap { // every session has a timer
		if s, ok := t.owner.(*session); ok {
			d := new(session)
			*d = *s
			d.entries = twins(s.entries, func(e *entry) *entry { f := *e; f.session = d; return &f })
			d.ended = [2]map[string]uint64{twins(s.ended[0], same), twins(s.ended[1], same)}
			n.moved(d)
			n.sessions[d.key] = d
		}
	}
	n.named = twins(from.named, func(same []*session) []*session {
		d := make([]*session, len(same))
		for i, s := range same {
			d[i] = n.sessions[s.key]
		}
		return d
	})
	n.locks = twins(from.locks, func(l *lockState) *lockState {
		d := new(lockState)
		*d = *l
		entry := func(e *entry) *entry { return n.sessions[e.session.key].entries[l.name] }
		if d.grant != nil {
			d.grant = entry(l.grant)
		}
		d.queue = slices.Clone(l.queue)
		for i, e := range l.queue {
			d.queue[i] = entry(e)
		}
		n.moved(d)
		return d
	})
}

func (n *Node) twinRequester(from *Node) {
	n.calls = make(map[CallID]*caller, len(from.calls))
	n.requests, n.streaks = slices.Clone(from.requests), twins(from.streaks, same)
	n.locals = twins(from.locals, func(l *local) *local {
		d := new(local)
		*d = *l
		call := func(c *caller) *caller { e := *c; e.local = d; n.calls[e.id] = &e; return &e }
		d.queue = slices.Clone(l.queue)
		for i, c := range l.queue {
			d.queue[i] = call(c)
		}
		if l.lease != nil {
			d.lease = call(l.lease)
		}
		r := new(request)
		*r = *l.req
		r.local, r.asks, r.yields = d, slices.Clone(l.req.asks), twins(l.req.yields, same)
		n.moved(r)
		d.req, n.requests[r.index] = r, r
		return d
	})
}

// twins copies a map; nil stays nil.
func twins[V any](m map[string]V, twin func(V) V) map[string]V {
	if m == nil {
		return nil
	}
	c := make(map[string]V, len(m))
	for _, k := range sortedKeys(m) {
		c[k] = twin(m[k])
	}
	return c
}

func same[V any](v V) V { return v }

// ValidGrants returns the members whose grants for the lock this node would count at now,
// and the timestamp of its request. It is zero when the node has no request.
func (n *Node) ValidGrants(_ mutant.Key, now Instant, lock string) (quorum.Set, Timestamp) {
	l := n.locals[lock]
	if l == nil || l.req == nil {
		return quorum.Set{}, 0
	}
	return n.counted(l.req, now), l.req.time
}

// HasRequest reports whether this member has a request of that node and timestamp for the
// lock, granted or queued.
func (n *Node) HasRequest(_ mutant.Key, lock, name string, time Timestamp) bool {
	l := n.locks[lock]
	if l == nil {
		return false
	}
	is := func(e *entry) bool { return e.time == time && e.session.key.name == name }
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
			end = min(end, s.heard.Add(n.tm.session))
		}
	}
	return end
}

// Named returns the lists that this member names (R37).
func (n *Node) Named(mutant.Key) *Lists { return n.spelled }
