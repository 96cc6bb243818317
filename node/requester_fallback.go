package node

import "github.com/treequorum/dmutex/quorum"

// This file is the requester's half of the majority fallback (R33). While no tree quorum is up, the
// node's KeepAlives ask the members to vote for majorities. member_vote.go decides the votes, and
// validity.go counts them.

// fallback records whether a request relies on majorities instead of tree quorums (R33).
type fallback struct {
	wanted     bool    // The request asks the members to vote for majorities.
	used       bool    // The lease has depended on a majority, and may still do so.
	treeLostAt Instant // When the request last found no tree quorum up.
}

// updateFallback decides whether a request needs the members to support the fallback in which
// any majority can grant a lock (R33).
//
// A request needs the fallback while no tree quorum is up. Once a tree quorum is back, a holder
// keeps asking for the fallback until its lease is safe without it. A waiter keeps asking for a
// fixed time, so that the members do not switch back and forth.
//
// A holder also asks if its lease depends on the fallback although a tree quorum is up. Another
// node has requested those votes, and that node may stop requesting them at any time.
func (hb *heartbeat) updateFallback(r *request, up quorum.Set) {
	if r.ttl.duration != 0 && !hb.env.hasQuorum(up) { // No vote can help a TTL that is too short for the links.
		up = hb.env.upSet()
	}
	linger := hb.env.timingOf(r).majorityLinger
	switch {
	case !hb.env.treeOf(r, hb.env.latest()).Contains(hb.env.latest().ranks(up)):
		r.fallback.treeLostAt = hb.env.now
		hb.lingerUntil = max(hb.lingerUntil, hb.env.now.Add(linger))
		hb.requestVotes(r)
	case !r.fallback.wanted && !r.fallback.used:
	case r.state != requestHolding:
		if hb.env.now >= r.fallback.treeLostAt.Add(linger) {
			hb.endVoteRequest(r)
		}
	case hb.validity.holdsByTree(r, up):
		r.fallback.used = false
		hb.endVoteRequest(r)
	default:
		hb.requestVotes(r)
	}
}

// requestVotes starts to ask the members for the majority fallback. The KeepAlives that ask for it
// go out before any Request. Otherwise the reply to the Request would renew the member's promise to
// support tree quorums, and the member could not switch until that promise expired (R14).
func (hb *heartbeat) requestVotes(r *request) {
	if r.fallback.wanted {
		return
	}
	r.fallback.wanted = true
	hb.votesWanted++
	if !hb.askedMajority {
		hb.sendKeepAlives()
	}
	hb.env.timers.setEarlier(&hb.env.peerTimer, hb.lastKeepAlive.Add(hb.interval()))
}

// endVoteRequest records that a request no longer needs the fallback in which any majority of
// members can grant a lock.
func (hb *heartbeat) endVoteRequest(r *request) {
	if r.fallback.wanted {
		r.fallback.wanted = false
		hb.votesWanted--
	}
}

// needsMajority reports whether KeepAlives should ask the members for the fallback in which any
// majority of them can grant a lock.
func (hb *heartbeat) needsMajority() bool {
	if hb.votesWanted > 0 {
		return true
	}
	return hb.env.now < hb.lingerUntil && hb.table.holding == 0
}
