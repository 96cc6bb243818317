package spec

// This file states the rules that make fencing tokens rise. A holder commits a token in one of two
// ways: it proposes the token during its lease (Commit), or it uses an early proposal, which the
// members have accepted together with their grants (CommitEarly). Tokens rise because:
//
//  1. A majority accepts each token, and a member accepts only tokens above its high-water mark.
//     The ceiling preserves that mark through a crash.
//  2. A proposal that is made during a lease is accepted after all earlier commits. Its majority
//     shares a member with the majority of each of them, or the configuration's mark covers them.
//  3. An early proposal may be accepted before another holder commits a higher token. Each commit
//     therefore needs acceptors that grant the lock at that time. Such a member has no other grant
//     that can still count, so its earlier acceptances of early proposals are void.
//  4. An early proposal needs both a tree quorum and a majority, so it shares a member with those
//     granting acceptors, whichever kind of quorum they are. Trees of different versions need not
//     intersect. In that case, the member that the majorities share is settled, which orders the
//     two commits.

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

// earlyAcceptance is a member's acceptance of an early proposal. It belongs to one grant.
type earlyAcceptance struct {
	grant   Grant
	token   Token
	version Version // The version that the member named.
}

// commit is a token that was delivered to a holder.
type commit struct {
	token    Token
	version  Version
	by       Quorum // The majority that accepted the token.
	granting Quorum // The acceptors that granted the lock at that time.
	backing  Quorum // The majority of the tree rule. It matters only if granting is no majority.
}

// tokens is the part of the state that concerns fencing tokens.
type tokens struct {
	mark          map[Member]Token       // No new token up to this one is accepted. A crash erases it.
	ceiling       map[Member]Token       // The bound in the state directory, which survives a crash.
	acceptedUnder map[acceptance]Version // The latest version that an acceptance has named.
	latestEarly   map[Member]Proposal    // The latest early proposal that a member has accepted.

	proposing map[Owner]bool     // The current lease has a proposal that is not committed yet.
	proposal  map[Owner]Proposal // The latest proposal.
	delivered map[Owner]int      // The latest request that has delivered a token.

	// These sets contain everything that ever happened.
	proposals   map[Proposal]bool
	acceptances map[acceptance]bool
	early       map[earlyAcceptance]bool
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

// AcceptEarly lets a member accept an early proposal for one of its grants. Package node does so
// only at the moment at which it gives the grant. A member may accept the same proposal for a later
// grant, provided that it has accepted no other token in between.
func (s *Lock) AcceptEarly(g Grant, t Token) {
	m := g.From.Member
	p := Proposal{Owner{g.To, g.Share}, g.Request, t}
	again := s.rule("R66: a member repeats only its latest early acceptance", s.latestEarly[m] == p) &&
		s.rule("R66: a member repeats no early acceptance below its high-water mark", t == s.mark[m]) &&
		s.rule("R42: a member repeats no early acceptance that its configuration's mark covers",
			t > s.versionMark[s.named[m]])
	s.require("R66: an early acceptance does not precede its grant", s.grants[g])
	s.require("R66: only a settled member accepts early", s.IsSettled(m))
	s.require("R66: an early proposal is above the high-water mark, or has set it", t > s.mark[m] || again)
	s.require("R66: an early proposal is not above the written ceiling", t <= s.ceiling[m])
	s.mark[m] = max(s.mark[m], t)
	s.latestEarly[m] = p
	s.early[earlyAcceptance{g, t, s.named[m]}] = true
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

// Restore starts a member on a snapshot of its directory, with the time on which the wall clocks of a
// majority agree as its mark. That the tokens have stayed below this time is a premise about the clocks.
func (s *Lock) Restore(m Member, time Token) {
	s.require("R41: after a snapshot, the agreed time covers the member's high-water mark", time >= s.mark[m])
	s.mark[m] = time
	s.ceiling[m] = time
}

// Commit delivers the token that the holder has proposed during its lease.
func (s *Lock) Commit(p Proposal, accepted, granting Quorum, l Lease) {
	s.require("R27: a token is delivered only after it is committed",
		s.MayCommit(p, accepted, granting, l))
	s.proposing[p.By] = false
	s.delivered[p.By] = max(s.delivered[p.By], l.Request)
	s.commits[commit{p.Token, l.Version, accepted, granting, l.Majority}] = true
}

// CommitEarly delivers the early proposal of the holder's request as its token.
func (s *Lock) CommitEarly(o Owner, t Token, q Quorum, l Lease) {
	s.require("R67: an early proposal is delivered only after it is committed",
		s.MayCommitEarly(o, t, q, l))
	s.proposing[o] = false
	s.delivered[o] = max(s.delivered[o], l.Request)
	s.commits[commit{t, l.Version, q, q, q}] = true
}

// MayCommit reports whether a proposal is committed under the version of l, which supplies the
// evidence of grants and votes. The members in granting are the acceptors that grant the lock.
func (s *Lock) MayCommit(p Proposal, accepted, granting Quorum, l Lease) bool {
	v := l.Version
	current := s.proposing[p.By] && s.proposal[p.By] == p
	byTree := s.rule("R27: the granting acceptors are a majority or a tree quorum", s.IsTreeQuorum(v, granting)) &&
		s.rule("R27: a tree quorum of granting acceptors needs the tree rule", s.treeRule(p.By, l))
	enough := s.IsMajority(v, granting) || byTree
	return s.rule("R27: a lease commits only its own latest proposal", current) &&
		s.acceptedByMajority(p, v, accepted) && s.holdsWith(p.By, granting, l) &&
		s.rule("R27: the granting members are among the acceptors",
			every(granting, func(m Member) bool { return accepted.Has(m) })) &&
		enough
}

// acceptedByMajority reports whether q is a majority whose acceptances count under the version v.
func (s *Lock) acceptedByMajority(p Proposal, v Version, q Quorum) bool {
	accepted := every(q, func(m Member) bool { return s.HasAccepted(m, p) })
	knew := every(q, func(m Member) bool { return s.acceptedUnder[acceptance{m, p}] >= v })
	valid := every(q, func(m Member) bool { return s.now < s.validUntil[naming{m, v}] })
	return s.rule("R27: the accepting members are a majority", s.IsMajority(v, q)) &&
		s.rule("R27: each member of the majority has accepted the token", accepted) &&
		s.rule("R42: an acceptance does not count under a later version", knew) &&
		s.rule("R42: each member of the majority has a valid reply under the version", valid)
}

// MayCommitEarly reports whether an early proposal is committed by the members in q, under the
// version of l, which supplies the evidence of their grants.
func (s *Lock) MayCommitEarly(o Owner, t Token, q Quorum, l Lease) bool {
	accepted := every(q, func(m Member) bool { return s.HasAcceptedEarly(l.Evidence[m].Grant, t, l.Version) })
	return s.holdsWith(o, q, l) &&
		s.rule("R67: only the first token of a request is early", l.Request > s.delivered[o]) &&
		s.rule("R67: each grant came with an acceptance that named the version", accepted) &&
		s.rule("R67: the early acceptors are a tree quorum", s.IsTreeQuorum(l.Version, q)) &&
		s.rule("R67: the early acceptors are a majority", s.IsMajority(l.Version, q))
}

// holdsWith reports whether the owner is an exclusive holder to which each member of q grants the
// lock now.
func (s *Lock) holdsWith(o Owner, q Quorum, l Lease) bool {
	granted := every(q, func(m Member) bool { return s.Grants(m, o, l) })
	return s.rule("R20: only a holder commits a token", s.Holds(o)) &&
		s.rule("R57: a reader commits no token", o.Share == Exclusive) &&
		s.rule("R27, R67: each granting acceptor grants", granted) &&
		s.rule("R27, R67: the grants are valid at the time of the commit", s.now < l.Deadline)
}

// HasAccepted reports whether a member has ever accepted a proposal.
func (s *Lock) HasAccepted(m Member, p Proposal) bool { return s.acceptances[acceptance{m, p}] }

// HasAcceptedEarly reports whether a member has accepted a token for a grant while it named v.
func (s *Lock) HasAcceptedEarly(g Grant, t Token, v Version) bool {
	return s.early[earlyAcceptance{g, t, v}]
}
