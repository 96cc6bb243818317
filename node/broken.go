// The faults that tests switch on, to see that the checkers find them; never on at users.

package node

import (
	"slices"

	"github.com/treequorum/dmutex/node/internal/breakage"
	"github.com/treequorum/dmutex/quorum"
)

// breakTiming changes the spans that a fault is about.
func (tm *timing) breakTiming(b breakage.Set) {
	if b.Has(breakage.ShortLease) {
		tm.session = tm.ttl * 9 / 10
	}
	if b.Has(breakage.LongVotes) {
		tm.vote = tm.fresh
	}
	if b.Has(breakage.ShortQuarantine) {
		tm.quarantine = tm.ttl * 7 / 10
	}
	if b.Has(breakage.NoQuarantine) {
		tm.quarantine = 1
	}
	if b.Has(breakage.Eager) {
		tm.kept = tm.ttl / 4
	}
	if b.Has(breakage.KeptForever) {
		tm.kept = 1000 * tm.ttl
	}
}

// breakKept has grants and votes count as if all members had just answered.
func (n *requester) breakKept() {
	if !n.broken.Has(breakage.KeptBlindly) {
		return
	}
	for i := range n.peers {
		p := &n.peers[i]
		p.fresh.renew(p.names, n.now.Add(n.tm.fresh), n.now)
		p.tree.renew(p.names, n.now.Add(n.tm.vote), n.now)
	}
}

// breakGrant drops the grant in favor of whoever stands first in the queue.
func (n *member) breakGrant(l *lockState) {
	if n.broken.Has(breakage.ManyGrants) && l.grant != nil {
		delete(l.grant.session.entries, l.name)
		l.grant = nil
	}
}

// breakSilence ends a grant whose owner has said nothing since the last Validate.
func (n *member) breakSilence(l *lockState) bool {
	if !n.broken.Has(breakage.SilenceFrees) || l.validated == 0 || l.grant.session.heard >= l.validated {
		return false
	}
	n.endEntry(l, l.grant, EndReleased)
	return true
}

// breakCounts reports whether a grant counts that should not.
func (n *requester) breakCounts(a *ask, p *peer) bool {
	return n.broken.Has(breakage.NoSessionNumbers) && a.inc == p.inc || n.broken.Has(breakage.FormerRenewed) && a.inc != p.inc
}

// breakRepeat puts off the next Request for ever.
func (n *requester) breakRepeat(a *ask, f breakage.Mutant) {
	if n.broken.Has(f) {
		a.sent = n.now.Add(1000 * n.tm.ttl)
	}
}

// breakYield does what a requester that yields should not do, instead of what it
// should.
func (n *requester) breakYield(a *ask, m *Message) bool {
	mine := a.inc == m.FromIncarnation && a.number == m.Number
	switch {
	case n.broken.Has(breakage.YieldForgotten):
		if a.inc == m.FromIncarnation && a.number <= m.Number {
			a.number = 0
		}
		return true
	case n.broken.Has(breakage.YieldOnlyNamed):
		return !mine
	}
	return false
}

// breakCommit reports whether a token that is not fixed passes for fixed.
func (n *requester) breakCommit(r *request, took quorum.Set) bool {
	return n.broken.Has(breakage.TokenWithoutCommit) || n.broken.Has(breakage.TokenByOne) && !took.Empty() ||
		n.broken.Has(breakage.TokenByGranters) && r.tree.Contains(took)
}

// breakVote returns the vote that an answer gives, and the echo that it counts from:
// those of the answer, unless any answer renews the latest vote.
func (n *frame) breakVote(p *peer, m *Message) (Vote, Instant) {
	if !n.broken.Has(breakage.VoteFromOtherEcho) {
		return m.Vote, m.Echo
	}
	vote := m.Vote
	if vote == VoteNone {
		vote = p.vote
	}
	return vote, p.fresh.until(anyLists).Add(-n.tm.fresh)
}

// breakUnlock forgets to say that a request is over.
func (n *requester) breakUnlock(r *request) {
	if n.broken.Has(breakage.RenewAfterUnlock) {
		r.asked = quorum.Set{}
	}
}

// breakLists returns which lists an answer may name for its grant, and its vote, to count under s.
func (n *frame) breakLists(s listSet) (grants, votes listSet) {
	switch {
	case n.broken.Has(breakage.AnyList):
		return anyLists, anyLists
	case n.broken.Has(breakage.VotesOfAnyList):
		return s, anyLists
	}
	return s, s
}

// breakQuarantined reports whether answers in a quarantine renew grants: the first two faults need that to do harm.
func (n *frame) breakQuarantined() bool {
	return n.broken.Has(breakage.QuarantineHolding) || n.broken.Has(breakage.FormerRenewed) || n.broken.Has(breakage.QuarantineRenews)
}

// breakMemory takes out of a Memory what a fault forgets.
func (n *frame) breakMemory(m *Checkpoint, members []string) {
	switch {
	case n.broken.Has(breakage.GrantsNotSaved):
		m.Member.Sessions = nil
	case n.broken.Has(breakage.VotesNotSaved):
		m.Member.Voted = VoteNone
	case n.broken.Has(breakage.FloorsNotSaved):
		m.Member.Floor = 0
	case n.broken.Has(breakage.QuarantineNotSaved):
		m.Member.Quarantine = min(m.Member.Quarantine, m.Stopped+1)
	case n.broken.Has(breakage.IDsNotSaved):
		m.Counter = 0
	case n.broken.Has(breakage.ResumedWithNewList) && !slices.Equal(members, m.Members):
		n.broken = breakage.Of(breakage.FormerListForgotten)
	case n.broken.Has(breakage.EchoesFresh):
		for _, p := range m.Peers {
			for i := range p.Fresh {
				p.Fresh[i].Until += n.now - m.Stopped
			}
		}
	}
	for i := range m.Requests {
		n.breakSaved(&m.Requests[i], n.now.Sub(m.Stopped))
	}
}

func (n *frame) breakSaved(r *savedRequest, away Duration) {
	switch {
	case n.broken.Has(breakage.PlaceNotSaved):
		r.Time = n.wallTime()
	case r.Hold == nil:
	case n.broken.Has(breakage.StepSkipped):
		r.Hold.Until = r.Hold.Until.Add(away)
	case n.broken.Has(breakage.ProposalNotSaved):
		r.Hold.Proposed = 0
	}
}
