package node

import (
	"cmp"
	"maps"
	"slices"

	"github.com/treequorum/dmutex/node/membership"
	"github.com/treequorum/dmutex/quorum"
)

// This file connects a node to its membership.Machine.

// ErrFixedList is the error of [Core.SetPeers] for a change that needs state directories.
var ErrFixedList = membership.ErrFixedList

// SetPeers replaces [Config].Members and Addrs. The node keeps the map, which must not be
// modified afterwards. The configuration follows later, when a majority of the voters agree.
//
// A member of a fixed list can change only addresses, and gets [ErrFixedList] otherwise. A client
// cannot list itself. After an error, nothing has changed.
func (n *Core) SetPeers(now Instant, members []string, addrs map[string]string) error {
	n.runUntilIdle(now)
	defer n.runUntilIdle(now)
	next := n.env.cfg
	next.Members = members
	next.Addrs = addrs
	if err := next.validate(); err != nil {
		return err
	}
	n.requester.heartbeat.wake()
	defer n.followMembership()
	return n.env.membership.SetDesired(next.desired())
}

// SetFounding turns founding on or off. While it is on, the node proposes its peers as the voters
// of a new cluster, once all of them answer, have the same peers and have empty state directories.
// One node's switch is enough, and a proposal may still be committed after it is turned off.
//
// The switch is off in every new process, also after [Resume]. It has no effect on a node that
// knows a cluster, has no state directory or is standalone.
func (n *Core) SetFounding(now Instant, founding bool) {
	n.env.membership.SetFounding(founding) // The timers that are due must not see the previous value.
	n.runUntilIdle(now)
	n.advanceMembership()
	n.runUntilIdle(now)
}

// Configuration returns the latest committed configuration that the node uses, or nil if the node
// knows none. The result must not be modified.
func (n *Core) Configuration() *membership.Configuration {
	if c := n.env.latest().Configuration; c.Committed() {
		return c
	}
	return nil
}

// startMembership creates the membership machine. Without a state directory, the machine starts
// from known, which is what a client has kept in its checkpoint.
func (n *Core) startMembership(cfg *Config, known membership.State) {
	durable := n.env.disk.present && !cfg.Standalone
	if durable {
		known = n.env.disk.written.Membership
	}
	n.env.membership = membership.New(membership.Config{
		Desired: cfg.desired(),
		Name:    cfg.Name,
		TTL:     int64(n.env.timing.ttl),
		Seed:    cfg.seed(),
		Durable: durable,
		State:   known,
	}, host{n})
}

// followMembership applies the results of a call of the membership machine to both roles. It may
// replace the peer table, so no *peer may be kept across it.
func (n *Core) followMembership() {
	if next := n.env.membership.Configuration(); next != n.env.latest().Configuration {
		n.requester.useConfiguration(next)
		n.member.highWater.raise(next.HighWater) // R42: tokens keep rising across versions.
	}
	n.member.nameLatestVersion()
	n.env.publishPeers()
}

// advanceMembership runs the periodic work of the membership machine.
func (n *Core) advanceMembership() {
	n.env.informed.expire(n.env.now)
	if n.env.isRunning() {
		n.member.nameLatestVersion()
		n.requester.retirePrevious()
		n.env.membership.Advance()
		n.followMembership()
	}
}

// publishPeers emits EventPeers if the voters or any address have changed.
func (env *environment) publishPeers() {
	peers := env.membership.Peers()
	last := &env.published
	unchanged := slices.EqualFunc(env.peers, last.Voters, func(p peer, name string) bool {
		return p.name == name && p.addr == last.Addrs[name] && cmp.Or(env.membership.Addr(name), p.addr) == p.addr
	})
	if unchanged && slices.Equal(peers, last.peers) &&
		!slices.ContainsFunc(peers, func(name string) bool { return env.membership.Addr(name) != last.Addrs[name] }) {
		return
	}
	last.peers = peers
	last.Addrs = make(map[string]string)
	last.Voters = nil
	for _, name := range peers {
		last.Addrs[name] = env.membership.Addr(name)
	}
	for i := range env.peers {
		p := &env.peers[i]
		p.addr = cmp.Or(env.membership.Addr(p.name), p.addr) // A removed voter keeps its address.
		last.Addrs[p.name] = p.addr
		last.Voters = append(last.Voters, p.name)
	}
	maps.DeleteFunc(last.Addrs, func(_, addr string) bool { return addr == "" })
	env.emit(Event{Type: EventPeers, Addrs: last.Addrs, Voters: last.Voters})
}

// handleMembership passes a message to the membership machine.
func (n *Core) handleMembership(m *Message) {
	if m.Membership == nil || m.Membership.Kind.IsReply() != m.Type.FromMember() || n.env.closed {
		return
	}
	n.env.membership.Step(m.header(), m.Membership)
	n.followMembership()
	n.noteContact(m)
	p := n.env.peer(m.From)
	// Nodes that disagree on each other's directories exchange only membership messages (R37).
	if p != nil && n.env.suspected(p) && m.Directory != 0 {
		n.env.noteCondition(p, m)
	}
	switch {
	case p == nil || p.id == n.env.self:
	case n.env.membership.InConflict(m.Membership):
		// A process with another directory must not make a voter that replies look mismatched.
		if p.directory == 0 || p.failed { // R44: members of different lists refuse each other.
			n.env.setMismatch(p, true)
		}
		if n.env.latest().Fixed() && m.Membership.Configuration.Fixed() {
			n.member.yieldToOtherList()
		}
	case m.Membership.Kind != membership.Hello:
		// A HelloReply may be the response to a KeepAlive, so it must not cause another KeepAlive.
	case !n.env.isUp(p) && n.env.latest().Has(m.sender()) && m.Version == n.env.latest().Version && m.Version > 0:
		n.requester.heartbeat.sendKeepAlive(p) // The voter may have just begun to grant.
	}
}

// acceptsSender reports whether a message of the lock protocol may be handled (R37). It also makes
// sure that the sender and this node learn of each other's configuration if the two differ.
//
// The argument p is the sender, or nil if the sender is not a voter. The argument namesake is the
// peer with the sender's name, whatever its directory is, or nil if there is none.
func (env *environment) acceptsSender(p, namesake *peer, m *Message) bool {
	c := env.latest()
	otherCluster := m.Cluster != c.Cluster && m.Cluster != 0
	if m.Type.FromMember() {
		return !otherCluster && p != nil
	}
	otherDirectory := p == nil && namesake != nil && c.members.Has(namesake.id)
	periodic := m.Type == MsgKeepAlive || m.isProbe()
	differs := otherCluster || otherDirectory || m.Version != c.Version
	if periodic && differs && env.mayInform(m) {
		env.membership.Inform(m.header())
	}
	// A node without a configuration admits requests of any cluster, but only to refuse them.
	foreign := otherCluster && c.Committed()
	return !otherDirectory && !foreign
}

// informed is the set of processes that this node has recently informed of its configuration.
type informed struct {
	processes map[sessionKey]bool
	until     Instant // When the set expires.
}

// expire empties the set if it is due.
func (in *informed) expire(now Instant) {
	if now >= in.until {
		in.processes = nil
	}
}

// mayInform limits the Hellos that the KeepAlives of a process cause, because a request with its
// own TTL can make those KeepAlives frequent (R72). If more processes ask than this node can serve,
// it informs the others without remembering them, so that they cannot crowd out a voter.
func (env *environment) mayInform(m *Message) bool {
	in := &env.informed
	in.expire(env.now)
	sender := sessionKey{m.From, m.FromIncarnation}
	if in.processes[sender] {
		return false
	}
	if in.processes == nil {
		in.processes = make(map[sessionKey]bool)
		in.until = env.now.Add(env.timing.keepAliveHolding)
	}
	if len(in.processes) < env.cfg.Limits.Clients+quorum.MaxMembers {
		in.processes[sender] = true
	}
	return true
}

// noteVersion records the version that a member's reply names. If that version is unknown, the node
// asks the member for its configuration.
//
// A member that has fallen behind asks for the configuration in response to each KeepAlive, but it
// cannot ask a voter whose address it does not know. This node therefore also sends that member a
// Hello once in each lease TTL (R43).
func (env *environment) noteVersion(p *peer, m *Message) {
	higher := m.Version > p.named
	if higher {
		env.reexamine = env.reexamine || p.named != 0
		p.named = m.Version
	}
	// Unlike isBehind, this condition includes a founder that has not learned any version.
	behind := m.Version < env.latest().Version && env.now >= env.namingDeadline(p)
	switch {
	case higher && m.Version > env.latest().Version:
		env.membership.Greet(p.name)
	case behind && env.membership.CanVote() && env.now >= p.nextHello:
		p.nextHello = env.now.Add(env.timing.ttl)
		env.membership.Greet(p.name)
	}
}

// host implements membership.Host.
type host struct{ n *Core }

func (h host) Now() int64 { return int64(h.n.env.now) }

func (h host) Send(to string, m *membership.Message) {
	t := MsgMembership
	if m.Kind.IsReply() {
		t = MsgMembershipReply
	}
	if h.n.env.isRunning() && !h.n.env.cfg.Standalone {
		h.n.env.send(&Message{Type: t, To: to, Membership: m, Condition: h.n.member.condition()})
	}
}

func (h host) Ready() bool {
	return !h.n.member.starting && !h.n.env.disk.failing && !h.n.mustEmptyLog()
}

func (h host) Settled() bool {
	return h.n.member.settled() && h.n.env.latest().Configuration == h.n.env.membership.Configuration() &&
		!h.n.env.valueMachine.Copying()
}

func (h host) Holding() bool { return h.n.requester.table.holding > 0 }

func (h host) HighWater() uint64 { return h.n.member.highWater.highest }

func (h host) WallMark() uint64 { return h.n.member.highWater.wallMark() }

func (h host) Liveness(voter string) (heard int64, up bool) {
	p := h.n.env.peer(voter)
	if p == nil { // The voter is new, and the peer table has yet to follow.
		return int64(h.n.env.now), false
	}
	return int64(p.lastReply), h.n.env.isUp(p)
}
