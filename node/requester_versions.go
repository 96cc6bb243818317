package node

import (
	"slices"

	"github.com/treequorum/dmutex/node/membership"
	"github.com/treequorum/dmutex/quorum"
)

// Package membership decides the configurations. This file keeps leases safe while one version
// follows another: a requester holds a lock under one version at a time (R40). member_versions.go
// has the member's side.

// layout is a configuration in the form in which a requester evaluates it.
type layout struct {
	*membership.Configuration
	members quorum.Set     // The voters, by their numbers among the peers.
	peers   []int          // The number of each voter, by its rank in the trees.
	trees   []*quorum.Tree // The trees by rotation. Each is built when it is first needed.
}

func (l *layout) majority() int { return quorum.Majority(len(l.Voters)) }

// hasMajority reports whether a set of peers includes a majority of the voters.
func (l *layout) hasMajority(peers quorum.Set) bool {
	return peers.Intersect(l.members).Len() >= l.majority()
}

// rotated returns the tree with the given rotation.
func (l *layout) rotated(rotation int) *quorum.Tree {
	if l.trees[rotation] == nil {
		// New cannot fail, because the configuration is valid and the rotation is in range.
		l.trees[rotation], _ = quorum.New(len(l.Voters), rotation)
	}
	return l.trees[rotation]
}

// ranks converts a set of peers to the ranks of the voters among them.
func (l *layout) ranks(peers quorum.Set) quorum.Set {
	if l.members == quorum.All(len(l.Voters)) {
		return peers.Intersect(l.members)
	}
	var ranks quorum.Set
	for rank, i := range l.peers {
		if peers.Has(i) {
			ranks = ranks.With(rank)
		}
	}
	return ranks
}

// expiry records until when a member's replies are valid under each version that they named (R38).
// It keeps two versions, because a requester uses no more. It is part of the [Checkpoint] format.
type expiry [2]struct {
	Version uint64
	Until   Instant
}

// renew records a reply that named a version. A third version replaces the one that expires first.
func (e *expiry) renew(version uint64, until Instant) {
	slot := &e[0]
	secondFits := e[1].Version == version || e[1].Until < e[0].Until
	if e[0].Version != version && secondFits {
		slot = &e[1]
	}
	if slot.Version != version || slot.Until < until {
		slot.Version = version
		slot.Until = until
	}
}

// anyVersion is an argument of expiry.under that matches every reply.
const anyVersion = ^uint64(0)

// under returns until when the replies that named a version are valid, or zero if there were none.
func (e *expiry) under(version uint64) Instant {
	var until Instant
	for _, slot := range e {
		if slot.Version == version || version == anyVersion {
			until = max(until, slot.Until)
		}
	}
	return until
}

// latest returns the current configuration, which is the latest one that this node has written.
func (env *environment) latest() *layout { return &env.layouts[0] }

// changing reports whether the requester still uses the previous configuration too (R40).
func (env *environment) changing() bool { return len(env.layouts) > 1 }

// isBehind reports whether a member should have named the current version by now. Its grants will
// not count, so it is treated as down. The usual cause is a full disk (R43). Only a recent reply
// shows that, because an idle requester may not have heard from the member since its pause (R39).
func (env *environment) isBehind(p *peer) bool {
	return p.named != 0 && p.named < env.latest().Version && p.lastReply >= env.namingDeadline(p)
}

// anyStuck reports whether a member is still behind two lease TTLs after the change (R43).
func (env *environment) anyStuck() bool {
	stuck := func(p peer) bool { return p.behind && !env.suspected(&p) }
	return env.now >= env.learnedAt.Add(2*env.timing.ttl) && slices.ContainsFunc(env.peers, stuck)
}

// namingDeadline returns the time from which a member's replies must name the current version when
// they arrive (R43).
func (env *environment) namingDeadline(p *peer) Instant {
	switched := env.timing.versionSwitch + env.timing.replyTimeoutFor(p.roundTrip)
	return env.learnedAt.Add(max(env.timing.staleAfter, switched))
}

// outlastsVersionSwitch reports whether a lease with the given deadline can still be renewed after
// all members have named the current version (R19). Until then, it is possible that neither version
// has a quorum of members that name it, so that no reply renews the lease.
func (env *environment) outlastsVersionSwitch(until Instant, replyTimeout Duration) bool {
	return until >= env.learnedAt.Add(env.timing.versionSwitch+env.timing.keepAliveHolding+replyTimeout)
}

// membersAhead returns the members whose grants no longer count at this node, because they name a
// version that this node has not written. The usual cause is a full disk at this node (R43).
func (env *environment) membersAhead() quorum.Set {
	version := env.latest().Version
	return env.peersWhere(func(p *peer) bool { return p.named > version && p.grants.under(version) <= env.now })
}

// useConfiguration makes the requester use a new configuration. The requester keeps the previous
// one if it is the immediate predecessor. No lock can be held under any older version (R40).
func (rq *requester) useConfiguration(next *membership.Configuration) {
	configs := []*membership.Configuration{next}
	if previous := rq.env.latest().Configuration; next.Follows(previous) {
		configs = append(configs, previous)
	}
	if !rq.env.latest().Committed() {
		rq.env.forgetMissedReplies()
	}
	rq.env.learnedAt = rq.env.now
	rq.setLayouts(configs)
	rq.heartbeat.keepAliveSoon()
}

// forgetMissedReplies clears the missed deadlines of the members that have sent a message. A node
// drops their replies until it has a configuration (R37), so they were not silent.
func (env *environment) forgetMissedReplies() {
	for i := range env.peers {
		if p := &env.peers[i]; p.ttl != 0 {
			p.failed = false
			p.awaitingSince = 0
		}
	}
}

// retirePrevious stops using the previous configuration once a majority votes under the current
// one, and every held lock is valid under the current one (R40).
func (rq *requester) retirePrevious() {
	if !rq.env.changing() {
		return
	}
	l := rq.env.latest()
	votes := 0
	for _, i := range l.peers {
		p := &rq.env.peers[i]
		if max(p.treeVote.under(l.Version), min(p.majorityVote, p.grants.under(l.Version))) > rq.env.now {
			votes++
		}
	}
	if votes >= l.majority() && !slices.ContainsFunc(rq.table.requests, func(r *request) bool {
		return r.state == requestHolding && rq.validity.deadlinesUnder(r, l).until <= rq.env.now
	}) {
		rq.setLayouts([]*membership.Configuration{l.Configuration})
	}
}

// setLayouts makes the voters of the given configurations the peers. The first configuration is the
// current one. With a single configuration, a peer's number is its rank in the trees.
func (rq *requester) setLayouts(configs []*membership.Configuration) {
	// Consecutive versions differ by one voter, so the larger one contains the other.
	largest := slices.MaxFunc(configs, func(a, b *membership.Configuration) int {
		return len(a.Voters) - len(b.Voters)
	})
	before := rq.env.peers
	was := rq.env.replacePeers(largest)
	rq.env.layouts = make([]layout, len(configs))
	for i, c := range configs {
		members := rq.env.numbersOf(c.Names())
		rq.env.layouts[i] = layout{c, members, slices.Collect(members.All()), make([]*quorum.Tree, len(c.Voters))}
	}
	rq.validity.resize(len(rq.env.peers))
	rq.table.free = nil
	rq.env.reexamine = true
	for _, r := range rq.table.requests {
		r.renumber(was, before, rq.env.peers)
	}
}

// replacePeers builds the peer table for the voters of c, and returns the previous number of each
// peer. A name that has another directory is a new peer, with no grants and no votes (R37).
func (env *environment) replacePeers(c *membership.Configuration) numbering {
	table := peerTable{
		index:   make(map[string]int),
		self:    -1,
		nearest: make([]int, len(c.Voters)),
		weights: make([]int64, len(c.Voters)),
	}
	var was numbering
	for i, v := range c.Voters {
		p := peer{name: v.Name, id: -1, lastReply: env.now, up: true}
		p.assumeRoundTrip(env.timing.replyTimeout)
		if known := env.withDirectory(env.peer(v.Name), v.Directory); known != nil && !env.belongsToOtherCluster(c) {
			p = *known
		}
		ownPlaceholder := v.Name == env.cfg.Name && !c.Committed()
		if v == env.membership.Self() || ownPlaceholder {
			table.self = i
			p.inc = env.inc
			p.assumeRoundTrip(0)
		}
		was = append(was, p.id)
		p.id = i
		p.directory = v.Directory
		table.index[v.Name] = i
		table.peers = append(table.peers, p)
	}
	env.peerTable = table
	return was
}

// belongsToOtherCluster reports whether this node has a committed configuration of another cluster
// than that of c.
func (env *environment) belongsToOtherCluster(c *membership.Configuration) bool {
	return env.latest().Committed() && env.latest().Cluster != c.Cluster
}

// withDirectory returns p if that peer has the given directory ID, and nil otherwise (R37). While
// no configuration is known, any ID matches, because no reply counts yet. The argument p may be
// nil.
func (env *environment) withDirectory(p *peer, directory uint64) *peer {
	if p != nil && p.directory != directory && env.latest().Committed() {
		return nil
	}
	return p
}

// numbering maps the number of each peer to its previous number, or to -1 if the peer is new.
type numbering []int

// of converts a set from the previous numbers to the new ones.
func (was numbering) of(before quorum.Set) quorum.Set {
	var s quorum.Set
	for i, j := range was {
		if before.Has(j) {
			s = s.With(i)
		}
	}
	return s
}

// renumber adapts a request to a new peer table.
//
// A removed member gets no Release. If the member were added again, that Release could arrive after
// a new Request and free a grant that is in use. For the same case, the request remembers what it
// has yielded to the member (R18).
func (r *request) renumber(was numbering, before, peers []peer) {
	for i, pr := range r.progress {
		if pr.yielded != 0 && !slices.Contains(was, i) {
			if r.yields == nil {
				r.yields = make(map[string]progress)
			}
			r.yields[before[i].name] = progress{yielded: pr.yielded, yieldedInc: pr.yieldedInc}
		}
	}
	all := make([]progress, len(peers))
	for i, j := range was {
		all[i] = r.yields[peers[i].name]
		if j >= 0 {
			all[i] = r.progress[j]
		}
	}
	r.progress = all
	r.contacted = was.of(r.contacted)
	r.entry.tally.members = was.of(r.entry.tally.members)
	r.targets = was.of(r.targets)
	r.spare = was.of(r.spare)
	r.blocked = was.of(r.blocked)
}
