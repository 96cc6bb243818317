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
	n.countRule(48)
	n.drainingSince, n.reexamine = n.now, true
	n.heartbeat.sendKeepAlives()
	n.settle(now)
}

// Drained reports whether it is time for Suspend: there is nothing to gain, or it has waited long enough (R48).
func (n *Node) Drained(now Instant) bool {
	n.settle(now)
	waited := n.now.Sub(n.drainingSince)
	renewed := max(n.drainingSince, n.now.Add(-n.timing.keepAliveHolding)).Add(n.timing.grantValidity) // by the KeepAlives of Brace, or later ones
	return !slices.ContainsFunc(n.requests, func(r *request) bool {
		c := r.local.lease
		if c == nil || !c.resumable || !c.awaitingClaim && n.validity.leaseDeadlines(r).until >= renewed {
			return false
		}
		return waited < n.timing.drain || waited < n.timing.drainNoQuorum && !n.hasQuorum(r, n.upSet())
	})
}

// Suspend ends the calls of those who do not live on, and returns what the next process needs (R46).
// Of the other calls it tells nothing more; their leases last until [Memory.Deadlines], whatever
// becomes of the Memory. Only Take, Record and Status may follow.
func (n *Node) Suspend(now Instant) *Checkpoint {
	n.settle(now)
	n.countRule(46)
	var requests []savedRequest
	for _, r := range n.requests {
		if saved := n.extractResumable(r); saved.Lease != nil || saved.Queue != nil {
			requests = append(requests, saved)
		}
	}
	n.endAll(FailClosed, LossClosed)
	n.settle(now) // its own member takes the Releases
	n.closed, n.stopped = true, true
	cp := n.saveShared()
	cp.Counter, cp.Requests, cp.Member = n.counter, requests, n.saveMember()
	return cp
}

// extractResumable takes the callers who live on out of a request. Members get no Release for a lease among them.
func (rq *requester) extractResumable(r *request) savedRequest {
	l := r.local
	saved := savedRequest{Lock: l.name, Time: r.time}
	switch c := l.lease; {
	case c == nil:
	case c.pending || !c.resumable:
		rq.callers.endLease(l, LossClosed, "")
	default:
		saved.Lease = rq.saveLease(r)
		l.lease = nil
		abandon := true
		rq.mutants.Override(mutant.ReleasedAndSaved, &abandon, false)
		if abandon {
			r.contacted = quorum.Set{}
		}
		delete(rq.callers.byID, c.id)
	}
	l.queue = slices.DeleteFunc(l.queue, func(c *caller) bool {
		if !c.resumable || c.try {
			return false
		}
		saved.Queue = append(saved.Queue, c.save())
		delete(rq.callers.byID, c.id)
		return true
	})
	return saved
}

// Resume is New for a node that goes on from a Memory, which it keeps (R47). The driver sees to it that now is
// of the clock that Suspend had, and that no Memory is used twice. The error says, for people, why the
// node has to start with New instead.
func Resume(cfg Config, cp *Checkpoint, now Instant, wall int64) (*Node, error) {
	previous := cfg
	previous.Members, previous.Incarnation = cp.Members, cp.Incarnation
	n, err := newNode(&previous, now, wall)
	if err != nil || !cp.valid() {
		return nil, errors.New("its memory is damaged")
	}
	if err := n.checkResumable(cp); err != nil {
		return nil, err
	}
	n.countRule(47)
	n.mutateCheckpoint(cp, cfg.Members)
	n.loadShared(cp)
	n.loadMember(&cp.Member, cp.Stopped)
	n.counter = cp.Counter
	for i := range cp.Requests {
		n.loadRequest(&cp.Requests[i])
	}
	n.stalled, n.resumedAt = true, now
	n.expire()
	if n.setMembers(cfg.Members, cfg.Addrs) != nil { // R43
		return nil, errors.New("its list of members has changed in a way that needs a fresh start")
	}
	n.settle(now)
	return n, nil
}

// checkResumable says why a Memory is not for this node, or no longer (R47). Another process may have had the name
// since, and left it alone: an older version, or one without a disk. But that one is still quarantined T(1-d) later.
func (sh *shared) checkResumable(cp *Checkpoint) error {
	tooOld := sh.now >= cp.Stopped.Add(sh.timing.grantValidity)
	sh.mutants.Override(mutant.OldCheckpoint, &tooOld, false)
	switch {
	case cp.Name != sh.cfg.Name:
		return errors.New("its memory is that of another node")
	case cp.Fingerprint != sh.fingerprint || cp.Standalone != sh.cfg.Standalone:
		return errors.New("its settings have changed")
	case cp.Stopped > sh.now:
		return errors.New("its clock has gone back")
	case tooOld:
		return errors.New("it was stopped for too long")
	}
	return nil
}

// handleResumedMember repeats Requests at once to a member that has resumed (R16): it has lost its queues, and another
// member may stop next. Its first KeepAlive shows that: it knows this node, and has answered it, but echoes nothing.
func (rq *requester) handleResumedMember(p *peer, m *Message) {
	if m.Echo != 0 || m.ToIncarnation != rq.inc || p.lastAckSent == 0 || m.Sent <= p.lastAckSent || rq.closed {
		return
	}
	rq.sendKeepAlive(p, rq.heartbeat.askedMajority)
	for _, r := range rq.requests {
		r.progress[p.id].resend, rq.reexamine = true, true
	}
}

// awaitingContact returns the members that have yet to answer this one and to reach it since it resumed, unless the others
// suffice. It may have come back at an address that nobody knows; within a quarantine's time it is told so.
func (sh *shared) awaitingContact() []string {
	if sh.resumedAt == 0 || sh.now >= sh.resumedAt.Add(sh.timing.quarantine) || !sh.isMember() {
		return nil
	}
	var heard quorum.Set
	for i := range sh.peers {
		if p := &sh.peers[i]; i == sh.self || p.lastAckSent != 0 && p.lastKeepAlive != 0 {
			heard = heard.With(i)
		}
	}
	if sh.hasQuorumForAll(heard) {
		return nil
	}
	return sh.namesOf(quorum.All(len(sh.peers)).Minus(heard))
}

// Claim says that the caller of a call from the Memory is back, and reports whether it still waits or holds.
// The driver cancels those that wait and stay away; a lease that nobody claims ends by itself (R49).
func (n *Node) Claim(now Instant, call CallID) bool {
	n.settle(now)
	defer n.settle(now)
	c := n.callers.byID[call]
	if c == nil {
		return false
	}
	c.awaitingClaim = false
	n.mark(c.local.req)
	return true
}

// unclaimed reports whether the caller relies on a lease and cannot be told anything (R49).
func (c *caller) unclaimed() bool { return c.awaitingClaim && c.local.lease == c && !c.pending }

// defersForce reports whether a Force of that request gets no answer for now: it is asked again (R49).
// Older versions would take a refusal to mean that the hold is over.
func (ad *admin) defersForce(lock string, id RequestID) bool {
	if ad.mutants.Has(mutant.UnclaimedForced) {
		return false
	}
	l := ad.node.locals[lock]
	return l != nil && l.req.id == id && l.lease != nil && l.lease.unclaimed()
}
