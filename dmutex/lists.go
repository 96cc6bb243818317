package dmutex

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/treequorum/dmutex/node"
)

// SetPeers replaces [Config].Peers while the node runs: other members, or other addresses. Locks stay
// held, and new ones are granted all the while. Start the new members first, then call SetPeers on those
// that stay, in any order; stop those that leave once [Node.Lists] shows one list in force, some
// LeaseTTL x 1.4 after the last call. Clients learn the new list by themselves.
//
// One name more or less at a time is safe whatever fails; for more see [Config].StateDir.
//
// It copies peers, and waits for the disk but not for the network. The node goes on listening where it
// does. After an error nothing has changed: peers are not valid, the list file cannot be written, the node
// is closed, or the change needs a restart: this node itself joins or leaves, or TreeOnly is set.
func (n *Node) SetPeers(peers []Peer) error {
	next := n.cfg
	next.Peers = peers
	if n.cfg.isListed() && !next.isListed() && len(peers) > 0 {
		return fmt.Errorf("dmutex: %q is not on the new list of peers, and keeps the old one: if it is to leave, stop it once one list is in force", next.Name)
	}
	if err := errors.Join(next.validatePeers(), next.validateTLS()); err != nil {
		return err
	}
	members, addrs := next.members()
	n.relisting.Lock()
	defer n.relisting.Unlock()
	var record node.Record
	err := n.closedError() // unless the loop answers
	n.query(func(core *node.Node, _ node.Instant) { record, err = core.RecordWith(members, addrs) })
	if err != nil {
		return fmt.Errorf("dmutex: peers not changed: %w", err)
	}
	if err := n.cfg.writeListFile(record); err != nil {
		return err
	}
	err = n.closedError()
	n.query(func(core *node.Node, now node.Instant) { err = core.SetMembers(now, members, addrs) })
	return err
}

// members returns Peers for the core, which tells others their addresses.
func (c *Config) members() (names []string, addrs map[string]string) {
	addrs = c.addresses()
	names = slices.Sorted(maps.Keys(addrs))
	if checkReachable(addrs[c.Name]) != nil { // it only says where to listen
		delete(addrs, c.Name)
	}
	return names, addrs
}

// talkTo has all parts of the node follow the lists that its core knows.
func (n *Node) talkTo(lists *node.Lists) {
	n.members.Store(int32(len(lists.Everybody())))
	n.log.addrs.Store(&lists.Addrs)
	if n.transport != nil {
		n.transport.SetPeers(lists.Addrs)
	}
	if n.gossip != nil {
		n.gossip.SetPeers(lists.Addrs)
	}
}

// ListsStatus says how far a change of the members has come, as one node sees it.
type ListsStatus struct {
	Lists   []List // that this node knows
	InForce int    // how many of them are; the change is over at 1
	Summary string // for people: "2 lists in force: h5 still has the old one"; empty when all is as usual
	Advice  string // for people: what is left to do; empty: nothing
}

// List is a list of members.
type List struct {
	Members []string // sorted
	Own     bool     // it is this node's Peers
	InForce bool     // locks may still need a majority of it
	Nodes   []string // the members that answer and have it as their Peers, sorted
}

// Lists returns the lists of members that this node knows, and what is left to do until there is
// one; nothing after the node has stopped. It does not wait for the network.
func (n *Node) Lists() ListsStatus {
	var s ListsStatus
	n.query(func(c *node.Node, now node.Instant) { s = change{c.Status(now)}.status() })
	return s
}

// change puts into words what a core knows of lists.
type change struct{ node.Status }

func (c change) status() ListsStatus {
	var s ListsStatus
	for _, l := range c.Lists {
		inForce := c.inForce(l)
		s.Lists = append(s.Lists, List{Members: slices.Clone(l.Members), Own: l.Own, InForce: inForce, Nodes: l.OwnOf})
		if inForce {
			s.InForce++
		}
	}
	goal := c.goal()
	facts := c.facts(goal, s.InForce)
	switch {
	case len(facts) == 0:
	case s.InForce == 1:
		s.Summary = "1 list in force: " + strings.Join(facts, "; ")
	default:
		s.Summary = fmt.Sprintf("%d lists in force: %s", s.InForce, strings.Join(facts, "; "))
	}
	s.Advice = c.advice(goal, s.InForce)
	return s
}

// inForce reports whether a member waits for a list to end, or a majority of it may still have it.
func (c change) inForce(l node.ListStatus) bool {
	rest := without(l.Members, c.peers(func(p node.PeerStatus) bool { return p.Client }))
	var answering int
	for _, other := range c.Lists {
		rest, answering = without(rest, other.OwnOf), answering+len(other.OwnOf)
	}
	held := len(l.OwnOf) > 0 && isMajority(len(rest)+len(l.OwnOf), l)
	return held || len(l.NamedBy) > len(l.OwnOf) || len(l.NamedBy) == answering
}

func isMajority(count int, l node.ListStatus) bool { return 2*count > len(l.Members) }

// goal guesses the list that all are to have: a member's own if it came after the others, else the one
// in force that this node heard of last. Nothing but words depends on it.
func (c change) goal() node.ListStatus {
	cameLast := slices.ContainsFunc(c.Lists, func(l node.ListStatus) bool { return l.Old && len(l.NamedBy) > 0 })
	goal := c.Lists[0]
	for _, l := range c.Lists {
		if l.Own && cameLast {
			return l
		}
		if c.inForce(l) && len(l.OwnOf) > 0 {
			goal = l
		}
	}
	return goal
}

// facts say who does not have the goal.
func (c change) facts(goal node.ListStatus, inForce int) []string {
	var facts []string
	for _, l := range c.Lists {
		switch {
		case len(l.OwnOf) == 0, slices.Equal(l.Members, goal.Members):
		case l.Old, l.Own && c.self() != nil:
			facts = append(facts, subject(l.OwnOf, "still has", "still have")+" the old one")
		default:
			facts = append(facts, subject(l.OwnOf, "has", "have")+" another one ("+difference(goal.Members, l.Members)+")")
		}
	}
	switch {
	case len(facts) > 0:
	case inForce > 1:
		return []string{"all members that answer have the new one"}
	case !goal.Own:
		return []string{"this node was given another one"}
	}
	return facts
}

// advice says what to do next.
func (c change) advice(goal node.ListStatus, inForce int) string {
	var behind []string
	silent := c.peers(func(p node.PeerStatus) bool { return !p.Up && !p.Starting && !p.Client && !p.Differs })
	for _, l := range c.Lists {
		gone := among(l.Members, silent)
		if (!c.Enough || len(among(l.NamedBy, c.self())) > 0) && c.inForce(l) && !isMajority(len(l.Members)-len(gone), l) {
			return fmt.Sprintf("start %s; if a majority is gone for good, stop all agents that are left, remove their list files (%s), "+
				"and only then start them with the new list", strings.Join(gone, ", "), ListFile)
		}
		if !slices.Equal(l.Members, goal.Members) {
			behind = append(behind, l.OwnOf...)
		}
	}
	if stay := among(goal.Members, behind); len(stay) > 0 {
		return fmt.Sprintf("give %s the same peers as %s, then reload or restart", strings.Join(stay, ", "), strings.Join(goal.OwnOf, ", "))
	}
	for _, l := range c.Lists {
		rest := without(l.Members, goal.OwnOf)
		if len(l.NamedBy) > len(l.OwnOf) && isMajority(len(rest), l) && len(among(rest, slices.Concat(behind, silent))) > 0 {
			return fmt.Sprintf("too few of the old members have the new list: start %s with it, too, and stop nobody yet",
				strings.Join(among(rest, slices.Concat(behind, silent)), ", "))
		}
	}
	switch {
	case inForce > 1:
		return "wait, and stop nobody yet: the old list ends by itself"
	case len(behind) > 0:
		return subject(behind, "is not a member any more: stop it", "are not members any more: stop them")
	case !goal.Own:
		return "locks keep working; set this node's peers to " + strings.Join(goal.Members, ", ")
	}
	return ""
}

func (c change) peers(which func(node.PeerStatus) bool) []string {
	var names []string
	for _, p := range c.Peers {
		if which(p) {
			names = append(names, p.Name)
		}
	}
	return names
}

// self returns the name of this node if it is a member.
func (c change) self() []string {
	return c.peers(func(p node.PeerStatus) bool { return p.Self && !p.Client })
}

// difference says how a list differs from another one.
func difference(from, to []string) string {
	var parts []string
	if more := without(to, from); len(more) > 0 {
		parts = append(parts, "with "+strings.Join(more, ", "))
	}
	if fewer := without(from, to); len(fewer) > 0 {
		parts = append(parts, "without "+strings.Join(fewer, ", "))
	}
	return strings.Join(parts, ", ")
}

func without(names, others []string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return slices.Contains(others, name) })
}

func among(names, others []string) []string { return without(names, without(names, others)) }
