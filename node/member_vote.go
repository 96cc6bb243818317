package node

// This file is the member's half of the majority fallback. A tree quorum and a majority need not
// intersect, so a member never supports both kinds at the same time. requester_fallback.go asks for
// the fallback, and validity.go counts the votes.

// vote returns the kind of quorum that this member supports in a reply that is sent now (R14).
//
// The member supports majorities while any requester asks for that fallback, and tree quorums
// otherwise. Before it switches, it supports neither kind until its previous vote has expired at
// every requester. Without that pause, a tree quorum and a disjoint majority could both count on
// this member and hold the same lock. A new configuration has another tree, so it causes a similar
// pause (R39).
func (mb *member) vote(s *session) Vote {
	mustWait := mb.starting && !mb.votesInStartupWait(s) // R13: earlier votes may still be valid.
	if mustWait || !mb.env.isVoter {                     // R37: only a voter votes.
		return VoteNone
	}
	wanted := VoteTree
	if mb.majorityRequests > 0 {
		wanted = VoteMajority
	}
	tooSoon := mb.voted != wanted && mb.env.now < mb.voteExpiry()
	if tooSoon { // R14: the other vote may still be valid.
		return VoteNone
	}
	unsettled := mb.env.named != mb.env.latest().Version || mb.env.now < mb.settledAt
	if wanted == VoteTree && unsettled { // R39: another version has another tree.
		return VoteNone
	}
	mb.voted = wanted
	mb.votedAt = mb.env.now
	return wanted
}

// voteExpiry returns when the member's latest vote has expired at every requester (R14).
func (mb *member) voteExpiry() Instant {
	switch mb.voted {
	case VoteTree:
		return mb.votedAt.Add(mb.env.timing.treeVoteGap)
	case VoteMajority:
		return mb.votedAt.Add(mb.env.timing.sessionTimeout)
	case VoteNone:
	}
	return 0
}

// setVoteRequest records whether a requester asks for the fallback in which any majority of members
// can grant a lock.
func (mb *member) setVoteRequest(s *session, wantsMajority bool) {
	if wantsMajority == s.wantsMajority {
		return
	}
	s.wantsMajority = wantsMajority
	if wantsMajority {
		mb.majorityRequests++
	} else {
		mb.majorityRequests--
	}
}
