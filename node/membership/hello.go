package membership

import (
	"cmp"
	"maps"
	"slices"

	"github.com/treequorum/dmutex/quorum"
)

// hello returns a message that describes this node.
func (m *Machine) hello(kind Kind) *Message {
	if !m.CanVote() { // M1: a client has no identity to report.
		return &Message{Kind: kind}
	}
	return &Message{
		Kind:          kind,
		Peers:         m.cfg.Peers,
		Addrs:         m.state.Addrs,
		Ready:         m.host.Ready(),
		Configuration: m.written.Configuration,
	}
}

// sendHello sends a Hello or a HelloReply, unless this node has yet to write its directory ID.
func (m *Machine) sendHello(to string, kind Kind) {
	anonymous := m.cfg.Durable && m.written.Directory == 0
	if to != m.cfg.Name && !anonymous {
		m.host.Send(to, m.hello(kind))
	}
}

// greet sends a Hello to every peer and every voter.
func (m *Machine) greet() {
	m.greetedAt = m.host.Now()
	names := m.cfg.Peers
	if c := m.written.Configuration; c != nil {
		names = union(names, c.Names())
	}
	for _, name := range names {
		m.sendHello(name, Hello)
	}
}

// union returns the distinct names of all lists, sorted.
func union(lists ...[]string) []string {
	names := slices.Concat(lists...)
	slices.Sort(names)
	return slices.Compact(names)
}

// atRest reports whether this node has no reason to send Hellos.
func (m *Machine) atRest() bool {
	c := m.Configuration()
	switch {
	case m.fixed():
		return true
	case !c.Committed(), m.unconfirmed, m.countHeard(m.cfg.TTL/2) < c.majority():
		return false
	case m.IsVoter():
		return slices.EqualFunc(c.Voters, m.cfg.Peers, func(v Voter, name string) bool { return v.Name == name })
	}
	return !m.listed()
}

// countHeard returns the number of voters that have replied within d.
func (m *Machine) countHeard(d int64) int {
	count := 0
	for _, v := range m.Configuration().Voters {
		if !m.silentFor(v, d) {
			count++
		}
	}
	return count
}

// silentFor reports whether a voter has not replied for d.
func (m *Machine) silentFor(v Voter, d int64) bool {
	heard, _ := m.host.Liveness(v.Name)
	return !m.within(heard, d)
}

// Greet sends a Hello to a voter whose replies name another version.
func (m *Machine) Greet(name string) { m.sendHello(name, Hello) }

// Inform responds to a requester whose cluster, version or directory ID is unexpected. It sends
// this node's configuration, or asks for the requester's if that one is newer.
func (m *Machine) Inform(from Header) {
	c := m.Configuration()
	sameCluster := from.Cluster == c.Cluster || !c.Committed()
	newer := sameCluster && from.Version > c.Version
	if newer && from.Directory != 0 {
		m.sendHello(from.Name, Hello)
	} else {
		m.sendHello(from.Name, HelloReply)
	}
}

// handleHello records what a node reports about itself, and learns from its configuration.
func (m *Machine) handleHello(from Voter, msg *Message) {
	if msg.Kind == Hello {
		m.sendHello(from.Name, HelloReply)
		// Anyone may connect as a client, but only a member accepts connections and can reply (M1).
		if from.Directory == 0 {
			return
		}
	}
	m.contacts.record(from, msg, m.host.Now())
	c := msg.Configuration
	switch {
	case c == nil, m.fixed():
		return
	case c.Committed():
		m.learn(from, c)
	default:
		m.adoptProposal(c)
	}
	if own := m.state.Configuration; own != nil && own.Cluster == c.Cluster && own.Version == c.Version {
		m.updateAddrs(msg.Addrs)
	}
}

// learn adopts a committed configuration that another node reports, if it may use it (M3).
func (m *Machine) learn(from Voter, c *Configuration) {
	own := m.state.Configuration
	fromPeer := slices.Contains(m.cfg.Peers, from.Name)
	switch {
	case m.cfg.Durable && c.Fixed():
	case own == nil:
		if fromPeer || c.Has(from) {
			m.commit(c)
		}
	case own.Cluster == c.Cluster:
		m.unconfirmed = m.unconfirmed && !fromPeer
		if c.Version > own.Version {
			m.commit(c)
		}
	case !fromPeer:
	case !own.Committed(): // M2: another founding has won.
		m.resetIdentity()
		m.commit(c)
	case m.cfg.Durable:
	case m.host.Holding():
		// Another cluster must not renew a lease of this one.
	case m.mayLeaveCluster() && m.mostPeersAreIn(c.Cluster):
		m.unconfirmed = false
		m.commit(c)
	}
}

// mayLeaveCluster reports whether a client has no recent sign that its cluster still exists.
func (m *Machine) mayLeaveCluster() bool { return m.unconfirmed || m.countHeard(2*m.cfg.TTL) == 0 }

// mostPeersAreIn reports whether a majority of this node's peers belongs to the given cluster. One
// peer is not enough, because the host of a removed member may have been reused.
func (m *Machine) mostPeersAreIn(cluster uint64) bool {
	count := 0
	for _, name := range m.cfg.Peers {
		if c := m.contacts.named(name); c != nil && c.Configuration.Committed() && c.Configuration.Cluster == cluster {
			count++
		}
	}
	return count >= quorum.Majority(len(m.cfg.Peers))
}

// commit makes c the latest configuration, and starts a new instance of Paxos.
func (m *Machine) commit(c *Configuration) {
	m.noteRemovals(m.state.Configuration, c)
	m.update(func(s *State) { *s = State{Directory: s.Directory, Configuration: c, Addrs: s.Addrs} })
	m.proposer = proposer{id: m.proposer.id}
	m.pending = request{}
	m.updateAddrs(nil)
}

// Addr returns the address of a peer or a voter. It returns an empty string if none is known.
func (m *Machine) Addr(name string) string { return cmp.Or(m.cfg.Addrs[name], m.state.Addrs[name]) }

// updateAddrs brings the stored addresses up to date. The hints are the addresses that another
// node knows. A configured address takes precedence over a hint, and so does an address at which
// the voter replies.
func (m *Machine) updateAddrs(hints map[string]string) {
	voters := []Voter{m.Self()}
	if c := m.state.Configuration; c != nil {
		voters = append(voters, c.Voters...)
	}
	addrs := make(map[string]string)
	for _, v := range voters {
		addr := m.state.Addrs[v.Name]
		mayHaveMoved := hints != nil && m.silentFor(v, m.cfg.TTL)
		needsHint := addr == "" || mayHaveMoved
		if v.Name != m.cfg.Name && needsHint {
			addr = cmp.Or(hints[v.Name], addr)
		}
		addr = cmp.Or(m.cfg.Addrs[v.Name], addr)
		if addr != "" {
			addrs[v.Name] = addr
		}
	}
	if !maps.Equal(addrs, m.state.Addrs) {
		m.update(func(s *State) { s.Addrs = addrs })
	}
}
