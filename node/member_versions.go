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
	version := mb.latest().Version
	if mb.named == version {
		return
	}
	until := mb.voteExpiry()
	if mb.voted == VoteTree && mb.now < until {
		mb.timers.set(&mb.settling, until)
		return
	}
	mb.named = version
	mb.allowsReclaims = false // R13
	mb.isVoter = mb.membership.IsVoter()
	if version > 1 && mb.membership.CanVote() { // No reply counts under a version before the first.
		mb.settledAt = mb.now.Add(mb.timing.sessionTimeout)
		mb.timers.set(&mb.settling, mb.settledAt)
	}
}

// settled reports whether this member is a voter, and none of its replies counts under an earlier
// version any more (R39). After a crash, the startup wait ensures this.
func (mb *member) settled() bool {
	return mb.isVoter && !mb.starting && mb.named == mb.latest().Version && mb.now >= mb.settledAt
}
