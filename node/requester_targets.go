package node

import "github.com/treequorum/dmutex/quorum"

// This file decides which members a request is sent to: a tree quorum, the substitutes of members
// that are down, and as many further members as the votes require. A wrong choice costs only time,
// because validity.go decides whether the grants amount to the lock.

// updateTargets selects the members that a waiting request is sent to. It keeps the previous
// targets while they suffice. If one of them is down, it substitutes that member by choosing
// another quorum among those that are left (R21).
func (rq *requester) updateTargets(r *request, up quorum.Set) {
	full := r.fullMembers(up)
	usable := up.Minus(full).Minus(rq.env.membersAhead()) // R43: their grants would not count.
	free := usable.Minus(r.blocked)
	r.targets = r.targets.Minus(r.spare)
	if !rq.targetsSuffice(r, free) {
		rq.chooseTargets(r, free)
		if !r.blocked.Empty() && !rq.env.votesSuffice(r.targets) { // The others cannot replace them.
			r.targets = r.targets.Union(r.blocked)
		}
	}
	rq.addFurtherTargets(r, usable, full)
}

// targetsSuffice reports whether grants from r.targets, the members that the request is sent to,
// would be enough to hold the lock (R19). The targets must all be up and contain a tree quorum.
// Together with the members that currently permit tree quorums (VoteTree), the targets must also
// form a majority.
func (rq *requester) targetsSuffice(r *request, up quorum.Set) bool {
	return !rq.env.changing() && r.targets.Minus(up).Empty() &&
		rq.env.treeOf(r, rq.env.latest()).Contains(r.targets) && rq.env.votesSuffice(r.targets) && !rq.lacksMajority(r)
}

// chooseTargets selects the members to request grants from. It starts with a tree quorum. A
// majority of members must also either grant or permit tree quorums (VoteTree), so chooseTargets
// adds the nearest members until that holds. Some callers need the grants of a majority anyway
// (R65). Grants that are already in hand are not released.
func (rq *requester) chooseTargets(r *request, up quorum.Set) {
	r.targets = rq.env.selectQuorum(rq.env.treeOf(r, rq.env.latest()), up)
	if rq.lacksMajority(r) {
		for _, i := range rq.env.nearestFirst() {
			if up.Has(i) && rq.lacksMajority(r) {
				r.targets = r.targets.With(i)
			}
		}
	}
	if rq.env.votesSuffice(r.targets) {
		return
	}
	for _, i := range rq.env.nearestFirst() {
		if up.Has(i) && !rq.env.votesForTree(i) && !rq.env.votesSuffice(r.targets) {
			r.targets = r.targets.With(i)
		}
	}
}

// votesSuffice reports whether a majority of members are either in s or have promised not to
// support the majority fallback for now (an unexpired VoteTree). A tree quorum is safe only with
// such a majority.
func (env *environment) votesSuffice(s quorum.Set) bool {
	missing := quorum.Majority(len(env.peers)) - s.Len()
	for i := 0; i < len(env.peers) && missing > 0; i++ {
		if !s.Has(i) && env.votesForTree(i) {
			missing--
		}
	}
	return missing <= 0
}

// votesForTree reports whether the vote of member i for the tree of the latest version is valid.
func (env *environment) votesForTree(i int) bool {
	return env.peers[i].treeVote.under(env.latest().Version) > env.now
}

// lacksMajority reports whether the request needs the grants of a majority, and has fewer targets
// than that (R53, R65).
func (rq *requester) lacksMajority(r *request) bool {
	needsMajority := r.contention.standby || r.local.wantsMajority()
	return needsMajority && r.targets.Len() < rq.env.latest().majority()
}

// wantsMajority reports whether the next caller will need the grants of a majority: for a long
// hold's deadline, or for an early token.
func (l *localLock) wantsMajority() bool {
	if l.lease != nil || l.queue[0].isTurn() {
		return false
	}
	return l.queue[0].longHold || l.queue[0].token
}

// addFurtherTargets adds the members that a waiting request wants beyond its quorum.
func (rq *requester) addFurtherTargets(r *request, usable, full quorum.Set) {
	spare := full // Only a retry shows that a full member has room again.
	switch {
	case r.promoted(): // R69: the request stays first even if a member fails.
		r.targets = r.targets.Union(usable)
	case r.contention.standby, r.local.queue[0].holdsLong(): // R65: the first quorum to answer wins.
		spare = spare.Union(usable.Minus(r.blocked))
	}
	try := r.firstTry()
	// R55: flow control may hold back a Request to a spare member.
	r.spare = spare.Minus(r.targets).Filter(func(i int) bool {
		return !rq.isRequestDue(r, i, try) || rq.env.peers[i].window.admitSpare(rq.env.now)
	})
	r.targets = r.targets.Union(r.spare)
}

// fullMembers returns the members in up that have refused the latest Request for lack of room (R32).
func (r *request) fullMembers(up quorum.Set) quorum.Set {
	return r.contacted.Intersect(up).Filter(func(i int) bool { return r.progress[i].room == roomExhausted })
}

// withoutFullMembers removes the members that have no room for the request, provided that the other
// members have granted it. Only those grants show that the others have room, so an overload of all
// members does not cause a switch to the majority fallback.
func (rq *requester) withoutFullMembers(r *request, up quorum.Set) quorum.Set {
	full := r.fullMembers(up)
	if !full.Empty() && rq.env.hasQuorum(rq.validity.validGrants(r, rq.env.now)) {
		return up.Minus(full)
	}
	return up
}

// failIfMembersAreFull fails the waiting calls if too few members have room for their request (R32).
func (rq *requester) failIfMembersAreFull(r *request, up quorum.Set) {
	full := r.fullMembers(up)
	if !full.Empty() && !rq.env.hasQuorum(up.Union(rq.env.lateSet()).Minus(full)) {
		rq.callers.fail(r.local, func(*caller) FailureReason { return FailOverloaded })
	}
}
