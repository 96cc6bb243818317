package node

import (
	"fmt"
	"slices"

	"github.com/treequorum/dmutex/node/internal/mutant"
	"github.com/treequorum/dmutex/quorum"
)

// While the members change, several lists are in force. This file is about the lists that a node
// knows, and by which of them it may hold a lock (R38); change.go is about those that a member names.

// What a node knows at a time is bounded.
const (
	MaxLists   = 16
	MaxMembers = quorum.MaxMembers // on all lists together
)

// Lists are lists of members. They never change once made, so they may be shared.
type Lists struct {
	Names [][]string        // each list, sorted
	Addrs map[string]string // by name, as far as known
}

// String shows the names, for people.
func (ls *Lists) String() string { return fmt.Sprint(ls.Names) }

// hash identifies the lists and their order. Addresses do not count.
func (ls *Lists) hash() uint64 {
	h := newHash()
	for _, names := range ls.Names {
		h.number(uint64(len(names)))
		for _, name := range names {
			h.text(name)
		}
	}
	return uint64(h)
}

// has reports whether that list is one of them.
func (ls *Lists) has(names []string) bool {
	return slices.ContainsFunc(ls.Names, func(o []string) bool { return slices.Equal(o, names) })
}

// Everybody returns the names that are on any of the lists, sorted.
func (ls *Lists) Everybody() []string {
	names := slices.Concat(ls.Names...)
	slices.Sort(names)
	return slices.Compact(names)
}

// fit reports whether a node has room for all of them.
func (ls *Lists) fit() bool {
	return len(ls.Names) <= MaxLists && len(ls.Everybody()) <= MaxMembers
}

// valid reports whether there is a list, and each is sorted and has each of its names once.
func (ls *Lists) valid() bool {
	for _, names := range ls.Names {
		if len(names) == 0 {
			return false
		}
		for i := range names[1:] {
			if names[i] >= names[i+1] {
				return false
			}
		}
	}
	return len(ls.Names) > 0
}

// list is a list of members that this node knows.
type list struct {
	names   []string       // sorted; the place of a name is its rank in the trees
	bit     listSet        // stands for it
	members quorum.Set     // by their numbers among the peers
	peers   []int          // the same by rank
	trees   []*quorum.Tree // by rotation, made when first needed
	named   Instant        // when a member last named it in an answer
	old     bool           // it was in force before this member's own list; for people
}

func newList(names []string, bit listSet, named Instant) list {
	return list{names: names, bit: bit, trees: make([]*quorum.Tree, len(names)), named: named}
}

// listSet is a set of the lists that this node knows.
type listSet uint16

// anyLists includes whatever an answer names.
const anyLists = ^listSet(0)

func (s listSet) has(l *list) bool { return s&l.bit != 0 }

func (s listSet) includes(o listSet) bool { return o&^s == 0 }

func (l *list) majority() int { return quorum.Majority(len(l.names)) }

// blocking is how many members it takes for every majority to have one of them.
func (l *list) blocking() int { return len(l.names) - l.majority() + 1 }

func (l *list) rotated(rotation int) *quorum.Tree {
	if l.trees[rotation] == nil {
		// New cannot fail: the number of members was checked, the rotation is in range.
		l.trees[rotation], _ = quorum.New(len(l.names), rotation)
	}
	return l.trees[rotation]
}

// ranks returns those of some peers that are on the list, as its trees number them.
func (l *list) ranks(peers quorum.Set) quorum.Set {
	if l.members == quorum.All(len(l.names)) {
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

// terms say until when a member's grants, or its votes, count: one time for each set of lists
// that its answers named (R38).
type terms []term

// term is part of the format of a Checkpoint.
type term struct {
	Lists listSet
	Until Instant
}

// renew takes an answer that named these lists.
func (ts *terms) renew(lists listSet, until, now Instant) {
	if len(*ts) > 1 {
		*ts = slices.DeleteFunc(*ts, func(t term) bool { return t.Until <= now })
	}
	for i := range *ts {
		if t := &(*ts)[i]; t.Lists == lists {
			t.Until = max(t.Until, until)
			return
		}
	}
	if len(*ts) < MaxLists { // R32
		*ts = append(*ts, term{lists, until})
	}
}

// until returns until when answers count that named no list outside s.
func (ts terms) until(s listSet) Instant {
	var until Instant
	for _, t := range ts {
		if s.includes(t.Lists) {
			until = max(until, t.Until)
		}
	}
	return until
}

// changing reports whether this node knows several lists.
func (sh *shared) changing() bool { return len(sh.lists) > 1 }

// known returns the set of all lists that this node knows.
func (sh *shared) known() listSet {
	var s listSet
	for i := range sh.lists {
		s |= sh.lists[i].bit
	}
	return s
}

// find returns the list with these names, nil when it is not known.
func (sh *shared) find(names []string) *list {
	for i := range sh.lists {
		if slices.Equal(sh.lists[i].names, names) {
			return &sh.lists[i]
		}
	}
	return nil
}

// spell returns some lists in full, this member's own one first.
func (sh *shared) spell(s listSet) *Lists {
	ls := &Lists{Addrs: make(map[string]string)}
	for i := range sh.lists {
		l := &sh.lists[i]
		if !s.has(l) {
			continue
		}
		at := len(ls.Names)
		if sh.own.has(l) {
			at = 0
		}
		ls.Names = slices.Insert(ls.Names, at, l.names)
		for i := range l.members.All() {
			if p := &sh.peers[i]; p.addr != "" {
				ls.Addrs[p.name] = p.addr
			}
		}
	}
	return ls
}

// candidates appends the sets of lists by which a lock may be held (R38): all that are known, and
// what each member names, or named in an answer that still counts. None is empty, for no list at
// all would satisfy every rule.
func (sh *shared) candidates(sets []listSet) []listSet {
	add := func(s listSet) {
		if s != 0 && !slices.Contains(sets, s) {
			sets = append(sets, s)
		}
	}
	add(sh.known())
	if !sh.changing() || sh.mutants.Has(mutant.AllListsOnly) {
		return sets
	}
	for i := range sh.peers {
		add(sh.peers[i].names)
		for _, t := range sh.peers[i].grants {
			if t.Until > sh.now {
				add(t.Lists)
			}
		}
	}
	return sets
}

// underEach reports whether ok is true of every list of s.
func (sh *shared) underEach(s listSet, ok func(*list) bool) bool {
	for i := range sh.lists {
		if l := &sh.lists[i]; s.has(l) && !ok(l) {
			return false
		}
	}
	return true
}

// underSome reports whether there is a set of lists for each of which ok is true (R38). It gives ok
// the ranks of those members of up that name no list outside the set.
func (sh *shared) underSome(up quorum.Set, ok func(l *list, up quorum.Set) bool) bool {
	if !sh.changing() {
		return ok(&sh.lists[0], up)
	}
	return slices.ContainsFunc(sh.candidates(make([]listSet, 0, MaxLists)), func(s listSet) bool {
		within := up
		for i := range up.All() {
			if !s.includes(sh.peers[i].names) {
				within = within.Without(i)
			}
		}
		return sh.underEach(s, func(l *list) bool { return ok(l, l.ranks(within)) })
	})
}

// hearLists notes which lists an answer names, and reports whether they are known (R38). The peers may
// have other numbers and places after it.
func (n *Node) hearLists(p *peer, m *Message) bool {
	if m.fromClient() {
		p.names, p.own, p.hash = 0, 0, 0
		if m.Lists != nil { // R44: no member has named them to this node, so it does not pass them on
			n.countRule(44)
			n.learn(m.Lists, n.now.Add(-n.timing.ttl))
		}
		return true
	}
	ls := m.Lists
	if ls == nil && m.List == n.list {
		ls = n.spelled
	}
	if ls == nil || ls.hash() != m.List {
		if p.unknown != m.List && m.Type != MsgKeepAliveAck && !n.closed { // which spells them
			p.unknown = m.List
			n.sendKeepAlive(p, n.heartbeat.askedMajority)
		}
		return false
	}
	names := n.learn(ls, n.now)
	if p = n.peer(m.From); p == nil || names == 0 {
		return false
	}
	own := n.find(ls.Names[0]).bit
	if own != p.own {
		p.settled = 0
	}
	n.reexamine = n.reexamine || names != p.names && n.changing()
	p.names, p.own, p.hash = names, own, m.List
	return true
}

// namesAgain is hearLists for nearly all answers: it reports whether this one names what the last one did.
func (sh *shared) namesAgain(p *peer, m *Message) bool {
	if m.Lists != nil || m.List != p.hash || p.names == 0 {
		return false
	}
	for i := range sh.lists {
		if l := &sh.lists[i]; p.names.has(l) {
			l.named = sh.now
		}
	}
	return true
}

// learn makes lists known, and returns their set; zero when there is no room for them. The peers
// may have other numbers and places after it.
func (n *Node) learn(ls *Lists, named Instant) listSet {
	unknown := slices.ContainsFunc(ls.Names, func(names []string) bool { return n.find(names) == nil })
	if unknown && !n.makeRoom(ls) {
		n.countRule(32)
		return 0
	}
	var s listSet
	for _, names := range ls.Names {
		if n.find(names) == nil {
			free := ^n.known()
			n.lists = append(n.lists, newList(names, free&-free, named))
		}
		l := n.find(names)
		l.named, s = max(l.named, named), s|l.bit
	}
	if unknown {
		n.renumber()
		n.heartbeat.keepAliveSoon()
	}
	if moved := n.learnAddrs(ls); moved || unknown {
		n.tellLists()
	}
	return s
}

// learnAddrs takes addresses, and reports whether one is new. A configured one takes precedence over
// what others say, and so does one at which the member answers.
func (sh *shared) learnAddrs(ls *Lists) bool {
	moved := false
	for i := range sh.peers {
		p := &sh.peers[i]
		addr, configured := sh.cfg.Addrs[p.name]
		if !configured && (p.addr == "" || sh.suspected(p)) {
			addr = ls.Addrs[p.name]
		}
		if addr != "" && addr != p.addr {
			p.addr, moved = addr, true
		}
	}
	return moved
}

func (sh *shared) tellLists() { sh.emit(Event{Type: EventLists, Lists: sh.spell(anyLists)}) }

// makeRoom reports whether there is room for more lists (R32). If need be it forgets those by which
// nothing counts any more; renumber must follow then.
func (sh *shared) makeRoom(more *Lists) bool {
	for _, spare := range [...]listSet{0, sh.unnamedSince(sh.now.Add(-sh.timing.ttl))} {
		all := sh.spell(^spare)
		all.Names = append(slices.DeleteFunc(all.Names, more.has), more.Names...)
		if all.fit() {
			sh.forget(spare)
			return true
		}
	}
	return false
}

// unnamedSince returns the lists that no member has named since then, this one included.
func (sh *shared) unnamedSince(then Instant) listSet {
	var s listSet
	for i := range sh.lists {
		if sh.lists[i].named <= then {
			s |= sh.lists[i].bit
		}
	}
	return s &^ sh.names
}

func (sh *shared) forget(s listSet) {
	sh.lists = slices.DeleteFunc(sh.lists, func(l list) bool { return s.has(&l) })
	for i := range sh.peers {
		if p := &sh.peers[i]; p.names&s != 0 {
			p.names, p.own, p.hash = 0, 0, 0
		}
	}
}

// forgetLists forgets the lists that nobody has named for 2T while others were named (R38). A client
// that hears nobody for as long tries its own list again.
func (n *Node) forgetLists() {
	latest := n.lists[0].named
	for i := range n.lists {
		latest = max(latest, n.lists[i].named)
	}
	if over := n.unnamedSince(latest.Add(-n.timing.unnamed)); over != 0 {
		n.forget(over)
		n.renumber()
		n.tellLists()
	}
	if n.now >= latest.Add(n.timing.unnamed) {
		n.learn(n.spelled, latest)
	}
}

// numbering says, by the number that a peer has now, which it had before; -1: it is new.
type numbering []int

// of translates a set from the old numbers to the new ones.
func (was numbering) of(before quorum.Set) quorum.Set {
	var s quorum.Set
	for i, j := range was {
		if before.Has(j) {
			s = s.With(i)
		}
	}
	return s
}

// renumber makes the members of all known lists the peers, in the order of their names. So with one
// list a peer's number is its rank, and locks pay nothing for earlier lists.
func (n *Node) renumber() {
	var all Lists
	for i := range n.lists {
		all.Names = append(all.Names, n.lists[i].names)
	}
	var was numbering
	var peers []peer
	index := make(map[string]int)
	n.self = -1
	for i, name := range all.Everybody() {
		p := peer{name: name, id: -1, lastReply: n.now, roundTrip: n.timing.replyTimeout, up: true}
		if known := n.peer(name); known != nil {
			p = *known
		}
		if name == n.cfg.Name {
			n.self, p.inc, p.roundTrip = i, n.inc, 0
		}
		was, p.id, index[name] = append(was, p.id), i, i
		peers = append(peers, p)
	}
	before := n.peers
	n.peers, n.index, n.reexamine = peers, index, true
	for i := range n.lists {
		l := &n.lists[i]
		l.members = n.numbersOf(l.names)
		l.peers = slices.Collect(l.members.All())
	}
	n.highWater.replied, n.highWater.recovered = was.of(n.highWater.replied), was.of(n.highWater.recovered)
	n.nearest, n.values = make([]int, len(peers)), make([]int64, len(peers))
	n.validity.resize(len(peers))
	n.free = nil
	for _, r := range n.requests {
		r.renumber(was, before, peers)
	}
}

// renumber follows the peers. One that goes gets no Release, which might come after a new Request
// should it be back; it ends the session. For that case the request keeps what it yielded (R18).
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
		if all[i] = r.yields[peers[i].name]; j >= 0 {
			all[i] = r.progress[j]
		}
	}
	r.progress, r.contacted, r.targets, r.blocked = all, was.of(r.contacted), was.of(r.targets), was.of(r.blocked)
}
