package spec

// Token is a fencing token.
type Token int64

// Proposal is a token that one request asks the members to accept.
type Proposal struct {
	By      Owner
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
	token   Token
	by      Quorum
	version Version
}

// tokens is the part of the state that concerns fencing tokens.
type tokens struct {
	mark          map[Member]Token       // No new token up to this one is accepted. A crash erases it.
	ceiling       map[Member]Token       // The bound in the state directory, which survives a crash.
	acceptedUnder map[acceptance]Version // The latest version that an acceptance has named.

	proposing map[Owner]bool     // The current lease has a proposal that is not committed yet.
	proposal  map[Owner]Proposal // The latest proposal.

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
	s.require("R27: a member accepts only tokens above its high-water mark",
		p.Token > s.mark[m] || s.HasAccepted(m, p))
	s.require("R42: a member repeats no acceptance below the mark of its configuration",
		!s.HasAccepted(m, p) || p.Token > s.versionMark[s.named[m]])
	s.require("R41: a member accepts no token above its written ceiling", p.Token <= s.ceiling[m])
	s.mark[m] = max(s.mark[m], p.Token)
	s.acceptances[acceptance{m, p}] = true
	s.acceptedUnder[acceptance{m, p}] = s.named[m]
}

// Reserve completes the write of a member's ceiling.
func (s *Lock) Reserve(m Member, ceiling Token) {
	s.require("R41: a ceiling never falls", ceiling >= s.ceiling[m])
	s.ceiling[m] = ceiling
}

// Crash replaces a member's high-water mark by what the member finds in its state directory.
func (s *Lock) Crash(m Member) {
	s.mark[m] = max(s.ceiling[m], s.versionMark[s.named[m]])
}

// Commit delivers a token to the holder.
func (s *Lock) Commit(p Proposal, v Version, q Quorum) {
	s.require("R27: a token is delivered only after it is committed", s.MayCommit(p, v, q))
	s.proposing[p.By] = false
	s.commits[commit{p.Token, q, v}] = true
}

// MayCommit reports whether a proposal is committed by the acceptances of the members in q, under
// the version v.
func (s *Lock) MayCommit(p Proposal, v Version, q Quorum) bool {
	current := s.proposing[p.By] && s.proposal[p.By] == p
	accepted := every(q, func(m Member) bool { return s.HasAccepted(m, p) })
	knew := every(q, func(m Member) bool { return s.acceptedUnder[acceptance{m, p}] >= v })
	valid := every(q, func(m Member) bool { return s.now < s.validUntil[naming{m, v}] })
	return s.rule("R20: only a holder commits a token", s.Holds(p.By)) &&
		s.rule("R57: a reader commits no token", p.By.Share == Exclusive) &&
		s.rule("R27: a lease commits only its own latest proposal", current) &&
		s.rule("R27: the accepting members are a majority", s.IsMajority(v, q)) &&
		s.rule("R27: each member of the majority has accepted the token", accepted) &&
		s.rule("R42: an acceptance does not count under a later version", knew) &&
		s.rule("R42: each member of the majority has a valid reply under the version", valid)
}

// HasAccepted reports whether a member has ever accepted a proposal.
func (s *Lock) HasAccepted(m Member, p Proposal) bool { return s.acceptances[acceptance{m, p}] }
