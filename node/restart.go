package node

import (
	"errors"
	"slices"

	"github.com/treequorum/dmutex/node/internal/mutant"
	"github.com/treequorum/dmutex/quorum"
)

// A clean restart is a pause. The rules allow one of any length at any moment, so all that a
// node must do is to come back with what it knew:
//
//	Brace    gets the longest deadlines that it can for callers who live on (R48)
//	Suspend  returns its Memory, and falls silent without a Goodbye (R46)
//	Resume   goes on from there in the next process (R47); those callers are absent (R49, R50)
//	Claim    one of them is back

// Drain prepares for Suspend: it renews all sessions, and from now on holders ask all members (R48).
func (n *Node) Drain(now Instant) {
	n.settle(now)
	n.fired(48)
	n.bracedAt, n.review = n.now, true
	n.keepAlive()
	n.settle(now)
}

// Drained reports whether it is time for Suspend: there is nothing to gain, or it has waited long enough (R48).
func (n *Node) Drained(now Instant) bool {
	n.settle(now)
	waited := n.now.Sub(n.bracedAt)
	renewed := max(n.bracedAt, n.now.Add(-n.tm.keepHolding)).Add(n.tm.fresh) // by the KeepAlives of Brace, or later ones
	return !slices.ContainsFunc(n.requests, func(r *request) bool {
		c := r.local.lease
		if c == nil || !c.livesOn || !c.absent && n.held(r).until >= renewed {
			return false
		}
		return waited < n.tm.brace || waited < n.tm.braceAlone && !n.enough(r, n.upSet())
	})
}

// Suspend ends the calls of those who do not live on, and returns what the next process needs (R46).
// Of the other calls it tells nothing more; their leases last until [Memory.Deadlines], whatever
// becomes of the Memory. Only Take, Record and Status may follow.
func (n *Node) Suspend(now Instant) *Checkpoint {
	n.settle(now)
	n.fired(46)
	var requests []savedRequest
	for _, r := range n.requests {
		if saved := n.takeOutLiving(r); saved.Hold != nil || saved.Queue != nil {
			requests = append(requests, saved)
		}
	}
	n.endAll(FailClosed, LossClosed)
	n.settle(now) // its own member takes the Releases
	n.closed, n.stopped = true, true
	m := n.saveFrame()
	m.Counter, m.Requests, m.Member = n.counter, requests, n.saveMember()
	return m
}

// takeOutLiving takes the callers who live on out of a request. Members get no Release for a lease among them.
func (n *requester) takeOutLiving(r *request) savedRequest {
	l := r.local
	saved := savedRequest{Lock: l.name, Time: r.time}
	switch c := l.lease; {
	case c == nil:
	case c.pending || !c.livesOn:
		n.endLease(l, LossClosed, "")
	default:
		saved.Hold = n.saveHold(r)
		l.lease = nil
		if !n.mutants.Has(mutant.ReleasedAndSaved) {
			r.asked = quorum.Set{}
		}
		delete(n.calls, c.id)
	}
	l.queue = slices.DeleteFunc(l.queue, func(c *caller) bool {
		if !c.livesOn || c.try {
			return false
		}
		saved.Queue = append(saved.Queue, c.save())
		delete(n.calls, c.id)
		return true
	})
	return saved
}

// Resume is New for a node that goes on from a Memory, which it keeps (R47). The driver sees to it that now is
// of the clock that Suspend had, and that no Memory is used twice. The error says, for people, why the
// node has to start with New instead.
func Resume(cfg Config, m *Checkpoint, now Instant, wall int64) (*Node, error) {
	former := cfg
	former.Members, former.Incarnation = m.Members, m.Incarnation
	n, err := newNode(&former, now, wall)
	if err != nil || !m.valid() {
		return nil, errors.New("its memory is damaged")
	}
	if err := n.mayResume(m); err != nil {
		return nil, err
	}
	n.fired(47)
	n.breakMemory(m, cfg.Members)
	n.loadFrame(m)
	n.loadMember(&m.Member, m.Stopped)
	n.counter = m.Counter
	for i := range m.Requests {
		n.loadRequest(&m.Requests[i])
	}
	n.stood, n.resumedAt = true, now
	n.expire()
	if n.setMembers(cfg.Members, cfg.Addrs) != nil { // R43
		return nil, errors.New("its list of members has changed in a way that needs a fresh start")
	}
	n.settle(now)
	return n, nil
}

// mayResume says why a Memory is not for this node, or no longer (R47). Another process may have had the name
// since, and left it alone: an older version, or one without a disk. But that one is still quarantined T(1-d) later.
func (n *frame) mayResume(m *Checkpoint) error {
	switch {
	case m.Name != n.cfg.Name:
		return errors.New("its memory is that of another node")
	case m.Fingerprint != n.fingerprint || m.Standalone != n.cfg.Standalone:
		return errors.New("its settings have changed")
	case m.Stopped > n.now:
		return errors.New("its clock has gone back")
	case n.now >= m.Stopped.Add(n.tm.fresh) && !n.mutants.Has(mutant.OldCheckpoint):
		return errors.New("it was stopped for too long")
	}
	return nil
}

// welcomeBack repeats Requests at once to a member that has resumed (R16): it has lost its queues, and another
// member may stop next. Its first KeepAlive shows that: it knows this node, and has answered it, but echoes nothing.
func (n *requester) welcomeBack(p *peer, m *Message) {
	if m.Echo != 0 || m.ToIncarnation != n.inc || p.said == 0 || m.Sent <= p.said || n.closed {
		return
	}
	n.keepAliveTo(p, n.saidNeed)
	for _, r := range n.requests {
		r.asks[p.id].early, n.review = true, true
	}
}

// unheard returns the members that have yet to answer this one and to reach it since it resumed, unless the others
// suffice. It may have come back at an address that nobody knows; within a quarantine's time it is told so.
func (n *frame) unheard() []string {
	if n.resumedAt == 0 || n.now >= n.resumedAt.Add(n.tm.quarantine) || !n.isMember() {
		return nil
	}
	var heard quorum.Set
	for i := range n.peers {
		if p := &n.peers[i]; i == n.self || p.said != 0 && p.asked != 0 {
			heard = heard.With(i)
		}
	}
	if n.enoughForAll(heard) {
		return nil
	}
	return n.namesOf(quorum.All(len(n.peers)).Minus(heard))
}

// Claim says that the caller of a call from the Memory is back, and reports whether it still waits or holds.
// The driver cancels those that wait and stay away; a lease that nobody claims ends by itself (R49).
func (n *Node) Claim(now Instant, call CallID) bool {
	n.settle(now)
	defer n.settle(now)
	c := n.calls[call]
	if c == nil {
		return false
	}
	c.absent = false
	n.mark(c.local.req)
	return true
}

// unclaimed reports whether the caller relies on a lease and cannot be told anything (R49).
func (c *caller) unclaimed() bool { return c.absent && c.local.lease == c && !c.pending }

// putsOffForce reports whether a Force of that request gets no answer for now: it is asked again (R49).
// Older versions would take a refusal to mean that the hold is over.
func (n *requester) putsOffForce(lock string, id RequestID) bool {
	l := n.locals[lock]
	return l != nil && l.req.id == id && l.lease != nil && l.lease.unclaimed() && !n.mutants.Has(mutant.UnclaimedForced)
}
