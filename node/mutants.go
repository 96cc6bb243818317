package node

import (
	"slices"

	"github.com/treequorum/dmutex/node/internal/mutant"
	"github.com/treequorum/dmutex/quorum"
)

// The hooks in this file implement mutants: deliberate bugs that tests enable to prove that the
// checkers catch them. In production no mutant is enabled, and every hook has no effect. Simpler
// mutants are single statements next to the condition that they override.

// mutate applies the deliberate bugs (mutants) that change a duration.
func (tm *timing) mutate(b mutant.Set) {
	if b.Has(mutant.ShortLease) {
		tm.sessionTimeout = tm.ttl * 9 / 10
	}
	if b.Has(mutant.LongVotes) {
		tm.voteValidity = tm.grantValidity
	}
	if b.Has(mutant.ShortQuarantine) {
		tm.quarantine = tm.ttl * 7 / 10
	}
	if b.Has(mutant.NoQuarantine) {
		tm.quarantine = 1
	}
	if b.Has(mutant.EagerCaching) {
		tm.cache = tm.ttl / 4
	}
	if b.Has(mutant.CachedForever) {
		tm.cache = 1000 * tm.ttl
	}
	tm.mutateDrift(b)
}

// mutateDrift applies the mutants that each omit the drift bound from one duration.
func (tm *timing) mutateDrift(b mutant.Set) {
	exact := newTiming(tm.ttl, 0)
	switch {
	case b.Has(mutant.SessionIgnoresDrift):
		tm.sessionTimeout = exact.sessionTimeout
	case b.Has(mutant.QuarantineIgnoresDrift):
		tm.quarantine = exact.quarantine
	case b.Has(mutant.VoteIgnoresDrift):
		tm.voteValidity = exact.voteValidity
	case b.Has(mutant.VoteGapIgnoresDrift):
		tm.voteGap = exact.voteGap
	case b.Has(mutant.GrantIgnoresDrift):
		tm.grantValidity = exact.grantValidity
	}
}

// mutateCachedGrants injects a bug for tests: it renews all grants and votes as if every member had
// just replied.
func (lc *lockCache) mutateCachedGrants() {
	if !lc.mutants.Has(mutant.CachedBlindly) {
		return
	}
	for i := range lc.peers {
		p := &lc.peers[i]
		p.grants.renew(p.named, lc.now.Add(lc.timing.grantValidity))
		p.treeVote.renew(p.named, lc.now.Add(lc.timing.voteValidity))
	}
}

// mutateGrant injects a bug for tests: it drops the current grant, so that the lock is granted a
// second time.
func (mb *member) mutateGrant(l *lockState) {
	if mb.mutants.Has(mutant.ManyGrants) && len(l.grants) > 0 {
		mb.remove(l.grants[0])
	}
}

// mutateNext normally returns next, the index of the waiter that is served next. With a bug
// injected for tests, a silent waiter is served, or a share passes the requests ahead of it.
func (mb *member) mutateNext(l *lockState, next int) int {
	switch {
	case mb.mutants.Has(mutant.SuspectGranted):
		return max(0, next)
	case mb.mutants.Has(mutant.SharesPassQueue) && l.isShared():
		return slices.IndexFunc(l.queue, func(q *queuedRequest) bool { return q.shared })
	}
	return next
}

// mutateSilence injects a bug for tests: it ends a grant whose owner has not replied to the latest
// Validate, and reports whether it did.
func (mb *member) mutateSilence(l *lockState) bool {
	g := l.grants[0]
	if !mb.mutants.Has(mutant.SilenceFrees) || g.validated == 0 || g.session.lastHeard >= g.validated {
		return false
	}
	mb.endQueued(g, EndReleased)
	return true
}

// mutateReply injects a bug for tests: replies that a member sends during its startup wait renew
// grants. QuarantineHolding and PreviousRenewed include this bug, because they are harmless without
// it.
func (mb *member) mutateReply(m *Message) {
	mb.mutants.Override(mutant.QuarantineRenews, &m.Quarantined, false)
	mb.mutants.Override(mutant.QuarantineHolding, &m.Quarantined, false)
	mb.mutants.Override(mutant.PreviousRenewed, &m.Quarantined, false)
}

// mutateForce injects a bug for tests: it revokes a grant without waiting for its holder.
func (mb *member) mutateForce(m *Message) {
	if !mb.mutants.Has(mutant.ForceFrees) {
		return
	}
	if l := mb.locks[m.Lock]; l != nil && len(l.grants) > 0 && l.grants[0].requestID() == m.ID {
		mb.endQueued(l.grants[0], EndReleased)
	}
}

// mutateGrantValidity reports whether a bug injected for tests treats a grant as current although
// the member has dropped it or has restarted.
func (v *validity) mutateGrantValidity(pr *progress, p *peer) bool {
	return v.mutants.Has(mutant.NoSessionNumbers) && pr.inc == p.inc ||
		v.mutants.Has(mutant.PreviousRenewed) && pr.inc != p.inc
}

// mutateRetry injects a bug for tests: it postpones the next Request indefinitely.
func (sh *shared) mutateRetry(pr *progress, f mutant.Mutant) {
	if sh.mutants.Has(f) {
		pr.sent = sh.now.Add(1000 * sh.timing.ttl)
	}
}

// mutateYield reports whether a bug injected for tests makes the requester fail to remember a
// yielded grant.
func (sh *shared) mutateYield(pr *progress, m *Message) bool {
	mine := pr.inc == m.FromIncarnation && pr.number == m.Number
	switch {
	case sh.mutants.Has(mutant.YieldForgotten):
		if pr.inc == m.FromIncarnation && pr.number <= m.Number {
			pr.number = 0
		}
		return true
	case sh.mutants.Has(mutant.YieldOnlyNamed):
		return !mine
	}
	return false
}

// mutateUnlock injects a bug for tests: it suppresses the Release after an Unlock.
func (sh *shared) mutateUnlock(r *request) {
	if sh.mutants.Has(mutant.RenewAfterUnlock) {
		r.contacted = quorum.Set{}
	}
}

// mutateLoss injects a bug for tests: it keeps a lease alive for a while after its deadline, and
// reports whether it does.
func (sh *shared) mutateLoss(r *request, until Instant) bool {
	forgivenUntil := r.promised.Add(sh.timing.retry)
	if !sh.mutants.Has(mutant.LossForgiven) || until > sh.now || forgivenUntil <= sh.now {
		return false
	}
	sh.timers.set(r, forgivenUntil)
	return true
}

// mutateCommit reports whether a bug injected for tests treats an uncommitted token as committed.
func (tc *committer) mutateCommit(r *request, accepted quorum.Set) bool {
	return tc.mutants.Has(mutant.TokenWithoutCommit) ||
		tc.mutants.Has(mutant.TokenByOne) && !accepted.Empty() ||
		tc.mutants.Has(mutant.TokenByGranters) && r.tree.Contains(accepted)
}

// mutateVote normally returns m.Vote and m.Echo. With a bug injected for tests, any reply extends
// the member's latest vote, even a reply that carries no vote.
func (sh *shared) mutateVote(p *peer, m *Message) (Vote, Instant) {
	if !sh.mutants.Has(mutant.VoteFromOtherEcho) {
		return m.Vote, m.Echo
	}
	vote := m.Vote
	if vote == VoteNone {
		vote = p.vote
	}
	return vote, p.grants.under(anyVersion).Add(-sh.timing.grantValidity)
}

// mutateVersion returns the version that a reply must name for its grant, and for its vote, to
// count under the given version. Only a bug injected for tests makes them differ from it.
func (sh *shared) mutateVersion(version uint64) (grants, votes uint64) {
	switch {
	case sh.mutants.Has(mutant.GrantsOfAnyVersion):
		return anyVersion, version
	case sh.mutants.Has(mutant.VotesOfAnyVersion):
		return version, anyVersion
	}
	return version, version
}

// mutateCheckpoint injects bugs for tests: it corrupts a checkpoint before it is loaded.
func (sh *shared) mutateCheckpoint(cp *Checkpoint) {
	switch {
	case sh.mutants.Has(mutant.GrantsNotSaved):
		cp.Member.Sessions = nil
	case sh.mutants.Has(mutant.VotesNotSaved):
		cp.Member.Voted = VoteNone
	case sh.mutants.Has(mutant.HighWaterNotSaved):
		cp.Member.HighWater = 0
	case sh.mutants.Has(mutant.QuarantineNotSaved):
		cp.Member.Quarantine = min(cp.Member.Quarantine, cp.Stopped+1)
	case sh.mutants.Has(mutant.IDsNotSaved):
		cp.Counter = 0
	case sh.mutants.Has(mutant.SettlingNotSaved):
		cp.Member.SettledAt = 0
	case sh.mutants.Has(mutant.EchoesFresh):
		for i := range cp.Peers {
			for j := range cp.Peers[i].Grants {
				cp.Peers[i].Grants[j].Until += sh.now - cp.Stopped
			}
		}
	}
	for i := range cp.Requests {
		sh.mutateSavedRequest(&cp.Requests[i], sh.now.Sub(cp.Stopped))
	}
}

func (sh *shared) mutateSavedRequest(r *savedRequest, away Duration) {
	switch {
	case sh.mutants.Has(mutant.PlaceNotSaved):
		r.Time = sh.wallTime(sh.now)
	case r.Lease == nil:
	case sh.mutants.Has(mutant.DowntimeIgnored):
		r.Lease.Until = r.Lease.Until.Add(away)
	case sh.mutants.Has(mutant.ProposalNotSaved):
		r.Lease.Proposed = 0
	}
}
