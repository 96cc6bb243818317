package node

import (
	"cmp"
	"slices"
	"strings"

	"github.com/treequorum/dmutex/quorum"
)

// Stats counts what a node has done since it started.
type Stats struct {
	Sent     [maxMessageType]uint64 // The messages sent to other nodes, by MessageType.
	Acquired uint64                 // The leases acquired, including local handoffs.
	Lost     uint64                 // The leases lost.
	Rules    [LastRule + 1]uint64   // How often each rule has applied, by rule number.
}

// LastRule is the number of the last rule in the package documentation.
const LastRule = 56

// countRule records that one of the numbered rules in the package documentation has applied. The
// simulator uses the counts to measure its coverage.
func (sh *shared) countRule(rule uint8) { sh.stats.Rules[rule]++ }

// Stats returns a copy of the counters.
func (n *Node) Stats() Stats { return n.stats }

// PeerStatus describes a member as this node sees it.
type PeerStatus struct {
	Name          string
	Self          bool   // The member is this node.
	Up            bool   // This node is willing to send requests to the member.
	Starting      bool   // The member replies, but is still in its startup wait.
	Mismatch      bool   // The member runs with incompatible settings.
	Client        bool   // The node reports that it is no longer a member.
	UnreachableAt string // The address at which the member cannot reach this node, if any.
	Incarnation   Incarnation
	Session       uint64   // This node's session number at the member.
	RoundTrip     Duration // The round-trip time, or zero if it has not been measured.
	Vote          Vote     // The kind of quorum that the member last supported.
}

// ListStatus is a list of members as this node sees it. Members that do not answer are left out.
type ListStatus struct {
	Members []string // sorted; not to be written
	Own     bool     // that of this node's configuration
	Old     bool     // it was in force when this member got its own one
	NamedBy []string // members whose answers count only for a requester that satisfies it (R38)
	OwnOf   []string // those of them whose own list it is
}

// Status is a snapshot of what a node knows about itself and its peers.
type Status struct {
	Incarnation    Incarnation
	Quarantined    bool
	QuarantineLeft Duration // The remaining wait before this member may grant.
	HighWaterKnown bool     // The member has relearned the highest fencing tokens (R28).
	// How much longer the first attempt to relearn the fencing tokens may take.
	HighWaterDue    Duration
	Stopped         bool         // The node ignores all messages.
	Majority        int          // The size of a majority of the configured members.
	Lists           []ListStatus // All lists that the node knows.
	Refusing        bool         // The member has heard of a list that it cannot name (R39).
	HasQuorum       bool         // The members that are up are enough to grant locks.
	AwaitingContact []string     // The members still needed for a quorum after a clean restart.
	Peers           []PeerStatus // The members of all lists, sorted by name.
	Locks           int          // The number of locks with state at this member.
	Sessions        int          // The number of requester processes that this member serves.
	Requests        int          // The number of requests that this node has made.
	Queued          int          // The number of requests that wait at this member.
}

// Status returns a snapshot of the node's state.
func (n *Node) Status(now Instant) Status {
	n.settle(now)
	s := Status{
		Incarnation: n.inc, Quarantined: n.quarantined, HighWaterKnown: n.highWater.known,
		Stopped: n.stopped, Majority: n.mainList().majority(),
		Refusing: n.isMember() && n.now < n.refusesUntil, Locks: len(n.locks),
		Sessions: len(n.sessions), Requests: len(n.requests),
	}
	if s.Quarantined {
		s.QuarantineLeft = n.quarantine.at.Sub(n.now)
	}
	if n.isMember() && !s.Quarantined && !s.HighWaterKnown {
		s.HighWaterDue = max(0, n.quarantine.at.Add(n.timing.holderRetry).Sub(n.now))
	}
	s.Queued = n.queued
	s.HasQuorum, s.AwaitingContact = n.hasQuorumForAll(n.upSet()), n.awaitingContact()
	for i := range n.lists {
		s.Lists = append(s.Lists, n.listStatus(&n.lists[i]))
	}
	for i := range n.peers {
		p := &n.peers[i]
		status := PeerStatus{
			Name: p.name, Self: i == n.self, Up: n.isUp(p), Starting: p.starting,
			Mismatch: p.mismatch, Client: p.client && !n.suspected(p),
			Incarnation: p.inc, Session: p.session, Vote: p.vote,
		}
		if !n.suspected(p) {
			status.UnreachableAt = p.unreachableAt
		}
		if p.measured {
			status.RoundTrip = p.roundTrip
		}
		s.Peers = append(s.Peers, status)
	}
	return s
}

func (sh *shared) listStatus(l *list) ListStatus {
	s := ListStatus{Members: l.names, Own: slices.Equal(l.names, sh.cfg.Members), Old: l.old}
	for i := range sh.peers {
		if p := &sh.peers[i]; p.names.has(l) && !sh.suspected(p) {
			s.NamedBy = append(s.NamedBy, p.name)
			if p.own.has(l) {
				s.OwnOf = append(s.OwnOf, p.name)
			}
		}
	}
	return s
}

// mainList returns the list to display. That is the configured list, or the most recently learned
// list for a client that has forgotten the configured one.
func (sh *shared) mainList() *list {
	return cmp.Or(sh.find(sh.cfg.Members), &sh.lists[len(sh.lists)-1])
}

// UnreachableFrom returns the members that reply to this node but cannot reach it, and the
// addresses that they dial, separated by commas.
//
// One such member may have a problem of its own. The result is therefore empty unless at least two
// members, and more than half of those that reply, report the problem.
func (n *Node) UnreachableFrom(now Instant) (by []string, at string) {
	n.settle(now)
	var answering int
	var addrs []string
	for i := range n.peers {
		p := &n.peers[i]
		if i == n.self || n.suspected(p) {
			continue
		}
		answering++
		if p.unreachableAt != "" {
			by, addrs = append(by, p.name), append(addrs, p.unreachableAt)
		}
	}
	if len(by) < 2 || 2*len(by) <= answering {
		return nil, ""
	}
	slices.Sort(addrs)
	return by, strings.Join(slices.Compact(addrs), ", ")
}

// Tree returns the quorum tree of a lock and the member names, indexed by their number in the tree.
// The caller must not modify the names.
func (n *Node) Tree(lock string) (*quorum.Tree, []string) {
	l := n.mainList()
	return n.cfg.tree(l, lock), l.names
}

// Availability describes whether a set of members can grant a lock.
type Availability struct {
	Quorum    []string // The members that this node would contact: a tree quorum, or all members.
	Available bool     // The given members are enough to grant the lock.
	Needed    []string // A minimal set of further members that would make the lock available.
}

// Availability computes whether a lock could be acquired if only the given members were reachable.
func (n *Node) Availability(lock string, reachable []string) Availability {
	up := n.numbersOf(reachable)
	suffice := func(up quorum.Set) bool {
		return n.underSome(up, func(l *list, up quorum.Set) bool {
			return n.cfg.isQuorum(n.cfg.tree(l, lock), up)
		})
	}
	tree := n.cfg.tree(n.mainList(), lock)
	o := Availability{Quorum: n.namesOf(n.selectQuorum(tree, up, n.values)), Available: suffice(up)}
	switch {
	case o.Available:
	case n.cfg.TreeOnly && !n.changing():
		o.Needed = n.namesOf(tree.Missing(up))
	default:
		more := quorum.All(len(n.peers)).Minus(up)
		for i := range slices.Backward(n.peers) {
			if suffice(up.Union(more.Without(i))) {
				more = more.Without(i)
			}
		}
		o.Needed = n.namesOf(more)
	}
	return o
}
