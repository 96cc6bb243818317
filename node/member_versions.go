package node

// Package membership decides the configurations. This file keeps leases safe while one version
// follows another: a member names one version in each reply (R38, R39). requester_versions.go has
// the requester's side.
//
// Majorities of consecutive versions intersect, but their trees need not. The member that two such
// majorities share therefore pauses its votes for the tree, so that no vote under one version is
// valid together with a grant under the other:
//
//	time        0              T/3(1+d)                 T/3(1+d) + T(1+d)
//	            learns v+1     names v+1                is settled
//	grants      under v        under v+1                under v+1
//	tree votes  none           none                     under v+1

// settlingTimer fires when a member may name a new version, and again when it is settled.
type settlingTimer struct{ timer }

// nameLatestVersion makes this member name the current version in its replies, as soon as its last
// vote for the tree has expired (R39). Until then it keeps granting, even if it was removed.
func (mb *member) nameLatestVersion() {
	version := mb.env.latest().Version
	if mb.env.named == version {
		return
	}
	until := mb.voteExpiry()
	if mb.voted == VoteTree && mb.env.now < until {
		mb.env.timers.set(&mb.settling, until)
		return
	}
	mb.env.named = version
	mb.allowsReclaims = false // R13: reclaims need the version of the start.
	mb.env.isVoter = mb.env.membership.IsVoter()
	if version > 1 && mb.env.membership.CanVote() { // No reply counts under a version before the first.
		mb.settledAt = mb.env.now.Add(mb.env.timing.sessionTimeout)
		mb.env.timers.set(&mb.settling, mb.settledAt)
	}
}

// settled reports whether this member is a voter, and none of its replies counts under an earlier
// version any more (R39). After a crash, the startup wait ensures this.
func (mb *member) settled() bool {
	return mb.env.isVoter && !mb.starting && mb.env.named == mb.env.latest().Version && mb.env.now >= mb.settledAt
}
