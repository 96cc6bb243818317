// The faults that tests switch on, to see that the checkers find them; never on at users.

package node

import (
	"slices"

	"github.com/treequorum/dmutex/node/internal/mutant"
	"github.com/treequorum/dmutex/quorum"
)

// breakTiming changes the spans that a fault is about.
func (tm *timing) breakTiming(b mutant.Set) {
	if b.Has(mutant.ShortLease) {
		tm.session = tm.ttl * 9 / 10
	}
	if b.Has(mutant.LongVotes) {
		tm.vote = tm.fresh
	}
	if b.Has(mutant.ShortQuarantine) {
		tm.quarantine = tm.ttl * 7 / 10
	}
	if b.Has(mutant.NoQuarantine) {
		tm.quarantine = 1
	}
	if b.Has(mutant.EagerCaching) {
		tm.kept = tm.ttl / 4
	}
	if b.Has(mutant.CachedForever) {
		tm.kept = 1000 * tm.ttl
	}
}

// breakKept has grants and votes count as if all members had just answered.
func (n *requester) breakKept() {
	if !n.mutants.Has(mutant.CachedBlindly) {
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
	if n.mutants.Has(mutant.ManyGrants) && l.grant != nil {
		delete(l.grant.session.entries, l.name)
		l.grant = nil
	}
}

// breakSilence ends a grant whose owner has said nothing since the last Validate.
func (n *member) breakSilence(l *lockState) bool {
	if !n.mutants.Has(mutant.SilenceFrees) || l.validated == 0 || l.grant.session.heard >= l.validated {
		return false
	}
	n.endEntry(l, l.grant, EndReleased)
	return true
}

// breakCounts reports whether a grant counts that should not.
func (n *requester) breakCounts(a *ask, p *peer) bool {
	return n.mutants.Has(mutant.NoSessionNumbers) && a.inc == p.inc || n.mutants.Has(mutant.PreviousRenewed) && a.inc != p.inc
}

// breakRepeat puts off the next Request for ever.
func (n *requester) breakRepeat(a *ask, f mutant.Mutant) {
	if n.mutants.Has(f) {
		a.sent = n.now.Add(1000 * n.tm.ttl)
	}
}

// breakYield does what a requester that yields should not do, instead of what it
// should.
func (n *requester) breakYield(a *ask, m *Message) bool {
	mine := a.inc == m.FromIncarnation && a.number == m.Number
	switch {
	case n.mutants.Has(mutant.YieldForgotten):
		if a.inc == m.FromIncarnation && a.number <= m.Number {
			a.number = 0
		}
		return true
	case n.mutants.Has(mutant.YieldOnlyNamed):
		return !mine
	}
	return false
}

// breakCommit reports whether a token that is not fixed passes for fixed.
func (n *requester) breakCommit(r *request, took quorum.Set) bool {
	return n.mutants.Has(mutant.TokenWithoutCommit) || n.mutants.Has(mutant.TokenByOne) && !took.Empty() ||
		n.mutants.Has(mutant.TokenByGranters) && r.tree.Contains(took)
}

// breakVote returns the vote that an answer gives, and the echo that it counts from:
// those of the answer, unless any answer renews the latest vote.
func (n *frame) breakVote(p *peer, m *Message) (Vote, Instant) {
	if !n.mutants.Has(mutant.VoteFromOtherEcho) {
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
	if n.mutants.Has(mutant.RenewAfterUnlock) {
		r.asked = quorum.Set{}
	}
}

// breakLists returns which lists an answer may name for its grant, and its vote, to count under s.
func (n *frame) breakLists(s listSet) (grants, votes listSet) {
	switch {
	case n.mutants.Has(mutant.AnyList):
		return anyLists, anyLists
	case n.mutants.Has(mutant.VotesOfAnyList):
		return s, anyLists
	}
	return s, s
}

// breakQuarantined reports whether answers in a quarantine renew grants: the first two faults need that to do harm.
func (n *frame) breakQuarantined() bool {
	return n.mutants.Has(mutant.QuarantineHolding) || n.mutants.Has(mutant.PreviousRenewed) || n.mutants.Has(mutant.QuarantineRenews)
}

// breakMemory takes out of a Memory what a fault forgets.
func (n *frame) breakMemory(m *Checkpoint, members []string) {
	switch {
	case n.mutants.Has(mutant.GrantsNotSaved):
		m.Member.Sessions = nil
	case n.mutants.Has(mutant.VotesNotSaved):
		m.Member.Voted = VoteNone
	case n.mutants.Has(mutant.HighWaterNotSaved):
		m.Member.Floor = 0
	case n.mutants.Has(mutant.QuarantineNotSaved):
		m.Member.Quarantine = min(m.Member.Quarantine, m.Stopped+1)
	case n.mutants.Has(mutant.IDsNotSaved):
		m.Counter = 0
	case n.mutants.Has(mutant.ResumedWithNewList) && !slices.Equal(members, m.Members):
		n.mutants = mutant.Of(mutant.FormerListForgotten)
	case n.mutants.Has(mutant.EchoesFresh):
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
	case n.mutants.Has(mutant.PlaceNotSaved):
		r.Time = n.wallTime()
	case r.Hold == nil:
	case n.mutants.Has(mutant.DowntimeIgnored):
		r.Hold.Until = r.Hold.Until.Add(away)
	case n.mutants.Has(mutant.ProposalNotSaved):
		r.Hold.Proposed = 0
	}
}
