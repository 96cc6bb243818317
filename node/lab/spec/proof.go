package spec

// The solvers prove that each invariant is true initially, and that each step preserves it if all
// invariants were true before the step. They then prove each theorem from the invariants. An
// assumption, an invariant or a theorem is a claim about all values of its arguments.

// The assumptions follow. The proof does not assume that a tree quorum intersects a majority,
// because that is false.

// assumeTreeQuorumsIntersect is the property that package quorum provides. The trees of
// different versions need not intersect.
func (s *Lock) assumeTreeQuorumsIntersect(v Version, a, b Quorum) bool {
	return implies(s.IsTreeQuorum(v, a) && s.IsTreeQuorum(v, b), intersect(a, b))
}

// assumeMajoritiesIntersect holds for consecutive versions because they differ by one voter.
func (s *Lock) assumeMajoritiesIntersect(v, w Version, a, b Quorum) bool {
	return implies(v <= w && w <= v+1 && s.IsMajority(v, a) && s.IsMajority(w, b), intersect(a, b))
}

// assumeVotesAreShorter lets the startup wait cover the votes of a predecessor as well as its
// grants.
func (s *Lock) assumeVotesAreShorter() bool { return s.VoteTTL <= s.TTL }

// The theorems follow.

// theoremExclusion is I1 of package node: a lease can begin while another lease lasts only if both
// belong to readers.
func (s *Lock) theoremExclusion(o Owner, l Lease, holder Owner) bool {
	begins := s.mayAcquire(o, l) && s.now < l.Deadline
	return implies(begins && s.Holds(holder), !conflict(o.Share, holder.Share))
}

// theoremTokensRise is I3 of package node: a token that can be committed is higher than every token
// that has been committed.
func (s *Lock) theoremTokensRise(p Proposal, accepted, granting Quorum, l Lease, earlier commit) bool {
	return implies(s.MayCommit(p, accepted, granting, l) && s.commits[earlier], p.Token > earlier.token)
}

// theoremEarlyTokensRise states the same for an early proposal. In both theorems, the earlier
// token may have been committed in either way.
func (s *Lock) theoremEarlyTokensRise(o Owner, t Token, q Quorum, l Lease, earlier commit) bool {
	return implies(s.MayCommitEarly(o, t, q, l) && s.commits[earlier], t > earlier.token)
}

// theoremDrift connects true time to clocks whose rate is wrong by at most the fraction d. The
// arguments elapsed, requester and member are the length of one period in true time, on a
// requester's clock and on a member's clock. A requester that relies on a reply for interval*(1-d)
// stops before the true interval is over. A member that waits for interval*(1+d) waits at least for
// the true interval.
func (s *Lock) theoremDrift(interval, d, elapsed, requester, member float64) bool {
	bounded := 0 <= d && d < 1 && requester >= elapsed*(1-d) && member <= elapsed*(1+d)
	stopsInTime := implies(requester < interval*(1-d), elapsed < interval)
	waitsEnough := implies(member >= interval*(1+d), elapsed >= interval)
	return implies(bounded, stopsInTime && waitsEnough)
}

// The invariants follow, in the order in which they build on each other.

// invariantReplies states that a member accounts for all of its replies.
func (s *Lock) invariantReplies(r Reply) bool {
	return implies(s.replies[r], s.hasStarted(r.From) && r.Echo <= s.echoed[r.Link])
}

// invariantEchoes states that the replies of a member's previous processes expire within the
// startup wait.
func (s *Lock) invariantEchoes(l Link) bool {
	m := l.From.Member
	echo := s.echoed[l]
	return 0 <= echo && echo <= s.repliedAt[m] && s.repliedAt[m] <= s.now &&
		implies(s.replaced[l.From], !s.isRunning(l.From) && echo+s.TTL <= s.waitEnds[m])
}

// invariantReclaimedProcesses states that grants are reclaimed only from processes that have
// started.
func (s *Lock) invariantReclaimedProcesses(q request) bool {
	return implies(s.reclaims[q], s.hasStarted(q.From))
}

func (s *Lock) hasStarted(p Process) bool { return s.isRunning(p) || s.replaced[p] }

// invariantGrants states that a grant that has not ended is the latest one of its process, unless
// both of those grants belong to readers.
func (s *Lock) invariantGrants(g Grant) bool {
	latest := s.grant[g.From]
	kept := s.hasEnded(g) || latest == g || !conflict(latest.Share, g.Share)
	return implies(s.grants[g], s.hasStarted(g.From) && g.Session <= s.session[g.Link] && kept)
}

// invariantValidGrants states that a valid grant has not ended, unless it was moved.
func (s *Lock) invariantValidGrants(g Grant, r Reply) bool {
	inTime := g.OwnTTL <= 0 || s.now < s.counted[g]+g.OwnTTL
	return implies(s.renews(r, g) && s.now < r.Echo+s.TTL && inTime && !s.moved[g], s.mayCount(g))
}

// invariantTimeouts states that a grant that has timed out can no longer be counted.
func (s *Lock) invariantTimeouts(g Grant) bool {
	expired := g.OwnTTL > 0 && s.counted[g]+g.OwnTTL <= s.now
	return s.counted[g] <= s.echoed[g.Link] && implies(s.timedOut[g], expired)
}

// invariantRivals states that the grants of a member do not conflict as long as they may count,
// even if different processes have given them.
func (s *Lock) invariantRivals(g, h Grant) bool {
	return implies(s.mayCount(g) && s.mayCount(h), !competes(requestOf(g), requestOf(h)))
}

// invariantReclaims states that a reclaimed grant conflicts with no grant of an earlier process
// that may count, however late the member receives the request.
func (s *Lock) invariantReclaims(q request, g Grant) bool {
	return implies(s.reclaims[q] && s.isRunning(q.From) && s.mayCount(g) && g.From != q.From,
		!competes(q, requestOf(g)))
}

// mayCount reports whether a grant is valid, or can become valid through a later reply.
func (s *Lock) mayCount(g Grant) bool {
	renewable := s.isRunning(g.From) || !s.IsSilent(g.Link)
	return s.grants[g] && !s.hasEnded(g) && renewable
}

// competes reports whether two different requests at one member conflict.
func competes(a, b request) bool {
	same := a.To == b.To && a.share == b.share && a.id == b.id
	return a.From.Member == b.From.Member && !same && conflict(a.share, b.share)
}

// invariantValidVotes states that a valid vote is the latest vote of its process, and that the
// member has no valid vote of the other kind.
func (s *Lock) invariantValidVotes(r, other Reply) bool {
	rival := s.isValidVote(other) && other.From.Member == r.From.Member && other.Vote != r.Vote
	return implies(s.isValidVote(r), s.vote[r.From] == r.Vote && r.Echo <= s.votedAt[r.From] && !rival)
}

// invariantVoteReclaims states that a reclaimed vote conflicts with no vote of an earlier process,
// however late the member receives the request.
func (s *Lock) invariantVoteReclaims(p Process, r Reply) bool {
	rival := s.isValidVote(r) && r.Vote != VoteMajority && r.From.Member == p.Member && r.From != p
	return implies(s.voteReclaims[p], s.hasStarted(p) && !(s.isRunning(p) && rival))
}

func (s *Lock) isValidVote(r Reply) bool {
	return s.replies[r] && r.Vote != NoVote && s.voteLasts(r.Vote, r.Echo, s.now+1)
}

// invariantNaming states that a member's replies are valid only under the version that it names,
// or under earlier versions until it is settled.
func (s *Lock) invariantNaming(m Member, v Version) bool {
	until := s.validUntil[naming{m, v}]
	return 0 <= s.now && 0 <= s.named[m] && s.promised[m] <= s.named[m] && s.named[m] <= s.latest &&
		implies(v < 0 || v > s.named[m] || v < s.promised[m], until <= s.now) &&
		implies(v != s.named[m], until <= max(s.now, s.settledAt[m]))
}

// invariantVersionsOfReplies states that a valid vote for the tree belongs to a settled member and
// to the version that the member names.
func (s *Lock) invariantVersionsOfReplies(r Reply) bool {
	m := r.From.Member
	validForTree := r.Vote == VoteTree && s.now < r.Echo+s.VoteTTL
	return implies(s.replies[r], r.Echo+s.TTL <= s.validUntil[naming{m, r.Version}] &&
		implies(validForTree, r.Version == s.named[m] && s.IsSettled(m)))
}

// invariantPromises states that a promise is never withdrawn, and that it passes on the mark of its
// configuration.
func (s *Lock) invariantPromises(p Promise) bool {
	return implies(s.promises[p], p.Version <= s.promised[p.By] && p.Mark >= s.versionMark[p.Version])
}

// invariantOldVersions states that only the latest two versions are in use. Every majority of an
// older version contains a member whose replies under that version have expired for good.
func (s *Lock) invariantOldVersions(v Version, q Quorum) bool {
	usable := every(q, func(m Member) bool { return s.promised[m] <= v })
	return implies(0 <= v && v+1 < s.latest && s.IsMajority(v, q), !usable)
}

// invariantLeases states that the evidence of a lease remains good for as long as the lease lasts,
// and that it belongs to one of the latest two versions.
func (s *Lock) invariantLeases(o Owner) bool {
	l := s.lease[o]
	return implies(s.Holds(o), s.justifies(o, l) && s.latest <= l.Version+1 && l.Version <= s.latest)
}

// invariantHolders is the core of the argument: an exclusive holder is the only holder. Two leases
// under the same rule share a granting member, whose valid grants do not conflict. Two leases under
// different rules share a member of their majorities. That member would need either conflicting
// grants or two different valid votes. Two leases under different versions also share a member of
// their majorities. That member would need either conflicting grants, or a vote for the tree and a
// reply under another version.
func (s *Lock) invariantHolders(r Requester, other Owner) bool {
	writer := Owner{r, Exclusive}
	return implies(s.Holds(writer) && s.Holds(other), other == writer)
}

// invariantClaims states that a lease began after each claim of a conflicting owner.
func (s *Lock) invariantClaims(c Claim, o Owner) bool {
	rival := s.Holds(o) && o != c.By && conflict(o.Share, c.By.Share)
	return implies(s.claims[c], c.At <= s.now && implies(rival, c.At <= s.began[o]))
}

// invariantMovedGrants states that no new lease can count a grant that was moved.
func (s *Lock) invariantMovedGrants(g Grant) bool {
	return implies(s.moved[g], s.movable[g] && s.offerEnds[g] <= s.now)
}

// invariantLateLeases states the same for a lease that has begun. The solvers need the grants as an
// inner quantifier. Otherwise each grant leads them to its owner's lease, and to further grants.
func (s *Lock) invariantLateLeases(o Owner) bool {
	late := all(s.moved, func(g Grant) bool { return ownerOf(g) != o || s.offerEnds[g] <= s.began[o] })
	return implies(s.Holds(o), s.began[o] <= s.now && late)
}

// invariantMarks states that a member's mark and its ceiling cover every token that it has
// accepted.
func (s *Lock) invariantMarks(a acceptance) bool {
	t := a.proposal.Token
	under := s.acceptedUnder[a]
	return s.versionMark[s.named[a.by]] <= s.mark[a.by] &&
		implies(s.acceptances[a], s.proposals[a.proposal] && t <= s.mark[a.by] && t <= s.ceiling[a.by] &&
			under <= s.named[a.by] && t > s.versionMark[under])
}

// invariantCommits states that a majority remembers every committed token, even through crashes.
func (s *Lock) invariantCommits(c commit, m Member) bool {
	remembers := c.token <= s.mark[m] && c.token <= s.ceiling[m] && c.version <= s.named[m]
	return implies(s.commits[c], s.IsMajority(c.version, c.by) && implies(c.by.Has(m), remembers))
}

// invariantPromisedMarks states that the members of a commit report its token in every promise
// under a later version.
func (s *Lock) invariantPromisedMarks(c commit, p Promise) bool {
	return implies(s.commits[c] && s.promises[p] && c.by.Has(p.By) && c.version < p.Version, c.token <= p.Mark)
}

// invariantVersionMarks states that a configuration's mark covers the tokens of all versions except
// its own and the previous one. The majorities of those two versions intersect its own.
func (s *Lock) invariantVersionMarks(c commit, v Version) bool {
	return implies(s.commits[c] && c.version+1 < v && v <= s.latest, c.token <= s.versionMark[v])
}

// invariantProposals states that a member of an earlier commit accepts the proposal of an exclusive
// holder only if that proposal is higher. The proposal was made during the holder's lease, so the
// member accepted it after every earlier commit.
func (s *Lock) invariantProposals(r Requester, c commit, m Member) bool {
	o := Owner{r, Exclusive}
	p := s.proposal[o]
	accepted := s.Holds(o) && s.proposing[o] && s.HasAccepted(m, p)
	return implies(accepted && s.commits[c] && c.by.Has(m), p.Token > c.token)
}

// invariantEarlyAcceptances states that a member's mark and its ceiling cover each early proposal
// that it has accepted, and that its replies under earlier versions have expired for good.
func (s *Lock) invariantEarlyAcceptances(e earlyAcceptance, v Version) bool {
	m := e.grant.From.Member
	covered := e.token <= s.mark[m] && e.token <= s.ceiling[m] && e.token > s.versionMark[e.version]
	return implies(s.early[e], s.grants[e.grant] && covered && e.version <= s.named[m] &&
		implies(v < e.version, s.validUntil[naming{m, v}] <= s.now))
}

// invariantLatestEarlyIsUnique states that a member has accepted the token of its latest early
// proposal for no other proposal.
func (s *Lock) invariantLatestEarlyIsUnique(m Member, other Proposal, e earlyAcceptance) bool {
	p := s.latestEarly[m]
	g := e.grant
	return p.Token <= s.mark[m] && p.Token <= s.ceiling[m] &&
		implies(s.HasAccepted(m, other), other.Token != p.Token) &&
		implies(s.early[e] && g.From.Member == m && e.token == p.Token,
			p == Proposal{Owner{g.To, g.Share}, g.Request, e.token})
}

// invariantLatestEarlyIsUnused states that only its own request can have committed the token of a
// member's latest early proposal with that member. Accepting the proposal again is therefore safe.
func (s *Lock) invariantLatestEarlyIsUnused(c commit, m Member) bool {
	p := s.latestEarly[m]
	return implies(s.commits[c] && c.by.Has(m) && c.token == p.Token, p.Request <= s.delivered[p.By])
}

// invariantGrantingAcceptors states that the granting acceptors of a commit are a majority, or a
// tree quorum with the backing of a majority.
func (s *Lock) invariantGrantingAcceptors(c commit, m Member) bool {
	backed := s.IsMajority(c.version, c.backing) && implies(c.backing.Has(m), c.version <= s.named[m])
	byTree := s.IsTreeQuorum(c.version, c.granting) && backed
	enough := s.IsMajority(c.version, c.granting) || byTree
	return implies(s.commits[c], implies(c.granting.Has(m), c.by.Has(m)) && enough)
}

// invariantEarlyProposals states when an early acceptance that can still count is above the token
// of a commit. A granting acceptor of the commit can have made it only after the commit. The same
// is true of any acceptor that made it under a later version. If a member that backed the commit
// made it under an earlier version, it no longer counts.
func (s *Lock) invariantEarlyProposals(e earlyAcceptance, c commit) bool {
	g := e.grant
	m := g.From.Member
	counts := s.mayCount(g) && g.Request > s.delivered[Owner{g.To, g.Share}]
	underLaterVersion := c.by.Has(m) && c.version < e.version
	later := c.granting.Has(m) || underLaterVersion
	backed := !s.IsMajority(c.version, c.granting) && c.backing.Has(m) && e.version < c.version
	return implies(s.early[e] && s.commits[c] && counts,
		implies(later, e.token > c.token) && implies(backed, s.validUntil[naming{m, e.version}] <= s.now))
}

func implies(premise, conclusion bool) bool { return !premise || conclusion }

func intersect(a, b Quorum) bool { return !every(a, func(m Member) bool { return !b.Has(m) }) }
