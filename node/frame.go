package node

import (
	"slices"

	"github.com/treequorum/dmutex/node/internal/mutant"
	"github.com/treequorum/dmutex/quorum"
)

// shared is what both roles of a node share: its configuration, the time of this step, what it
// has heard of each member, and what it leaves to send, to tell and to do later. It knows
// neither what the node has granted nor what it wants.
type shared struct {
	cfg         Config // The configuration, with sorted members and default limits filled in.
	timing      timing
	fingerprint uint64      // A hash of the settings that must be equal throughout the cluster (R29).
	inc         Incarnation // This node's incarnation.

	now       Instant // The time of the current step.
	late      bool    // The current step runs noticeably later than a timer was due.
	stalled   bool    // The process was paused for a long time before the current step.
	resumedAt Instant // When the node resumed from a checkpoint, or zero after a fresh start.
	closed    bool    // The node was shut down and refuses new calls.
	stopped   bool    // The node ignores all messages: it was replaced, or it left a lease behind.
	hybridClock

	peerTable
	peerTimer peerTimer
	reexamine bool // A peer's state has changed, so all requests must be examined again.

	lists      []list  // that it knows; never empty
	own        listSet // that of its configuration; none for a client
	names      listSet // those that it names as member (R37)
	spelled    *Lists  // the same in full
	list       uint64  // and their hash
	youngUntil Instant

	outbox
	inbox   []Message // Messages from this node to itself, which are handled in the same step.
	timers  timers
	stats   Stats
	mutants mutant.Set // The deliberate bugs that a test has enabled. It is empty in production.
}

// outbox collects the output of a node until the driver takes it.
type outbox struct {
	out       Output
	observing bool // The driver wants the events that Node.Observe enables.
}

// peerTable holds what this node knows about each member, including itself if it is one.
type peerTable struct {
	peers []peer         // The members, sorted by name. A member's index is its number in a quorum.Set.
	index map[string]int // The number of each member, by name.
	self  int            // This node's number, or -1 if it is not among the peers.

	// These slices are scratch space with one element for each peer.
	nearest []int
	values  []int64
}

// hybridClock is the hybrid logical clock that orders requests (R31).
type hybridClock struct {
	clock        Timestamp // The highest timestamp that this node has issued or seen.
	wallOffset   int64     // This node's wall clock minus its monotonic clock.
	agreedOffset int64     // The same offset for the wall time that a majority of members has reached.
}

// init sets up what the roles share, but for the lists. The Config is copied.
func (sh *shared) init(cfg *Config, now Instant, wall int64) {
	*sh = shared{
		cfg: *cfg, mutants: cfg.Mutants, timing: newTiming(cfg.LeaseTTL, cfg.Drift),
		inc: cfg.Incarnation, now: now,
		hybridClock: hybridClock{wallOffset: wall - int64(now), agreedOffset: wall - int64(now)},
	}
	sh.cfg.Members, sh.cfg.Limits = slices.Sorted(slices.Values(cfg.Members)), cfg.Limits.orDefault()
	sh.fingerprint = sh.cfg.fingerprint()
	sh.timing.mutate(cfg.Mutants)
}

// send completes the header and queues the message, or puts it into the node's
// own inbox.
func (sh *shared) send(m *Message) {
	m.From, m.FromIncarnation, m.Fingerprint, m.Timestamp = sh.cfg.Name, sh.inc, sh.fingerprint, sh.nextTimestamp(sh.now)
	m.List, m.Young = sh.list, sh.young() // R37
	if m.To == sh.cfg.Name {
		sh.inbox = append(sh.inbox, *m)
		return
	}
	sh.stats.Sent[m.Type]++
	sh.out.Messages = append(sh.out.Messages, *m)
}

// peer returns the member of that name, nil when there is none.
func (pt *peerTable) peer(name string) *peer {
	if i, ok := pt.index[name]; ok {
		return &pt.peers[i]
	}
	return nil
}

// grantsTo reports whether this node is a member for that one. A standalone one is for itself
// only: others could not know what it granted before it was restarted (R13).
func (sh *shared) grantsTo(name string) bool {
	return sh.isMember() && (!sh.cfg.Standalone || name == sh.cfg.Name)
}

func (o *outbox) emit(e Event) { o.out.Events = append(o.out.Events, e) }

// observe is emit for what is told only while Observe is on.
func (o *outbox) observe(e Event) {
	if o.observing {
		o.emit(e)
	}
}

// tree returns the layout of a list for a lock: each name has its own rotation.
func (c *Config) tree(l *list, lock string) *quorum.Tree {
	rotation := 0
	if !c.NoRotation {
		rotation = quorum.Rotation(lock, len(l.names))
	}
	return l.rotated(rotation)
}

// anyTree reports whether ok is true of the layout for some lock. Without TreeOnly one stands for
// all: it is for questions of who is enough.
func (c *Config) anyTree(l *list, ok func(*quorum.Tree) bool) bool {
	rotations := len(l.names)
	if c.NoRotation || !c.TreeOnly {
		rotations = 1
	}
	for rotation := range rotations {
		if ok(l.rotated(rotation)) {
			return true
		}
	}
	return false
}

// handleMismatch refuses a message of a node with other settings (R29). A member that
// differs is not up.
func (sh *shared) handleMismatch(p *peer, m *Message) {
	sh.countRule(29)
	if p == nil || p.id == sh.self {
		sh.emit(Event{Type: EventPeerMismatch, Peer: m.From})
	} else {
		sh.setMismatch(p, true)
	}
	sh.refuse(m, ReasonFingerprint)
}

// selectQuorum returns whom to ask for a lock of that tree (R21): a quorum of members that are up, the
// own one and the nearest first; without a quorum, or with several lists (R38), all members. It
// overwrites costs.
func (sh *shared) selectQuorum(tree *quorum.Tree, up quorum.Set, costs []int64) quorum.Set {
	if sh.changing() {
		return quorum.All(len(sh.peers))
	}
	for i := range costs {
		costs[i] = int64(sh.peers[i].roundTrip)
	}
	if path, ok := tree.Select(up, sh.self, costs); ok {
		return path
	}
	return quorum.All(len(sh.peers))
}

// opensSession reports whether a message of this type opens a session.
func (t MessageType) opensSession() bool {
	return t == MsgRequest || t == MsgKeepAlive || t == MsgReadHighWater
}

// refuse answers a message that would open a session, or asks for anything.
func (sh *shared) refuse(m *Message, reason NotReadyReason) {
	if !m.Type.opensSession() && m.Type != MsgInspect {
		return
	}
	reply := Message{
		Type: MsgNotReady, To: m.From, ToIncarnation: m.FromIncarnation, Echo: m.Sent, Lock: m.Lock, ID: m.ID,
		Reason: reason, Quarantine: sh.timing.quarantine, Lists: sh.spelledFor(m.List),
	}
	redirect := !sh.isMember() && reply.fromClient()
	sh.mutants.Override(mutant.ClientsSilent, &redirect, false)
	if redirect { // R44
		if named := sh.known() &^ sh.unnamedSince(sh.now.Add(-sh.timing.ttl)); named != 0 {
			reply.Lists = sh.spell(named)
		}
	}
	sh.send(&reply)
}

// spelledFor returns the lists that this member names, for a node that knows another hash (R37).
func (sh *shared) spelledFor(hash uint64) *Lists {
	if hash == sh.list || !sh.isMember() {
		return nil
	}
	return sh.spelled
}
