package membership

import (
	"errors"
	"slices"
)

// Host is what a [Machine] needs from the node that contains it. All times are nanoseconds on the
// node's monotonic clock. No method may call the machine.
type Host interface {
	// Now returns the time of the current step.
	Now() int64
	// Send queues a message for the named node, which may be this node. Losing it is safe.
	Send(to string, m *Message)
	// Ready reports whether the node's startup wait is over and its latest write succeeded.
	Ready() bool
	// Settled reports whether the node is a voter of [Machine.Configuration], and no longer needs
	// an earlier version. None of its replies counts under one, and it has copied all values.
	Settled() bool
	// Holding reports whether the node holds any lock.
	Holding() bool
	// HighWater returns the highest fencing token that the node knows.
	HighWater() uint64
	// WallMark returns the wall clock in microseconds.
	WallMark() uint64
	// Liveness returns the time of a voter's last reply, and whether it is able to grant locks.
	Liveness(voter string) (heard int64, up bool)
}

// Desired is the part of a node's settings that an operator can change at any time. A [Machine]
// keeps the slice and the map, which must not be modified afterwards.
type Desired struct {
	// Peers are the names that should be voters, sorted.
	Peers []string
	// Addrs maps the names of peers to their addresses.
	Addrs map[string]string
}

// Config configures a [Machine].
type Config struct {
	Desired
	// Name is the name of the node.
	Name string
	// TTL is the lease TTL in nanoseconds.
	TTL int64
	// Seed is the source of directory IDs, ballots and delays. It must differ between processes.
	Seed uint64
	// Durable reports that the node has a state directory. Without one, a node that is among its
	// peers is a member of a fixed list, and any other node is a client.
	Durable bool
	// State is the content of the state directory. A client may pass what it knew before a restart.
	State State
}

// ErrFixedList is the error for a change of the members that needs state directories.
var ErrFixedList = errors.New("membership: members without a state directory have a fixed list")

// Machine is the membership state machine of one node. It performs no I/O, and none of its methods
// blocks. It is not safe for concurrent use.
type Machine struct {
	host Host
	cfg  Config

	// The field state is the latest state, and written is the latest one that is durable. Decisions
	// use state, but messages depend only on written. A crash can therefore never undo anything
	// that another node has received.
	state, written *State
	placeholder    *Configuration // The result of Configuration while none is committed.

	contacts  contacts  // The latest Hello of each node, including this one.
	greetedAt int64     // When Hellos were last sent.
	ready     bool      // The result of Host.Ready in the latest call of Advance.
	removed   []removal // The voters that were removed recently.

	founding bool // The node may propose its peers as version 1 (M2).
	// The node makes no proposal before this time, because a cluster with other settings exists.
	foundAfter int64
	// The node has withdrawn from a proposal, and makes no new one before this time (M2).
	retryAfter int64

	// This node is a client whose peers may belong to another cluster. No peer has confirmed yet
	// that it belongs to the cluster that the client uses (M3).
	unconfirmed bool

	proposer proposer
	pending  request // The Prepare or Accept whose reply waits for a write.
	random   uint64
}

// New returns a machine. Its state may need a write at once.
func New(cfg Config, host Host) *Machine {
	m := &Machine{
		host:        host,
		cfg:         cfg,
		state:       &cfg.State,
		written:     &cfg.State,
		placeholder: placeholder(cfg.Peers),
		greetedAt:   host.Now(),
		random:      cfg.Seed,
	}
	m.proposer.id = m.draw()
	switch {
	case m.fixed():
		m.update(func(s *State) { s.Configuration = fixedList(cfg.Peers) })
	case cfg.Durable && cfg.State.Directory == 0:
		m.resetIdentity()
	}
	m.updateAddrs(nil)
	m.updateUnconfirmed()
	return m
}

// Configuration returns the latest committed configuration that has been written. If there is
// none, it returns a placeholder with version zero whose voters are the peers. The pointer changes
// only if the configuration does.
func (m *Machine) Configuration() *Configuration {
	c := m.written.Configuration
	if !c.Committed() {
		return m.placeholder
	}
	return c
}

// Self returns this node's name and its written directory ID.
func (m *Machine) Self() Voter { return Voter{m.cfg.Name, m.written.Directory} }

// IsVoter reports whether this node is a voter of [Machine.Configuration].
func (m *Machine) IsVoter() bool {
	c := m.Configuration()
	return m.CanVote() && c.Committed() && c.Has(m.Self())
}

// CanVote reports whether this node has a state directory or is a member of a fixed list. The
// result never changes.
func (m *Machine) CanVote() bool { return m.cfg.Durable || m.fixed() }

// Peers returns the current [Desired].Peers, which must not be modified.
func (m *Machine) Peers() []string { return m.cfg.Peers }

// listed reports whether this node is among its own peers.
func (m *Machine) listed() bool { return slices.Contains(m.cfg.Peers, m.cfg.Name) }

// fixed reports whether this node is a member of a fixed list.
func (m *Machine) fixed() bool { return !m.cfg.Durable && m.listed() }

// SetDesired replaces the peers and their addresses. A member of a fixed list can change only
// addresses, and a client cannot become a member. After an error, nothing has changed.
func (m *Machine) SetDesired(d Desired) error {
	changed := !slices.Equal(d.Peers, m.cfg.Peers)
	switch {
	case m.fixed() && changed:
		return ErrFixedList
	case !m.CanVote() && slices.Contains(d.Peers, m.cfg.Name):
		return errors.New("membership: a client needs a state directory and a restart to become a member")
	}
	m.cfg.Desired = d
	m.updateAddrs(nil)
	if changed {
		m.placeholder = placeholder(d.Peers)
		m.updateUnconfirmed()
		m.greet()
	}
	m.Advance()
	return nil
}

// updateUnconfirmed sets unconfirmed after the peers were set. If none of a client's peers is a
// voter, the operator may want the client to use another cluster.
func (m *Machine) updateUnconfirmed() {
	c := m.Configuration()
	m.unconfirmed = !m.CanVote() && c.Committed() && !slices.ContainsFunc(m.cfg.Peers, c.HasName)
}

// SetTTL replaces [Config].TTL. A client calls it when it learns the TTL of the members.
func (m *Machine) SetTTL(ttl int64) { m.cfg.TTL = ttl }

// State returns the state that must be written. The pointer changes only if the state does.
func (m *Machine) State() *State { return m.state }

// IsWritten reports whether the result of [Machine.State] needs no write.
func (m *Machine) IsWritten() bool { return m.state == m.written }

// Written reports that a result of [Machine.State] is durable. Results must be reported in the
// order in which State returned them, and any of them may be skipped.
func (m *Machine) Written(s *State) {
	previous := m.written
	m.written = s
	if s.Configuration != previous.Configuration || s.Directory != previous.Directory {
		m.greet()
	}
	m.replyIfWritten()
	m.Advance()
}

// update replaces the state by a modified copy. A node without a directory has nothing to wait for.
func (m *Machine) update(modify func(*State)) {
	next := *m.state
	modify(&next)
	m.state = &next
	if !m.cfg.Durable {
		m.written = m.state
	}
}

// resetIdentity draws a new directory ID, which makes this node a new learner (M1). It discards a
// proposal of version 1, because the proposal was made for the previous ID.
func (m *Machine) resetIdentity() {
	id := m.draw()
	m.update(func(s *State) {
		s.Directory = id
		if !s.Configuration.Committed() {
			s.Configuration = nil
		}
	})
}

// Step handles a message, which must be valid. Messages may be lost, duplicated or reordered.
func (m *Machine) Step(from Header, msg *Message) {
	switch msg.Kind {
	case Hello, HelloReply:
		m.handleHello(from.Voter, msg)
	case Prepare, Accept, Promise, Accepted, Reject:
		m.handlePaxos(from, msg)
	}
	m.Advance()
}

// Advance does the work that is due. It must be called at least every T/4, and should be called
// when the node becomes ready or settled.
func (m *Machine) Advance() {
	m.contacts.forget(m.host.Now() - m.cfg.TTL)
	wasReady := m.ready
	m.ready = m.host.Ready()
	helloDue := m.ready != wasReady || !m.within(m.greetedAt, m.cfg.TTL/4)
	if helloDue && !m.atRest() {
		m.greet()
	}
	if !m.cfg.Durable || m.written.Directory == 0 || !m.IsWritten() || !m.ready {
		return
	}
	m.contacts.record(m.Self(), m.hello(Hello), m.host.Now())
	if m.state.Configuration.Committed() {
		m.propose()
	} else {
		m.found()
	}
}

// within reports whether less than d has passed since the given time.
func (m *Machine) within(since, d int64) bool { return m.host.Now() < since+d }

// draw returns the next number of the SplitMix64 sequence (Steele, Lea and Flood, 2014), or one in
// place of zero.
func (m *Machine) draw() uint64 {
	m.random += 0x9e3779b97f4a7c15
	z := m.random
	z = (z ^ z>>30) * 0xbf58476d1ce4e5b9
	z = (z ^ z>>27) * 0x94d049bb133111eb
	return max(z^z>>31, 1)
}
