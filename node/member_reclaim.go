package node

// The startup wait outlasts the grants of a member's predecessor, so the crashes of a majority
// would end every lease. A holder can therefore reclaim such a grant from the new process (R13).
//
// That is safe because the predecessor had stopped when the holder still counted its grant. No
// conflicting grant of this member was valid then, and none can become valid again. The argument
// needs a state directory, which only one process can use at a time.

// mayServeReclaims reports whether a new incarnation can be sure that no predecessor runs again. A
// predecessor that resumed from a checkpoint would not know of the grants that were renewed since.
func (mb *member) mayServeReclaims() bool {
	return mb.env.disk.present && !mb.env.cfg.CheckpointRemains && !mb.env.cfg.Standalone && mb.env.latest().Committed()
}

// acceptsInStartupWait reports whether the member serves a Request although it is starting.
//
// The predecessor must have named the present version. If it had only written that version, its
// votes for the tree under the previous one might still be valid (R39).
func (mb *member) acceptsInStartupWait(s *session, m *Message) bool {
	if !mb.allowsReclaims || !mb.env.startupWaitIsWritten() { // R45: grant only once the wait is written.
		return false
	}
	if q := s.requests[m.Lock]; q != nil && q.id == m.ID.Counter {
		return true
	}
	return m.ToIncarnation == mb.env.inc && m.Reclaims == mb.env.named
}

// noteReclaimedVote lets a starting member continue its predecessor's vote for the majority. That
// vote was still valid after the predecessor had stopped, so no vote for the tree can be valid.
func (mb *member) noteReclaimedVote(s *session, m *Message) {
	if mb.starting && m.ReclaimsVote && m.ToIncarnation == mb.env.inc {
		s.reclaimedVote = true
	}
}

// votesInStartupWait reports whether a starting member repeats a reclaimed vote in a reply. Only
// the session that has reclaimed the vote receives it, so a false claim cannot mislead another
// node.
func (mb *member) votesInStartupWait(s *session) bool {
	return mb.allowsReclaims && s.reclaimedVote && mb.majorityRequests > 0
}

// renewsInStartupWait reports whether a reply renews the grants of a session although the member is
// starting. The session then has a request that was reclaimed under the present version.
func (mb *member) renewsInStartupWait(s *session) bool {
	return mb.allowsReclaims && len(s.requests) > 0
}

// reclaimedVersion returns the version under which a holder still counts a grant that a predecessor
// of member i has given. It returns zero if there is no such grant to reclaim.
func (rq *requester) reclaimedVersion(r *request, i int) uint64 {
	p := &rq.env.peers[i]
	if r.state != requestHolding || r.progress[i].inc == p.inc || p.directory == 0 {
		return 0
	}
	for k := range rq.env.layouts {
		if version := rq.env.layouts[k].Version; rq.validity.grantExpiryUnder(r, i, version) > rq.env.now {
			return version
		}
	}
	return 0
}
