package spec

// Token is a fencing token.
type Token int64

// Proposal is a token that one request asks the members to accept.
type Proposal struct {
	By      Requester
	Request int
	Token   Token
}

// acceptance is a member's acceptance of a proposal.
type acceptance struct {
	by       Member
	proposal Proposal
}

// commit is a token that was delivered to a holder, with the majority that accepted it.
type commit struct {
	token Token
	by    Quorum
}

// tokens is the part of the state that concerns fencing tokens.
type tokens struct {
	// mark is the highest token that a member has accepted. It belongs to the member and not to one
	// of its processes: the proof assumes that a member never forgets its mark.
	mark map[Member]Token

	proposing map[Requester]bool     // The current lease has a proposal that is not committed yet.
	proposal  map[Requester]Proposal // The latest proposal.

	// These sets contain everything that ever happened.
	proposals   map[Proposal]bool
	acceptances map[acceptance]bool
	commits     map[commit]bool
}

// Propose proposes a token for the current lease. The proposal must be new, or else acceptances
// from before the lease would count for it.
func (s *Lock) Propose(p Proposal) {
	s.require("R27: a request never proposes the same token twice", !s.proposals[p])
	s.proposing[p.By] = true
	s.proposal[p.By] = p
	s.proposals[p] = true
}

// Accept lets a member accept a proposal. The member need not grant the lock to the proposer.
func (s *Lock) Accept(m Member, p Proposal) {
	s.require("the proposal was sent", s.proposals[p])
	s.require("R27: a member accepts only tokens above its high-water mark", p.Token > s.mark[m])
	s.mark[m] = p.Token
	s.acceptances[acceptance{m, p}] = true
}

// Commit delivers a token to the holder.
func (s *Lock) Commit(p Proposal, q Quorum) {
	s.require("R27: a token is delivered only after it is committed", s.MayCommit(p, q))
	s.proposing[p.By] = false
	s.commits[commit{p.Token, q}] = true
}

// MayCommit reports whether a proposal is committed by the acceptances of the members in q.
func (s *Lock) MayCommit(p Proposal, q Quorum) bool {
	current := s.proposing[p.By] && s.proposal[p.By] == p
	accepted := every(q, func(m Member) bool { return s.HasAccepted(m, p) })
	return s.rule("R20: only a holder commits a token", s.Holds(p.By)) &&
		s.rule("R27: a lease commits only its own latest proposal", current) &&
		s.rule("R27: the accepting members are a majority", s.IsMajority(q)) &&
		s.rule("R27: each member of the majority has accepted the token", accepted)
}

// HasAccepted reports whether a member has ever accepted a proposal.
func (s *Lock) HasAccepted(m Member, p Proposal) bool { return s.acceptances[acceptance{m, p}] }
