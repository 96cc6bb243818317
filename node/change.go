package node

import (
	"errors"
	"fmt"
	"slices"

	"github.com/treequorum/dmutex/node/internal/mutant"
	"github.com/treequorum/dmutex/quorum"
)

// Two lists can have majorities that share nobody. So a member names every list by which somebody
// may hold a lock, and its answers count only for a requester that satisfies them all (R37, R38).
// This file says when it takes a list up, and when it drops one:
//
//	d and e start with abcde, and hear a, b and c       they name abcde and abc
//	c gets the new list, then b                         so do these
//	T(1+d) later no majority of abc is left             all but a name abcde alone

// PersistentState is what a member's next process should know of this one (R42).
type PersistentState struct {
	Lists      Lists    // its own list first, then former own ones, or their heirs, that it still names
	Quarantine Duration // the longest T(1+d) by which its answers may still count
}

// Valid reports whether a member could have written it.
func (r PersistentState) Valid() bool {
	return r.Lists.valid() && r.Lists.fit() && r.Quarantine <= maxQuarantine
}

// PersistentState returns what a member's driver writes down for [Config].PersistentState, if it has a disk, before it
// sends the first message. From then on an older one is as safe, and it may be written late; but see PersistentStateWith.
func (n *Node) PersistentState() PersistentState {
	r := PersistentState{Lists: *n.spell(n.own | n.former), Quarantine: n.timing.quarantine}
	if n.quarantined {
		r.Quarantine = max(r.Quarantine, n.cfg.PersistentState.Quarantine)
	}
	return r
}

// PersistentStateWith returns what to write down before SetMembers is called with these arguments, or why that
// would fail. It changes nothing.
func (n *Node) PersistentStateWith(members []string, addrs map[string]string) (PersistentState, error) {
	next, err := n.configWith(members, addrs)
	r := n.PersistentState()
	r.Lists.Names = slices.Insert(slices.DeleteFunc(r.Lists.Names, next.list().has), 0, next.Members)
	for _, name := range sortedKeys(addrs) {
		r.Lists.Addrs[name] = addrs[name]
	}
	if err == nil && !r.Lists.fit() {
		err = errNoRoom()
	}
	return r, err
}

// configWith returns the configuration with another own list, and whether a running node can take it.
func (sh *shared) configWith(members []string, addrs map[string]string) (Config, error) {
	next := sh.cfg
	next.Members, next.Addrs = slices.Sorted(slices.Values(members)), addrs
	switch {
	case slices.Contains(members, next.Name) != sh.isMember():
		return next, errors.New("node: a node that joins or leaves the members needs a restart")
	case next.fingerprint() != sh.fingerprint:
		return next, errors.New("node: with tree-only, another list of members needs a restart")
	case len(sh.lists) >= MaxLists/2 && sh.find(next.Members) == nil: // R32: the rest of the room is for those of others
		return next, errNoRoom()
	}
	return next, next.validate()
}

// Lacking returns those of a new list that are not ready to grant, if it has no majority without them. A driver
// should then hold the list back: locks would stop, and going back would not end it (R40).
func (n *Node) Lacking(members []string) []string {
	if !n.isMember() || n.spelled.has(slices.Sorted(slices.Values(members))) {
		return nil
	}
	lacking := slices.DeleteFunc(slices.Clone(members), func(name string) bool {
		if p := n.peer(name); p != nil {
			return n.isUp(p) && p.vote != VoteNone
		}
		return slices.ContainsFunc(n.byName[name], func(s *session) bool { return !s.young && !s.disconnected && !s.goodbye })
	})
	if len(members)-len(lacking) >= quorum.Majority(len(members)) {
		return nil
	}
	return lacking
}

// startLists has the node know its own list, and a member name those of its record, too (R42).
func (n *Node) startLists() error {
	own := n.learn(n.cfg.list(), n.now)
	if slices.Contains(n.cfg.Members, n.cfg.Name) {
		n.own = own
	}
	if recorded := &n.cfg.PersistentState.Lists; n.isMember() && len(recorded.Names) > 0 && !n.mutants.Has(mutant.RecordIgnored) {
		lists := n.learn(recorded, n.now)
		if lists == 0 {
			return errNoRoom()
		}
		if n.former = lists &^ own; n.former != 0 {
			n.countRule(42)
		}
	}
	if !n.cfg.Standalone {
		n.youngUntil = n.now.Add(n.timing.quarantine)
	}
	n.name(n.own | n.former)
	return nil
}

func errNoRoom() error {
	return fmt.Errorf("node: too many lists of members are in force, or they have more than %d names in all: "+
		"keep the last list until the change is over, and remove members before you add others", MaxMembers)
}

// SetMembers gives the node another own list, or other addresses, and keeps the map. A member
// goes on naming the former list, and is young again (R43). After an error nothing has changed.
func (n *Node) SetMembers(now Instant, members []string, addrs map[string]string) error {
	n.settle(now)
	defer n.settle(now)
	return n.setMembers(members, addrs)
}

func (n *Node) setMembers(members []string, addrs map[string]string) error {
	next, err := n.configWith(members, addrs)
	if err != nil {
		return err
	}
	was := n.cfg
	n.cfg = next
	own := n.learn(next.list(), n.now)
	if own == 0 {
		n.cfg = was
		return errNoRoom()
	}
	if n.isMember() && own != n.own {
		n.countRule(43)
		if n.mutants.Has(mutant.FormerListForgotten) {
			n.names, n.own = 0, 0
		}
		n.own, n.former, n.tookUp = own, (n.former|n.own)&^own, n.now
		n.youngUntil = max(n.youngUntil, n.now.Add(n.timing.quarantine))
	}
	n.name(n.names | n.own)
	return nil
}

// isMember reports whether this node is on its own list.
func (sh *shared) isMember() bool { return sh.own != 0 }

// young reports whether answers may still count that did not name this node's own list.
func (sh *shared) young() bool { return sh.now < sh.youngUntil }

// name has a member name these lists from its next message on (R37). A client names none; its
// messages have the hash of its own list, which members then need not spell out.
func (n *Node) name(s listSet) {
	n.countRule(37)
	n.names, n.former, n.spelled = s, n.former&s, n.cfg.list()
	if n.isMember() {
		n.spelled = n.spell(s)
	}
	n.list, n.namedAt = n.spelled.hash(), n.now
	for i := range n.lists {
		if l := &n.lists[i]; s.has(l) && n.young() {
			l.old = n.former.has(l) || !n.own.has(l) && !n.cfg.PersistentState.Lists.has(n.cfg.Members)
		}
	}
	n.heartbeat.keepAliveSoon()
}

// takeUp has this member name the own list of another one with which it has no list in common (R39). It is
// enough that one of the two does. Where it can, the rule leaves that to the one that is young, or
// alone with its list: a wrong or an old list should burden only the node that has it.
func (n *Node) takeUp(m *Message) {
	theirs := m.Lists.Names[0]
	switch {
	case !n.grantsTo(m.From), m.fromClient(), !slices.Contains(theirs, m.From), n.fromFormer(m):
	case slices.ContainsFunc(m.Lists.Names, n.spelled.has), m.Young && !n.young(), n.letsGoFirst(m):
	case n.mutants.Has(mutant.NotTakenUp):
	default:
		n.countRule(39)
		l := n.learn(&Lists{Names: [][]string{theirs}, Addrs: m.Lists.Addrs}, n.now)
		if l == 0 {
			n.cannotName()
			return
		}
		n.tookUp = n.now
		n.name(n.names | l)
	}
}

// letsGoFirst reports whether this member leaves it to the sender, for now: a majority of its own list has that
// list, too, and the sender may not have heard yet what this member names.
func (mb *member) letsGoFirst(m *Message) bool {
	told := m.Type.FromMember() && m.Echo >= mb.namedAt.Add(mb.timing.replyTimeout) // a KeepAlive of the same moment may be from before
	if mb.young() || told || mb.mutants.Has(mutant.TakenUpAtOnce) {
		return false
	}
	alike := 0
	for i := range mb.peers {
		if p := &mb.peers[i]; p.own == mb.own && !mb.suspected(p) {
			alike++
		}
	}
	return alike >= quorum.Majority(len(mb.cfg.Members))
}

// fromFormer reports whether a later process of the message's sender is heard (R11).
func (n *Node) fromFormer(m *Message) bool {
	if p := n.peer(m.From); p != nil {
		return n.isStaleIncarnation(p, m.FromIncarnation)
	}
	return m.From == n.cfg.Name || n.Replaced(m.From, m.FromIncarnation)
}

// cannotName has a member refuse everybody while it hears of a list that it cannot take up (R39).
func (mb *member) cannotName() { mb.refusesUntil = mb.now.Add(mb.timing.sessionTimeout) }

// hearSettled notes whether a peer is past its youth, and takes its floors (R41). A client has none.
func (n *Node) hearSettled(p *peer, m *Message) {
	switch {
	case m.Young && !n.mutants.Has(mutant.YoungHasLeft):
		p.settled = 0
	case m.Echo > n.now:
	case m.fromClient(), n.mutants.Has(mutant.FloorsNotCarried):
		p.settled = m.Echo
	case m.Type == MsgKeepAliveAck && m.HighWaterKnown:
		n.countRule(41)
		p.settled = m.Echo
		n.highWater.raise(m.HighWater)
	}
}

// dropLists drops the lists by which nobody can hold any more without another one that this member
// names (R40).
func (n *Node) dropLists() {
	if n.young() || !n.highWater.known || n.now < n.tookUp.Add(n.timing.retry) { // each turn costs a round of KeepAlives
		return
	}
	for i := range n.lists {
		if l := &n.lists[i]; (n.names &^ n.own).has(l) && n.isLeft(l) {
			n.countRule(40)
			n.highWater.raise(n.highWater.wallMark()) // R41: those that took the last token may all be clients now
			n.recordHeirs(l)
			n.name(n.names &^ l.bit)
		}
	}
}

// recordHeirs has the lists for which members have left a list take its place in the record (R42): it is safe to
// drop only for a member that names these, also after a restart.
func (mb *member) recordHeirs(l *list) {
	if mb.former.has(l) && !mb.mutants.Has(mutant.HeirsNotRecorded) {
		for _, i := range l.peers {
			mb.former |= mb.peers[i].own & mb.names &^ mb.own
		}
	}
}

// isLeft reports whether so many have left a list that the rest cannot grant a lock (R40). Clients
// have no floors to pass on, so they count only when nobody else could have any. A majority must
// be heard: else each half of the list could leave it for a list of its own.
func (mb *member) isLeft(l *list) bool {
	rest := l.members.Without(mb.self)
	var clients, unheard quorum.Set
	for i := range rest.All() {
		switch p := &mb.peers[i]; {
		case p.settled < max(mb.tookUp, mb.started), mb.now >= p.settled.Add(mb.timing.ttl), !p.client && p.own&mb.names == 0:
			unheard = unheard.With(i)
		case p.client:
			clients = clients.With(i)
		case !p.own.has(l):
			rest = rest.Without(i)
		}
	}
	switch {
	case unheard.Len() >= l.blocking() && !mb.mutants.Has(mutant.LeftByHalf):
		return false
	case mb.mutants.Has(mutant.LeftByFewer):
		return rest.Len() <= l.majority()
	}
	grants := func(tree *quorum.Tree) bool { return mb.cfg.isQuorum(tree, l.ranks(rest)) }
	return rest == clients || rest.Len() < l.majority() && !mb.cfg.anyTree(l, grants)
}
