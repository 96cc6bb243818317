package node

import (
	"slices"

	"github.com/treequorum/dmutex/node/internal/mutant"
	"github.com/treequorum/dmutex/quorum"
)

// frame is what both roles of a node share: its configuration, the time of this step, what it
// has heard of each member, and what it leaves to send, to tell and to do later. It knows
// neither what the node has granted nor what it wants.
type frame struct {
	cfg         Config // the members sorted, the limits with defaults
	tm          timing
	fingerprint uint64

	lists      []list  // that it knows; never empty
	own        listSet // that of its configuration; none for a client
	names      listSet // those that it names as member (R37)
	spelled    *Lists  // the same in full
	list       uint64  // and their hash
	youngUntil Instant

	inc       Incarnation
	now       Instant
	resumedAt Instant // from a Memory; zero: it has started afresh
	wall      int64   // wall clock minus now
	agreed    int64   // the same of the time that the wall clocks of a majority of members have reached (R31)
	clock     Timestamp
	closed    bool
	stopped   bool // says nothing more: replaced, or shut down while it kept a lease

	peers     []peer // the members of all known lists, by name: the index is their number
	index     map[string]int
	self      int // own number; -1: it is on no list
	peerTimer peerTimer
	review    bool // a member's state changed: look at all requests again

	out      Output
	inbox    []Message // messages to itself, handled in the same step
	timers   timers
	late     bool       // this step comes later than it was due
	stood    bool       // this step comes so late that the process was kept from running
	observed bool       // Observe is on
	mutants  mutant.Set // rules that a test has taken out, to see that the checkers find it; none for users
	stats    Stats
}

// startFrame sets up what the roles share, but for the lists. The Config is copied.
func (n *frame) startFrame(cfg *Config, now Instant, wall int64) {
	*n = frame{
		cfg: *cfg, mutants: cfg.Mutants, tm: newTiming(cfg.LeaseTTL, cfg.Drift),
		inc: cfg.Incarnation, now: now,
		wall: wall - int64(now), agreed: wall - int64(now),
	}
	n.cfg.Members, n.cfg.Limits = slices.Sorted(slices.Values(cfg.Members)), cfg.Limits.orDefault()
	n.fingerprint = n.cfg.fingerprint()
	n.tm.breakTiming(cfg.Mutants)
}

// send completes the header and queues the message, or puts it into the node's
// own inbox.
func (n *frame) send(m *Message) {
	m.From, m.FromIncarnation, m.Fingerprint, m.Timestamp = n.cfg.Name, n.inc, n.fingerprint, n.stamp()
	m.List, m.Young = n.list, n.young() // R37
	if m.To == n.cfg.Name {
		n.inbox = append(n.inbox, *m)
		return
	}
	n.stats.Sent[m.Type]++
	n.out.Messages = append(n.out.Messages, *m)
}

// peer returns the member of that name, nil when there is none.
func (n *frame) peer(name string) *peer {
	if i, ok := n.index[name]; ok {
		return &n.peers[i]
	}
	return nil
}

// grantsTo reports whether this node is a member for that one. A standalone one is for itself
// only: others could not know what it granted before it was restarted (R13).
func (n *frame) grantsTo(name string) bool {
	return n.isMember() && (!n.cfg.Standalone || name == n.cfg.Name)
}

func (n *frame) emit(e Event) { n.out.Events = append(n.out.Events, e) }

// observe is emit for what is told only while Observe is on.
func (n *frame) observe(e Event) {
	if n.observed {
		n.emit(e)
	}
}

// tree returns the layout of a list for a lock: each name has its own rotation.
func (n *frame) tree(l *list, lock string) *quorum.Tree {
	rotation := 0
	if !n.cfg.NoRotation {
		rotation = quorum.Rotation(lock, len(l.names))
	}
	return l.rotated(rotation)
}

// anyTree reports whether ok is true of the layout for some lock. Without TreeOnly one stands for
// all: it is for questions of who is enough.
func (n *frame) anyTree(l *list, ok func(*quorum.Tree) bool) bool {
	rotations := len(l.names)
	if n.cfg.NoRotation || !n.cfg.TreeOnly {
		rotations = 1
	}
	for rotation := range rotations {
		if ok(l.rotated(rotation)) {
			return true
		}
	}
	return false
}

// otherConfiguration refuses a message of a node with other settings (R29). A member that
// differs is not up.
func (n *frame) otherConfiguration(p *peer, m *Message) {
	n.fired(29)
	if p == nil || p.id == n.self {
		n.emit(Event{Type: EventPeerMismatch, Peer: m.From})
	} else {
		n.setDiffers(p, true)
	}
	n.refuse(m, ReasonFingerprint)
}

// path returns whom to ask for a lock of that tree (R21): a quorum of members that are up, the
// own one and the nearest first; without a quorum, or with several lists (R38), all members. It
// overwrites costs.
func (n *frame) path(tree *quorum.Tree, up quorum.Set, costs []int64) quorum.Set {
	if n.changing() {
		return quorum.All(len(n.peers))
	}
	for i := range costs {
		costs[i] = int64(n.peers[i].roundTrip)
	}
	if path, ok := tree.Select(up, n.self, costs); ok {
		return path
	}
	return quorum.All(len(n.peers))
}

// opens reports whether a message of this type opens a session.
func (t MessageType) opens() bool {
	return t == MsgRequest || t == MsgKeepAlive || t == MsgReadHighWater
}

// refuse answers a message that would open a session, or asks for anything.
func (n *frame) refuse(m *Message, reason NotReadyReason) {
	if !m.Type.opens() && m.Type != MsgInspect {
		return
	}
	answer := Message{
		Type: MsgNotReady, To: m.From, ToIncarnation: m.FromIncarnation, Echo: m.Sent, Lock: m.Lock, ID: m.ID,
		Reason: reason, Quarantine: n.tm.quarantine, Lists: n.spelledFor(m.List),
	}
	if !n.isMember() && answer.fromClient() && !n.mutants.Has(mutant.ClientsSilent) { // R44
		if named := n.known() &^ n.unnamedSince(n.now.Add(-n.tm.ttl)); named != 0 {
			answer.Lists = n.spell(named)
		}
	}
	n.send(&answer)
}

// spelledFor returns the lists that this member names, for a node that knows another hash (R37).
func (n *frame) spelledFor(hash uint64) *Lists {
	if hash == n.list || !n.isMember() {
		return nil
	}
	return n.spelled
}
